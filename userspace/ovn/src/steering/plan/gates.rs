//! Settings that determine which flows are planned, namely the OVN-Kubernetes feature gates and the
//! `--flows` option.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The validated feature gates: OVN-Kubernetes' `disable-udn-arp-ndp-flood` (which turns steering
/// on), and the agent's own `no-lasting-flows` and `no-shared-lookup`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gates {
    disable_udn_arp_ndp_flood: bool,
    // These two fields exist only for the released `AgentConfig` API. Add new settings to the
    // agent's `Config` instead.
    no_lasting_flows: bool,
    no_shared_lookup: bool,
}

/// The error returned when steering is enabled without network segmentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("disable-udn-arp-ndp-flood needs enable-network-segmentation: turn on both or neither")]
pub struct GateError;

impl Gates {
    /// Validates the `enable-network-segmentation` and `disable-udn-arp-ndp-flood` gates.
    ///
    /// # Errors
    /// Fails if `disable_udn_arp_ndp_flood` is set without `network_segmentation`.
    pub const fn new(
        network_segmentation: bool,
        disable_udn_arp_ndp_flood: bool,
    ) -> Result<Self, GateError> {
        if disable_udn_arp_ndp_flood && !network_segmentation {
            return Err(GateError);
        }
        Ok(Self {
            disable_udn_arp_ndp_flood,
            no_lasting_flows: false,
            no_shared_lookup: false,
        })
    }

    /// Enables or disables [lasting flows](Self::lasting_flows). They are enabled by default.
    #[must_use]
    pub const fn with_lasting_flows(mut self, enabled: bool) -> Self {
        self.no_lasting_flows = !enabled;
        self
    }

    /// Whether our flows are installed so that they survive ovnkube-node's `replace-flows`.
    #[must_use]
    pub const fn lasting_flows(self) -> bool {
        !self.no_lasting_flows
    }

    /// Enables or disables the shared lookup, in which flows let the followers use the source's
    /// bindings instead of copies. It is enabled by default.
    #[must_use]
    pub const fn with_shared_lookup(mut self, enabled: bool) -> Self {
        self.no_shared_lookup = !enabled;
        self
    }

    /// Whether `--mirror auto` may write flows to the integration bridge.
    #[must_use]
    pub const fn shared_lookup(self) -> bool {
        !self.no_shared_lookup
    }

    /// Whether unicast ARP and NDP are steered to the source and its bindings mirrored.
    #[must_use]
    pub const fn steering(self) -> bool {
        self.disable_udn_arp_ndp_flood
    }
}

/// The value of `--flows`: whether the agent adds its flows to ovnkube-node's, or installs all ARP
/// and NDP flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Install {
    /// Installs steering flows that take priority over those of a manager such as ovnkube-node, and
    /// override its fan-out of broadcast ARP and multicast NA. Installs nothing if steering is off.
    #[default]
    Overlay,
    /// Installs all ARP and NDP flows, for a bridge without a manager. If steering is on, these are
    /// the steering flows, a check of the routers' source MAC, and a catch-all. Otherwise they
    /// reproduce OVN-Kubernetes' fan-out.
    Complete,
}

impl fmt::Display for Install {
    /// Formats the value using its JSON name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
