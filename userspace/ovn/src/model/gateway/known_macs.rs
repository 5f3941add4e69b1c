//! The MACs that the gateway routers of a bridge have for one address.

use std::collections::BTreeSet;

use crate::ids::Mac;

/// The bindings that the routers of a bridge have for one IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    /// The MAC in the source's row.
    pub source: Option<Mac>,
    /// The MACs in all routers' rows.
    pub macs: BTreeSet<Mac>,
    /// Whether a router has a static binding, which no announcement changes.
    pub is_static: bool,
}

/// The prefixes of the virtual MACs of Cisco's GLBP, and of H3C's and HPE's VRRP with load balancing.
const FORWARDER_PREFIXES: [&[u8]; 2] = [&[0x00, 0x07, 0xb4], &[0x00, 0x0f, 0xe2, 0xff]];

/// Whether two MACs are virtual forwarders of one group of routers that share load.
pub(crate) fn are_forwarders(Mac(one): Mac, Mac(other): Mac) -> bool {
    let is_virtual = FORWARDER_PREFIXES
        .iter()
        .any(|prefix| one.starts_with(prefix));
    is_virtual && one.first_chunk::<5>() == other.first_chunk::<5>()
}
