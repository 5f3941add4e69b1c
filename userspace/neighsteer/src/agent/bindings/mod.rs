//! Gives followers their MAC bindings: mirrored rows, replies to their requests and static bindings of node IPs.

pub mod mirrors;
pub mod node_ips;
pub(crate) mod node_probes;
pub(crate) mod obstacle;
pub(crate) mod redirector;
pub(crate) mod resolvers;
pub(crate) mod scan_limits;
pub(crate) mod shared_lookup;
pub mod static_rows;
