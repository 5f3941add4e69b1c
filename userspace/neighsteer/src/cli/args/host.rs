//! Defines `--mode` and the DPU-specific flags, and checks that they are consistent.

use std::{path::PathBuf, sync::Arc};

use anyhow::ensure;
use neighsteer_ovn::model::representor::{HostRepresentor, is_interface_name};

use super::values::list_item;
use crate::agent::mode::{HostConfig, NodeMode};

/// The flags that say whether this machine is a full node, a DPU or the host of a DPU.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Kind of node")]
pub(crate) struct HostArgs {
    /// Use full if the host, Open vSwitch and OVN are all on this machine. Use dpu on a DPU, where
    /// the host is behind a representor (IPv4 only). Use dpu-host on a host whose Open vSwitch and
    /// OVN are on the DPU
    #[arg(long, value_name = "MODE", default_value_t, env = "NEIGHSTEER_MODE")]
    pub(crate) mode: NodeMode,
    #[command(flatten)]
    representors: RepresentorArgs,
    /// With --mode dpu-host: an interface that leads to the DPU. Repeatable [default: the interface
    /// of the IPv4 default route]
    #[arg(
        long,
        value_name = "INTERFACE",
        value_delimiter = ',',
        value_parser = parse_interface_name,
        env = "NEIGHSTEER_HOST_INTERFACE"
    )]
    host_interface: Vec<Arc<str>>,
}

/// The flags that identify a DPU's representors. The `attach` command also accepts them.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RepresentorArgs {
    /// On a DPU: the bridge port that leads to the host. BRIDGE defaults to the default network's
    /// bridge. Repeatable [default: the port that ovnkube-node uses, or else from sysfs]
    #[arg(
        long,
        value_name = "[BRIDGE=]INTERFACE",
        value_delimiter = ',',
        value_parser = list_item::<HostRepresentor>,
        env = "NEIGHSTEER_HOST_REPRESENTOR"
    )]
    pub(crate) host_representor: Vec<HostRepresentor>,
    /// The mount point of sysfs
    #[arg(
        long,
        value_name = "DIRECTORY",
        default_value = "/sys",
        env = "NEIGHSTEER_SYSFS"
    )]
    pub(crate) sysfs: PathBuf,
}

impl HostArgs {
    /// Checks the flags against `--mode`, and builds the host's settings.
    ///
    /// # Errors
    /// If a flag only applies to a different mode, which suggests that `--mode` was forgotten.
    pub(crate) fn config(&self) -> anyhow::Result<HostConfig> {
        let mode = self.mode;
        ensure!(
            mode == NodeMode::Dpu || self.representors.host_representor.is_empty(),
            "--host-representor needs --mode dpu, but the mode is {mode}"
        );
        ensure!(
            mode == NodeMode::DpuHost || self.host_interface.is_empty(),
            "--host-interface needs --mode dpu-host, but the mode is {mode}"
        );
        Ok(HostConfig {
            mode,
            representors: self.representors.host_representor.iter().cloned().collect(),
            interfaces: self.host_interface.clone(),
            sysfs: self.representors.sysfs.clone(),
        })
    }
}

fn parse_interface_name(text: &str) -> Result<Arc<str>, &'static str> {
    let text = text.trim();
    if is_interface_name(text) {
        Ok(text.into())
    } else {
        Err("not a valid interface name")
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        host: HostArgs,
    }

    fn config(arguments: &str) -> Result<HostConfig, String> {
        let arguments = ["agent"].into_iter().chain(arguments.split(' '));
        let command = Command::try_parse_from(arguments).map_err(|error| error.to_string())?;
        command.host.config().map_err(|error| error.to_string())
    }

    #[test]
    fn rejects_flag_for_different_mode() {
        for (arguments, expected) in [
            ("--host-representor pf0hpf", "--mode dpu,"),
            ("--mode dpu-host --host-representor pf0hpf", "--mode dpu,"),
            ("--host-interface eth0", "--mode dpu-host,"),
            ("--mode dpu --host-interface eth0", "--mode dpu-host,"),
        ] {
            let error = config(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments}: {error}");
        }
        assert!(config("--mode dpu --host-representor pf0hpf").is_ok());
        let host = config("--mode dpu-host --host-interface eth0,eth1").unwrap();
        assert_eq!(host.interfaces, ["eth0".into(), "eth1".into()]);
    }

    #[test]
    fn rejects_invalid_interface_names() {
        for name in ["", "a/b", "..", "a b", "sixteen-or-longer"] {
            let arguments = ["agent", "--mode", "dpu-host", "--host-interface", name];
            assert!(Command::try_parse_from(arguments).is_err(), "{name:?}");
        }
    }
}
