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
