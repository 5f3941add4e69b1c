//! Gives followers their MAC bindings: mirrored rows, relayed replies and static rows of node IPs.

pub mod mirrors;
pub mod node_ips;
pub(crate) mod node_probes;
pub(crate) mod packet_ins;
pub(crate) mod redirects;
pub(crate) mod scan_limits;
pub mod static_rows;
