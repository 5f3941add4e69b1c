//! Flows that `ovs-ofctl -O OpenFlow13 replace-flows` leaves in place.
//!
//! That command reads all flows, and deletes each unknown one by its exact match. OpenFlow 1.3 cannot express a match on
//! one bit of the VLAN priority (PCP), so such a flow is read with another match, and the deletion misses it.
//!
//! A lasting flow is therefore written as two halves, one for each value of that bit. Together they match the same frames
//! as the ordinary flow. This crate reads them as one [`Flow`].

use std::collections::HashMap;

use crate::{Cookie, Flow, InstalledFlow, Match, Protocol};

/// The bit of `vlan_tci` that is set if the frame has a tag.
const PRESENT: u16 = 0x1000;
const VID_AND_PRESENT: u16 = 0x1fff;
const LOWEST_PCP_BIT: u16 = 0x2000;
const PCP: u16 = 0xe000;

/// The hard timeout of a lasting flow in seconds; 0 for none.
#[doc(hidden)]
pub type HardTimeout = fn(&Flow) -> u16;

/// A flow's timeouts in seconds; 0 for none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeouts {
    pub(crate) idle: u16,
    pub(crate) hard: u16,
}

/// A match on `vlan_tci`, which takes the place of `dl_vlan`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tci {
    pub(crate) value: u16,
    pub(crate) mask: u16,
}

impl Tci {
    /// The lasting match for frames without a tag. It needs no second half.
    pub(crate) const UNTAGGED: Self = Self {
        value: 0,
        mask: u16::MAX,
    };

    /// The two lasting matches for the frames of a VLAN; for `None`, for all frames.
    pub(crate) fn halves(vlan: Option<u16>) -> Vec<Self> {
        let (value, mask) = vlan.map_or((0, 0), |vlan| (PRESENT | vlan, VID_AND_PRESENT));
        let half = |bit| Self {
            value: value | bit,
            mask: mask | LOWEST_PCP_BIT,
        };
        vec![half(0), half(LOWEST_PCP_BIT)]
    }

    /// Returns the `vlan_tci` matches that make `flow` a lasting flow.
    pub(crate) fn of(flow: &Flow) -> Vec<Self> {
        if is_pcp_flow(flow) {
            return vec![Self {
                value: PCP,
                mask: PCP,
            }];
        }
        Self::halves(flow.matches.dl_vlan)
    }
}

/// The flow that makes Open vSwitch match the whole PCP in its datapath flows. With the halves alone it would match one
/// bit, and tc offloads no such flow for tagged packets.
///
/// It takes no traffic: its ARP operation is unassigned.
#[doc(hidden)]
#[must_use]
pub fn pcp_flow(cookie: Cookie) -> Flow {
    Flow {
        cookie,
        table: 0,
        priority: u16::MAX,
        matches: Match {
            protocol: Some(Protocol::Arp),
            arp_op: Some(255),
            ..Match::default()
        },
        actions: Vec::new(),
    }
}

/// Whether a flow has the table, priority and match of [`pcp_flow`]. [`Match`] has no field for its PCP.
fn is_pcp_flow(flow: &Flow) -> bool {
    flow.key() == pcp_flow(flow.cookie).key()
}

/// Converts a decoded half of a lasting flow back to the whole flow. Other programs' flows are unchanged.
pub(crate) fn strip_pcp_match(mut flow: Flow) -> Flow {
    if flow.cookie.is_own() {
        let other = &mut flow.matches.other;
        other.retain(|field| !matches!(&**field, "dl_vlan_pcp=0" | "dl_vlan_pcp=1"));
    }
    flow
}

/// Merges the halves in a dump, and adds up their counters.
pub(crate) fn merge(dump: impl Iterator<Item = InstalledFlow>) -> Vec<InstalledFlow> {
    let mut merged: Vec<InstalledFlow> = Vec::new();
    let mut positions = HashMap::new();
    for installed in dump {
        if !installed.flow.cookie.is_own() {
            merged.push(installed);
            continue;
        }
        // A new flow gets the index just past the end, and is pushed below.
        let index = *positions
            .entry(installed.flow.clone())
            .or_insert(merged.len());
        match merged.get_mut(index) {
            Some(first) => {
                first.packets = first.packets.saturating_add(installed.packets);
                first.bytes = first.bytes.saturating_add(installed.bytes);
            }
            None => merged.push(installed),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_flow_with_the_priority_of_the_pcp_flow_has_two_halves() {
        let masks = |flow| Tci::of(flow).iter().map(|tci| tci.mask).collect::<Vec<_>>();
        let pcp = pcp_flow(Cookie(7));
        let other = Flow {
            matches: Match::default(),
            ..pcp.clone()
        };
        assert_eq!(masks(&pcp), [PCP]);
        assert_eq!(masks(&other), [LOWEST_PCP_BIT; 2]);
    }
}
