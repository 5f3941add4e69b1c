//! Describes the static FDB entry that makes `NORMAL` deliver frames for the shared MAC to the
//! host.

use std::sync::Arc;

use neighsteer_common::ids::Mac;
use neighsteer_openflow::ids::Port;

/// A static FDB entry, as created by `ovs-appctl fdb/add`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticFdb {
    /// The port name, or the bridge name for `LOCAL`.
    pub port: Arc<str>,
    /// The OpenFlow number of `port` (or `LOCAL`), which is how FDB listings identify it.
    pub openflow_port: Port,
    /// The VLAN ID, or 0 if untagged.
    pub vlan: u16,
    /// The entry's MAC.
    pub mac: Mac,
}
