//! Detects frames that announce one of the node's addresses with a foreign MAC.

use crate::{Frame, Kind, Policy, ethernet, wire};

/// Whether the ARP body or NDP message at `offset` announces an address of the node with a MAC other than the bridge's.
/// ARP announces its sender. A Neighbor Advertisement announces its target, with the Ethernet source and with the MAC
/// in a leading target link-layer address option.
#[inline(always)]
pub(crate) fn announced_elsewhere<F: Frame>(
    frame: &F,
    kind: Kind,
    offset: usize,
    policy: &Policy,
) -> bool {
    match kind {
        Kind::ArpRequest | Kind::ArpReply | Kind::ArpAnnouncement => arp(frame, offset, policy),
        Kind::NeighborAdvertisement => advertisement(frame, offset, policy),
        _ => false,
    }
}

#[inline(always)]
fn arp<F: Frame>(frame: &F, offset: usize, policy: &Policy) -> bool {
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
fn advertisement<F: Frame>(frame: &F, offset: usize, policy: &Policy) -> bool {
    let [first, second] = policy.node_addresses.ipv6;
    let target = offset + wire::NDP_TARGET;
    if !has(frame, target, first) && !has(frame, target, second) {
        return false;
    }
    if ethernet::source(frame) != Some(policy.bridge_mac) {
        return true;
    }
    match frame.load_computed(offset + wire::NDP_ADVERTISEMENT) {
        Some([wire::NDP_TARGET_LINK_LAYER, 1, m0, m1, m2, m3, m4, m5]) => {
            [m0, m1, m2, m3, m4, m5] != policy.bridge_mac
        }
        _ => false,
    }
}

/// Whether the frame has `address` at `offset`. Always `false` for `::`.
#[inline(always)]
fn has<F: Frame>(frame: &F, offset: usize, address: [u32; 4]) -> bool {
    let [a, b, c, d] = address;
    let at = |index: usize| {
        frame
            .load_computed(offset + 4 * index)
            .map(u32::from_ne_bytes)
    };
    // Neighbours share a prefix, so the last word distinguishes most of them.
    a | b | c | d != 0
        && at(3) == Some(d)
        && at(2) == Some(c)
        && at(1) == Some(b)
        && at(0) == Some(a)
}
