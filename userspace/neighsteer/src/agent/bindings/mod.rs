//! Keeps followers supplied with MAC bindings by mirroring rows, replying to their requests and
//! writing static bindings for node IPs.
//!
//! On a steered bridge, only one gateway router (the source) receives ARP and NDP frames from the
//! network. The others (its followers) depend on the agent to learn their neighbours' MACs.

pub mod mirrors;
pub(crate) mod node_ips;
pub(crate) mod obstacle;
pub(crate) mod redirector;
pub(crate) mod resolvers;
pub(crate) mod scan_limits;
pub(crate) mod shared_lookup;
pub mod static_rows;
