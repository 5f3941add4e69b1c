//! Lasting flows, which are encoded so that they survive `ovs-ofctl -O OpenFlow13 replace-flows`.
//!
//! That command dumps all flows and deletes each unknown one by exact match. OpenFlow 1.3 cannot
//! express a match on a single bit of the VLAN priority (PCP), so such a flow is dumped with a
//! different match and the deletion misses it.
//!
//! A lasting flow is therefore written as two halves, one for each value of that bit. Together they
//! match the same frames as the ordinary flow. This crate reads them as one [`Flow`].

use std::collections::HashMap;

use crate::{
    flow::{Flow, InstalledFlow},
    ids::Cookie,
    matching::{Match, Protocol},
};

/// The bit of `vlan_tci` that is set if the frame has a tag.
const TAG_PRESENT: u16 = 0x1000;
const VID_AND_PRESENT: u16 = 0x1fff;
const LOWEST_PCP_BIT: u16 = 0x2000;
const PCP: u16 = 0xe000;

const UNASSIGNED_ARP_OPCODE: u16 = 255;

/// Returns the hard timeout for a lasting flow in seconds, or 0 for no timeout.
pub type HardTimeout = fn(&Flow) -> u16;

/// A flow's timeouts in seconds. Zero disables a timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeouts {
    pub(crate) idle: u16,
    pub(crate) hard: u16,
}

/// A masked match on `vlan_tci`, used instead of `dl_vlan`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tci {
    pub(crate) value: u16,
    pub(crate) mask: u16,
}

impl Tci {
    /// Matches untagged frames. A lasting flow with this match doesn't need a second half.
    pub(crate) const UNTAGGED: Self = Self {
        value: 0,
        mask: u16::MAX,
    };

    /// Returns the two matches that together cover all frames on `vlan`, or all frames if `vlan` is
    /// `None`.
    pub(crate) fn split_by_pcp_bit(vlan: Option<u16>) -> Vec<Self> {
        let (value, mask) = match vlan {
            Some(vlan) => (TAG_PRESENT | vlan, VID_AND_PRESENT),
            None => (0, 0),
        };
        let half = |bit| Self {
            value: value | bit,
            mask: mask | LOWEST_PCP_BIT,
        };
        vec![half(0), half(LOWEST_PCP_BIT)]
    }

    /// Returns the `vlan_tci` matches that make `flow` a lasting flow.
    pub(crate) fn for_flow(flow: &Flow) -> Vec<Self> {
        if is_pcp_flow(flow) {
            return vec![Self {
                value: PCP,
                mask: PCP,
            }];
        }
        Self::split_by_pcp_bit(flow.matches.dl_vlan)
    }
}

/// Returns a dummy flow that forces Open vSwitch to match the whole PCP in its datapath flows.
/// Otherwise they would match only the bit that the halves use, and tc cannot offload such flows
/// for tagged packets.
///
/// The flow matches an unassigned ARP opcode, so it doesn't affect traffic.
#[must_use]
pub fn pcp_flow(cookie: Cookie) -> Flow {
    Flow {
        cookie,
        table: 0,
        priority: u16::MAX,
        matches: Match {
            protocol: Some(Protocol::Arp),
            arp_op: Some(UNASSIGNED_ARP_OPCODE),
            ..Match::default()
        },
        actions: Vec::new(),
    }
}

/// Recognises [`pcp_flow`] by its table, priority and match, since [`Match`] cannot represent the
/// PCP itself.
fn is_pcp_flow(flow: &Flow) -> bool {
    flow.key() == pcp_flow(flow.cookie).key()
}

/// Converts a decoded half of a lasting flow back to the whole flow. Other programs' flows are
/// unchanged.
pub(crate) fn strip_pcp_match(mut flow: Flow) -> Flow {
    if flow.cookie.is_own() {
        let other = &mut flow.matches.other;
        other.retain(|field| !matches!(&**field, "dl_vlan_pcp=0" | "dl_vlan_pcp=1"));
    }
    flow
}

/// Merges the two halves of each lasting flow in a dump, summing their counters.
pub(crate) fn merge_halves(dump: impl Iterator<Item = InstalledFlow>) -> Vec<InstalledFlow> {
    let mut merged: Vec<InstalledFlow> = Vec::new();
    let mut positions: HashMap<Flow, usize> = HashMap::new();
    for installed in dump {
        if !installed.flow.cookie.is_own() {
            merged.push(installed);
            continue;
        }
        if let Some(&index) = positions.get(&installed.flow)
            && let Some(first_half) = merged.get_mut(index)
        {
            first_half.packets = first_half.packets.saturating_add(installed.packets);
            first_half.bytes = first_half.bytes.saturating_add(installed.bytes);
        } else {
            positions.insert(installed.flow.clone(), merged.len());
            merged.push(installed);
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_flow_at_pcp_flow_priority_has_two_halves() {
        let masks = |flow| {
            Tci::for_flow(flow)
                .iter()
                .map(|tci| tci.mask)
                .collect::<Vec<_>>()
        };
        let pcp = pcp_flow(Cookie(7));
        let other = Flow {
            matches: Match::default(),
            ..pcp.clone()
        };
        assert_eq!(masks(&pcp), [PCP]);
        assert_eq!(masks(&other), [LOWEST_PCP_BIT; 2]);
    }
}
