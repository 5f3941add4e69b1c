//! Detects frames that announce one of the node's addresses with a foreign MAC.

use crate::{ethernet, frame::Frame, policy::Policy, verdict::Kind, wire};

/// Returns `true` if the ARP or NDP message at `offset` maps a node address to a MAC other than the
/// bridge MAC.
///
/// For ARP this checks the sender fields. For a Neighbor Advertisement it checks the target
/// address, the Ethernet source and, if it is the first option, the target link-layer address.
#[inline(always)]
pub(crate) fn claims_node_address<F: Frame>(
    frame: &F,
    kind: Kind,
    offset: usize,
    policy: &Policy,
) -> bool {
    match kind {
        Kind::ArpRequest | Kind::ArpReply | Kind::ArpAnnouncement => {
            arp_claims_node_address(frame, offset, policy)
        }
        Kind::NeighborAdvertisement => na_claims_node_address(frame, offset, policy),
        _ => false,
    }
}

#[inline(always)]
fn arp_claims_node_address<F: Frame>(frame: &F, offset: usize, policy: &Policy) -> bool {
    let Some([m0, m1, m2, m3, m4, m5, s0, s1, s2, s3]) =
        frame.load_computed(offset + wire::ARP_SENDER)
    else {
        return false;
    };
    policy
        .node_addresses
        .has_ipv4(u32::from_ne_bytes([s0, s1, s2, s3]))
        && [m0, m1, m2, m3, m4, m5] != policy.bridge_mac
}

#[inline(always)]
fn na_claims_node_address<F: Frame>(frame: &F, offset: usize, policy: &Policy) -> bool {
    let [first, second] = policy.node_addresses.ipv6;
    let target = offset + wire::NDP_TARGET;
    if !matches_address(frame, target, first) && !matches_address(frame, target, second) {
        return false;
    }
    if ethernet::source(frame) != Some(policy.bridge_mac) {
        return true;
    }
    // An option starts with its type and its length in units of 8 bytes.
    match frame.load_computed(offset + wire::NDP_ADVERTISEMENT) {
        Some([wire::NDP_TARGET_LINK_LAYER, 1, m0, m1, m2, m3, m4, m5]) => {
            [m0, m1, m2, m3, m4, m5] != policy.bridge_mac
        }
        _ => false,
    }
}

/// Returns `true` if the bytes at `offset` equal `address`. `::` never matches.
#[inline(always)]
fn matches_address<F: Frame>(frame: &F, offset: usize, address: [u32; 4]) -> bool {
    let [a, b, c, d] = address;
    let word_at = |index: usize| {
        frame
            .load_computed(offset + 4 * index)
            .map(u32::from_ne_bytes)
    };
    // Neighbours share a prefix, so compare the last word first.
    a | b | c | d != 0
        && word_at(3) == Some(d)
        && word_at(2) == Some(c)
        && word_at(1) == Some(b)
        && word_at(0) == Some(a)
}
