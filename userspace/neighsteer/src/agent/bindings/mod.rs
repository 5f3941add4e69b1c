//! Keeps followers supplied with MAC bindings by mirroring rows, replying to their requests and
//! writing static bindings for node IPs.

pub mod mirrors;
pub mod node_ips;
pub(crate) mod node_probes;
pub(crate) mod obstacle;
pub(crate) mod redirector;
pub(crate) mod resolvers;
pub(crate) mod scan_limits;
pub(crate) mod shared_lookup;
pub mod static_rows;
