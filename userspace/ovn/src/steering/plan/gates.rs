//! Settings that determine which flows are planned, namely the OVN-Kubernetes feature gates and the
//! `--flows` option.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The validated feature gates: OVN-Kubernetes' `disable-udn-arp-ndp-flood`, which turns steering
/// on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gates {
    disable_udn_arp_ndp_flood: bool,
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
        })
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
