//! Node modes. The host either runs Open vSwitch and OVN itself or offloads them to a DPU, in which
//! case the agent can run on either side.

use std::{fmt, path::PathBuf, sync::Arc};

use neighsteer_ovn::{model::representor::ConfiguredRepresentors, steering::plan::Gates};
use serde::{Deserialize, Serialize};

/// What kind of node this is, as in ovnkube-node (`ovnkube-node-mode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum NodeMode {
    /// Host, Open vSwitch and OVN are on one machine.
    #[default]
    Full,
    /// The DPU: it has Open vSwitch and OVN, and the host is behind a representor.
    Dpu,
    /// The host of a DPU: it runs neither Open vSwitch nor OVN.
    DpuHost,
}

impl NodeMode {
    /// The mode's name in the configuration and on the command line.
    #[must_use]
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Dpu => "dpu",
            Self::DpuHost => "dpu-host",
        }
    }

    /// Checks that the feature gates are valid in this mode.
    ///
    /// # Errors
    /// If steering is enabled on a DPU host. OKEP-6691 only allows it on the DPU itself.
    pub(crate) const fn check(self, gates: Gates) -> Result<(), ModeError> {
        if matches!(self, Self::DpuHost) && gates.steering() {
            return Err(ModeError::GateOnHost);
        }
        Ok(())
    }
}

impl fmt::Display for NodeMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// A configuration that contradicts the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ModeError {
    /// The steering gate is on, but the host of a DPU has no bridge to steer.
    #[error(
        "disable-udn-arp-ndp-flood cannot be used with --mode dpu-host: flows and bindings are \
         on the DPU, so enable it there"
    )]
    GateOnHost,
    /// The command needs Open vSwitch or OVN, which the host of a DPU does not have.
    #[error(
        "a node with --mode dpu-host has no Open vSwitch or OVN: run this on the DPU, with \
         --mode dpu"
    )]
    NoDatabase,
}

/// The node's mode, and the settings for DPUs and their hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostConfig {
    /// What kind of node this is.
    pub(crate) mode: NodeMode,
    /// The configured host representors. Only used on a DPU.
    pub(crate) representors: ConfiguredRepresentors,
    /// The interfaces connected to the DPU. Only used on a DPU host; if empty, the default route's
    /// interface is used.
    pub(crate) interfaces: Vec<Arc<str>>,
    /// The mount point of sysfs.
    pub(crate) sysfs: PathBuf,
}

impl Default for HostConfig {
    fn default() -> Self {
        Self {
            mode: NodeMode::Full,
            representors: ConfiguredRepresentors::default(),
            interfaces: Vec::new(),
            sysfs: PathBuf::from("/sys"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn steering_gate_is_rejected_only_on_dpu_host() {
        let network_segmentation = true;
        let disable_flood = true;
        let ignore_case = false;
        let on = Gates::new(network_segmentation, disable_flood).unwrap();
        let off = Gates::default();
        for mode in NodeMode::value_variants() {
            assert_eq!(mode.check(off), Ok(()), "{mode}");
            let should_fail = *mode == NodeMode::DpuHost;
            assert_eq!(mode.check(on).is_err(), should_fail, "{mode}");
            assert_eq!(
                NodeMode::from_str(mode.word(), ignore_case).as_ref(),
                Ok(mode)
            );
        }
        assert!(NodeMode::from_str("DPU", ignore_case).is_err());
    }
}
