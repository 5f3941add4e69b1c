//! Summarises the MACs that a bridge's gateway routers have bound to an IP address, and recognises
//! the virtual MACs used by load-balancing routers.

use std::collections::BTreeSet;

use neighsteer_common::ids::Mac;

/// The MAC bindings for one IP address across all routers on a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    /// The MAC learnt by the source.
    pub source: Option<Mac>,
    /// The distinct MACs across all routers.
    pub macs: BTreeSet<Mac>,
    /// Whether any router has a static binding. Announcements can't change these.
    pub is_static: bool,
}

/// Virtual MAC prefixes used by Cisco GLBP and by H3C/HPE load-balancing VRRP.
const FORWARDER_PREFIXES: [&[u8]; 2] = [&[0x00, 0x07, 0xb4], &[0x00, 0x0f, 0xe2, 0xff]];

/// Virtual MAC prefixes used by VRRP and CARP, and by the three forms of HSRP.
const STANDBY_PREFIXES: [&[u8]; 4] = [
    &[0x00, 0x00, 0x5e, 0x00],
    &[0x00, 0x00, 0x0c, 0x07, 0xac],
    &[0x00, 0x00, 0x0c, 0x9f],
    &[0x00, 0x05, 0x73, 0xa0],
];

/// Returns `true` for a well-known virtual MAC, whose router may send from another MAC.
pub fn is_virtual_mac(Mac(mac): Mac) -> bool {
    let mut prefixes = STANDBY_PREFIXES.iter().chain(&FORWARDER_PREFIXES);
    prefixes.any(|prefix| mac.starts_with(prefix))
}

/// Returns `true` if both MACs are virtual forwarders in the same load-balancing group.
pub fn share_load_balancing_group(Mac(one): Mac, Mac(other): Mac) -> bool {
    let is_virtual = FORWARDER_PREFIXES
        .iter()
        .any(|prefix| one.starts_with(prefix));
    // Forwarders in one group differ only in the last byte.
    is_virtual && one.first_chunk::<5>() == other.first_chunk::<5>()
}
