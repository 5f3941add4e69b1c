//! Parses Ethernet headers, handling VLAN tags and LLC/SNAP the same way as the Open vSwitch kernel
//! datapath.

use crate::{frame::Frame, verdict::Notes, wire};

/// A parsed Ethernet header, without its addresses.
pub(crate) struct Ethernet {
    /// The Ethernet type after the VLAN tags and LLC/SNAP.
    pub(crate) ethertype: u16,
    /// The offset of the payload in the frame.
    pub(crate) body: usize,
    /// The VLAN ID of the outermost tag that the kernel has not stripped: 0 for a priority tag,
    /// [`NO_VLAN`] without such a tag.
    pub(crate) vlan_in_frame: u16,
}

/// Sentinel for an untagged frame, outside the 12-bit VLAN ID range. We avoid `Option` because
/// `None` leaves the payload uninitialised, and older verifiers reject programs that spill an
/// uninitialised register.
pub(crate) const NO_VLAN: u16 = 0xffff;

/// The VLAN ID of the outermost tag, stripped or not: 0 for a priority tag, [`NO_VLAN`] without a
/// tag.
///
/// A stripped tag is always the outermost.
#[inline(always)]
pub(crate) fn outer_vlan<F: Frame>(frame: &F, vlan_in_frame: u16) -> u16 {
    match frame.outer_tag() {
        Some(tag) => tag.tci & wire::VLAN_ID_MASK,
        None => vlan_in_frame,
    }
}

/// The destination address.
#[inline(always)]
pub(crate) fn destination<F: Frame>(frame: &F) -> Option<[u8; 6]> {
    frame.load(0)
}

/// The source address.
#[inline(always)]
pub(crate) fn source<F: Frame>(frame: &F) -> Option<[u8; 6]> {
    frame.load(6)
}

/// Whether an address is multicast or broadcast.
#[inline(always)]
pub(crate) const fn is_group(mac: [u8; 6]) -> bool {
    mac[0] & 1 == 1
}

/// Whether a MAC address is invalid as a source: multicast, broadcast or all zero.
#[inline(always)]
pub(crate) const fn is_invalid_source(mac: [u8; 6]) -> bool {
    let [a, b, c, d, e, f] = mac;
    is_group(mac) || a | b | c | d | e | f == 0
}

/// Parses the VLAN tags and the Ethernet type. Fails with [`Notes::TRUNCATED`] if the frame is too
/// short.
///
/// MAC addresses are loaded later, since only ARP and NDP frames need them.
#[inline(always)]
pub(crate) fn parse<F: Frame>(frame: &F) -> Result<Ethernet, Notes> {
    let ethertype = frame
        .load(wire::ETHERNET_TYPE_OFFSET)
        .ok_or(Notes::TRUNCATED)?;
    let mut ethernet = Ethernet {
        ethertype: u16::from_be_bytes(ethertype),
        body: wire::ETHERNET_HEADER,
        vlan_in_frame: NO_VLAN,
    };
    if wire::is_tag(ethernet.ethertype) {
        read_tags(frame, &mut ethernet)?;
    }
    if ethernet.ethertype < wire::ETHERNET_TYPE_MIN {
        read_snap(frame, &mut ethernet);
    }
    Ok(ethernet)
}

/// Skips the VLAN tags in the frame: at most two, or one if the kernel has stripped another.
#[inline(always)]
fn read_tags<F: Frame>(frame: &F, ethernet: &mut Ethernet) -> Result<(), Notes> {
    let (tci, inner) = read_tag(frame, wire::ETHERNET_HEADER)?;
    ethernet.vlan_in_frame = tci & wire::VLAN_ID_MASK;
    ethernet.ethertype = inner;
    ethernet.body = wire::ETHERNET_HEADER + wire::VLAN_TAG;
    if wire::is_tag(inner) && frame.outer_tag().is_none() {
        let (_, inner) = read_tag(frame, wire::ETHERNET_HEADER + wire::VLAN_TAG)?;
        ethernet.ethertype = inner;
        ethernet.body = wire::ETHERNET_HEADER + wire::TAGS_READ * wire::VLAN_TAG;
    }
    Ok(())
}

/// The TCI at `offset`, and the Ethernet type that follows.
#[inline(always)]
fn read_tag<F: Frame>(frame: &F, offset: usize) -> Result<(u16, u16), Notes> {
    let [tci0, tci1, type0, type1] = frame.load(offset).ok_or(Notes::TRUNCATED)?;
    Ok((
        u16::from_be_bytes([tci0, tci1]),
        u16::from_be_bytes([type0, type1]),
    ))
}

/// Extracts the EtherType from an LLC/SNAP header with OUI 0, if present.
///
/// Like the kernel, this ignores the LLC control byte. The Open vSwitch userspace parser requires
/// it to be 3.
#[inline(always)]
fn read_snap<F: Frame>(frame: &F, ethernet: &mut Ethernet) {
    if let Some(
        [
            wire::LLC_SAP_SNAP,
            wire::LLC_SAP_SNAP,
            _,
            0,
            0,
            0,
            type0,
            type1,
        ],
    ) = frame.load(ethernet.body)
    {
        ethernet.ethertype = u16::from_be_bytes([type0, type1]);
        ethernet.body += wire::LLC_SNAP;
    }
}
