//! Parses a frame's Ethernet header, VLAN tags and LLC/SNAP header the way Open vSwitch does.

use etherparse::{Ethernet2HeaderSlice, SingleVlanHeaderSlice};
use neighsteer_common::{frame::OuterTag, verdict::Notes};

use super::datapath::Datapath;

/// A frame's parsed link-layer headers and remaining payload.
pub(super) struct Link<'a> {
    pub(super) destination: [u8; 6],
    pub(super) source: [u8; 6],
    /// VLAN ID of the outermost tag, 0 for a priority tag.
    pub(super) vlan_id: Option<u16>,
    pub(super) ethertype: u16,
    pub(super) payload: &'a [u8],
    /// The notes to report if the payload is neither ARP nor IPv6.
    pub(super) notes: Notes,
}

/// Open vSwitch parses at most two VLAN tags, including any in the packet metadata. It only
/// recognises the tag types in `TPIDS`.
const MAX_TAGS: usize = 2;
const TPIDS: [u16; 2] = [0x8100, 0x88a8];

const ETHERNET_HEADER_LEN: usize = 14;
const VLAN_TAG_LEN: usize = 4;
const VLAN_ID_MASK: u16 = 0x0fff;
const MIN_ETHERTYPE: u16 = 0x0600;
/// Stands in for the EtherType of a frame that has none.
const NO_ETHERTYPE: u16 = 0;
/// The LLC control byte that SNAP requires.
const UNNUMBERED_INFORMATION: u8 = 3;

/// Returns whether a MAC has the group bit set.
pub(super) fn is_multicast(mac: &[u8]) -> bool {
    mac.first().is_some_and(|byte| byte & 1 == 1)
}

/// Parses the link-layer headers. `outer_tag` is a VLAN tag that is in the packet metadata rather
/// than in `frame`. Fails if the Ethernet header is truncated.
pub(super) fn parse(
    frame: &[u8],
    outer_tag: Option<OuterTag>,
    datapath: Datapath,
) -> Result<Link<'_>, Notes> {
    let header = Ethernet2HeaderSlice::from_slice(frame).map_err(|_| Notes::TRUNCATED)?;
    let mut ethertype = header.ether_type().0;
    let mut payload = frame.get(ETHERNET_HEADER_LEN..).unwrap_or_default();
    let mut vlan_ids: Vec<u16> = outer_tag.iter().map(|tag| tag.tci & VLAN_ID_MASK).collect();
    let mut notes = Notes::default();

    while vlan_ids.len() < MAX_TAGS && TPIDS.contains(&ethertype) {
        let Ok(tag) = SingleVlanHeaderSlice::from_slice(payload) else {
            // The frame ends before the inner EtherType, so the TPID is used as its EtherType.
            notes |= Notes::TRUNCATED;
            break;
        };
        vlan_ids.push(tag.vlan_identifier().value());
        ethertype = tag.ether_type().0;
        payload = payload.get(VLAN_TAG_LEN..).unwrap_or_default();
    }

    // Parse LLC/SNAP (RFC 1042) by hand, since etherparse does not support it. The kernel ignores
    // the control byte.
    if ethertype < MIN_ETHERTYPE {
        // The header holds DSAP, SSAP, the control byte, a zero OUI and the EtherType.
        ethertype = match payload.split_first_chunk::<8>() {
            Some(([0xaa, 0xaa, control, 0, 0, 0, high, low], rest))
                if *control == UNNUMBERED_INFORMATION || datapath == Datapath::Kernel =>
            {
                payload = rest;
                u16::from_be_bytes([*high, *low])
            }
            _ => NO_ETHERTYPE,
        };
        // A value below 0x0600 is a length, not an EtherType.
        if ethertype < MIN_ETHERTYPE {
            ethertype = NO_ETHERTYPE;
        }
    }

    Ok(Link {
        destination: header.destination(),
        source: header.source(),
        vlan_id: vlan_ids.first().copied(),
        ethertype,
        payload,
        notes,
    })
}
