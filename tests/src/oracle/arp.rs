//! Classifies ARP packets for the oracle and flags malformed or suspicious fields.

use etherparse::ArpPacketSlice;
use neighsteer_common::verdict::{Kind, Notes};

use super::link::is_multicast;

const ARP_LEN: usize = 28;
/// The hardware type, protocol type and address lengths for IPv4 over Ethernet.
const ETHERNET_IPV4: [u8; 6] = [0, 1, 8, 0, 6, 4];
const REQUEST: u16 = 1;
const REPLY: u16 = 2;

/// Classifies an ARP body. Flows match any frame with the ARP EtherType, but Open vSwitch only
/// parses the fields for IPv4 over Ethernet.
pub(super) fn parse(body: &[u8], source: [u8; 6]) -> (Kind, Notes) {
    let mut notes = Notes::default();
    if body.len() < ARP_LEN {
        notes |= Notes::TRUNCATED;
    }
    // The address types and lengths occupy the first six bytes, so they can be checked even in a
    // truncated packet.
    let is_nonstandard = body.get(..6).is_some_and(|sizes| sizes != ETHERNET_IPV4);
    if is_nonstandard {
        notes |= Notes::ODD_ARP_SIZES;
    }
    if is_nonstandard || body.len() < ARP_LEN {
        return (Kind::ArpOther, notes);
    }
    let Ok(arp) = ArpPacketSlice::from_slice(body) else {
        return (Kind::ArpOther, notes);
    };

    let sender = arp.sender_hw_addr();
    if sender != source {
        notes |= Notes::SENDER_MAC_DIFFERS;
    }
    if is_multicast(sender) || sender.iter().all(|byte| *byte == 0) {
        notes |= Notes::ODD_SENDER;
    }

    let sender_ip = arp.sender_protocol_addr();
    let target_ip = arp.target_protocol_addr();
    let kind = match arp.operation().0 {
        REQUEST if sender_ip == [0; 4] => Kind::ArpProbe,
        REQUEST | REPLY if sender_ip == target_ip && sender_ip != [0; 4] => Kind::ArpAnnouncement,
        REQUEST => Kind::ArpRequest,
        REPLY => Kind::ArpReply,
        _ => Kind::ArpOther,
    };
    (kind, notes)
}
