//! The static FDB entry by which `NORMAL` delivers frames for the shared MAC to the host.

use std::sync::Arc;

use crate::{ids::Mac, openflow::Port};

/// A static FDB entry, as `ovs-appctl fdb/add` makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticFdb {
    /// The port's name; the bridge's name stands for LOCAL.
    pub port: Arc<str>,
    /// The same port, as an entry of the FDB identifies it.
    pub leads_to: Port,
    /// The VLAN, 0 for none.
    pub vlan: u16,
    /// The entry's MAC.
    pub mac: Mac,
}
