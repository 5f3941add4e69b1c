//! How close a bridge is to Open vSwitch's limit of resubmits.

use std::fmt;

use neighsteer_contract::need;
use serde::{Deserialize, Serialize};

use super::fault::listed;
use crate::diagnosis::audit::RESUBMIT_LIMIT;

/// The resubmits of the most expensive ARP or NDP frame from a bridge's uplink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resubmits {
    /// The kind of frame, such as `broadcast ARP`.
    pub frame: String,
    /// The frame's VLAN.
    pub vlan: Option<u16>,
    /// The resubmits that the frame takes, at most the limit.
    pub used: usize,
    /// The resubmits that are left; 0 if Open vSwitch stops the frame.
    pub left: usize,
    /// About how many more gateway routers fit; `None` if no frame is copied to several.
    pub networks_left: Option<usize>,
    /// The localnet networks on the frame's VLAN, if they take most of the resubmits.
    pub localnets: Vec<String>,
    /// What to do, if the frame is near the limit or over it.
    pub advice: Option<String>,
}

impl Resubmits {
    /// Whether the frame still fits, and takes at least 80 % of the limit.
    #[must_use]
    pub const fn is_near_limit(&self) -> bool {
        self.left > 0 && is_near(self.used)
    }
}

pub(super) const fn is_near(used: usize) -> bool {
    need::is_near(used, RESUBMIT_LIMIT)
}

pub(super) fn on_vlan(vlan: Option<u16>) -> String {
    vlan.map(|vlan| format!(" on VLAN {vlan}"))
        .unwrap_or_default()
}

impl fmt::Display for Resubmits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the most expensive reply or announcement, {}{}, ",
            self.frame,
            on_vlan(self.vlan)
        )?;
        match self.left {
            0 => write!(f, "exceeds the limit of {RESUBMIT_LIMIT} resubmits")?,
            _ => write!(f, "takes {} of {RESUBMIT_LIMIT} resubmits", self.used)?,
        }
        if !self.localnets.is_empty() {
            write!(f, ", mostly in the localnet {}", listed(&self.localnets))?;
        }
        match self.left {
            0 => Ok(()),
            left => write!(f, "; {left} are left"),
        }
    }
}
