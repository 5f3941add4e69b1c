//! A minimal netlink client covering XDP state, tc filters, ethtool features, interfaces,
//! neighbours and routes.
//!
//! See RFC 3549 and the kernel's `Documentation/userspace-api/netlink` for the wire format.

mod ethtool;
pub mod filter;
mod link;
mod message;
mod neighbour;
pub mod neighbour_tables;
mod neighbour_watch;
#[cfg(test)]
mod proptests;
mod route;
mod socket;
mod watch;

pub(crate) use ethtool::rx_vlan_offload;
pub use link::{Link, LinkTable, carrier, vlans};
pub(crate) use link::{packet_counts, xdp};
pub use neighbour::{all_neighbours, neighbours};
pub use neighbour_watch::{WatchedNeighbour, watch_neighbours};
pub use route::route_to;
pub use watch::LinkWatch;
