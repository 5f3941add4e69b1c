//! Parses and classifies ARP packets (RFC 826, RFC 5227).

use crate::{
    ethernet::{self, is_invalid_source},
    frame::Frame,
    verdict::{Kind, Notes},
    wire,
};

/// Classifies the ARP body at `offset`, recording any anomalies in `notes`.
///
/// Open vSwitch only extracts the opcode from Ethernet/IPv4 ARP, so anything else is classified as
/// [`Kind::ArpOther`].
#[inline(always)]
pub(crate) fn classify<F: Frame>(frame: &F, offset: usize, notes: &mut Notes) -> Kind {
    let Some(body): Option<[u8; wire::ARP_BODY]> = frame.load(offset) else {
        *notes |= Notes::TRUNCATED;
        if let Some(types_and_lengths) = frame.load(offset)
            && !is_ethernet_and_ipv4(types_and_lengths)
        {
            *notes |= Notes::ODD_ARP_SIZES;
        }
        return Kind::ArpOther;
    };

    // Hardware type, protocol type, the two address lengths, and the opcode.
    let [h0, h1, p0, p1, hlen, plen, op0, op1, addresses @ ..] = body;
    if !is_ethernet_and_ipv4([h0, h1, p0, p1, hlen, plen]) {
        *notes |= Notes::ODD_ARP_SIZES;
        return Kind::ArpOther;
    }

    // Sender MAC, sender IP, target MAC (unused) and target IP.
    let [
        m0,
        m1,
        m2,
        m3,
        m4,
        m5,
        s0,
        s1,
        s2,
        s3,
        _,
        _,
        _,
        _,
        _,
        _,
        t0,
        t1,
        t2,
        t3,
    ] = addresses;
    let sender_mac = [m0, m1, m2, m3, m4, m5];
    if ethernet::source(frame) != Some(sender_mac) {
        *notes |= Notes::SENDER_MAC_DIFFERS;
    }
    if is_invalid_source(sender_mac) {
        *notes |= Notes::ODD_SENDER;
    }
    kind(
        u16::from_be_bytes([op0, op1]),
        u32::from_be_bytes([s0, s1, s2, s3]),
        u32::from_be_bytes([t0, t1, t2, t3]),
    )
}

/// Classifies ARP by its operation and by its sender and target IPv4 addresses.
#[inline(always)]
const fn kind(operation: u16, sender: u32, target: u32) -> Kind {
    match operation {
        wire::ARP_REQUEST if sender == 0 => Kind::ArpProbe,
        wire::ARP_REQUEST | wire::ARP_REPLY if sender == target && sender != 0 => {
            Kind::ArpAnnouncement
        }
        wire::ARP_REQUEST => Kind::ArpRequest,
        wire::ARP_REPLY => Kind::ArpReply,
        _ => Kind::ArpOther,
    }
}

/// Returns `true` if the ARP type and length fields specify Ethernet and IPv4.
#[inline(always)]
const fn is_ethernet_and_ipv4(types_and_lengths: [u8; 6]) -> bool {
    let [h0, h1, p0, p1, hlen, plen] = types_and_lengths;
    u16::from_be_bytes([h0, h1]) == wire::ARP_HARDWARE_ETHERNET
        && u16::from_be_bytes([p0, p1]) == wire::ETHERTYPE_IPV4
        && hlen == 6
        && plen == 4
}
