//! Reports how close a bridge is to Open vSwitch's resubmit limit.

use std::fmt;

use neighsteer_contract::need;
use serde::{Deserialize, Serialize};

use super::fault::format_networks;
use crate::audit::RESUBMIT_LIMIT;

/// Resubmit usage for the most expensive ARP or NDP frame arriving on the uplink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resubmits {
    /// The kind of frame, such as `broadcast ARP`.
    pub frame: String,
    /// The frame's VLAN.
    pub vlan: Option<u16>,
    /// Resubmits consumed, capped at the limit.
    pub used: usize,
    /// Resubmits remaining, or 0 if Open vSwitch aborts processing.
    pub left: usize,
    /// Estimated headroom in gateway routers, or `None` if nothing fans out.
    pub networks_left: Option<usize>,
    /// Localnet networks on the frame's VLAN, if they account for most of the resubmits.
    pub localnets: Vec<String>,
    /// Suggested fix when usage is near or over the limit.
    pub advice: Option<String>,
}

impl Resubmits {
    /// Returns `true` if usage is at least 80% of the limit but has not reached it.
    #[must_use]
    pub const fn is_near_limit(&self) -> bool {
        self.left > 0 && is_near_resubmit_limit(self.used)
    }
}

pub(super) const fn is_near_resubmit_limit(used: usize) -> bool {
    need::is_near(used, RESUBMIT_LIMIT)
}

pub(super) fn vlan_suffix(vlan: Option<u16>) -> String {
    vlan.map(|vlan| format!(" on VLAN {vlan}"))
        .unwrap_or_default()
}

impl fmt::Display for Resubmits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the most expensive reply or announcement, {}{}, ",
            self.frame,
            vlan_suffix(self.vlan)
        )?;
        match self.left {
            0 => write!(f, "exceeds the limit of {RESUBMIT_LIMIT} resubmits")?,
            _ => write!(f, "takes {} of {RESUBMIT_LIMIT} resubmits", self.used)?,
        }
        if !self.localnets.is_empty() {
            write!(
                f,
                ", mostly in the localnet {}",
                format_networks(&self.localnets)
            )?;
        }
        match self.left {
            0 => Ok(()),
            left => write!(f, "; {left} are left"),
        }
    }
}
