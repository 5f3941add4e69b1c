//! Collects observations about a bridge's neighbours for use by incident detection and the
//! `neighbors`, `why` and `audit` commands. Each kind of evidence is stored separately.
//!
//! [`NeighborTable`] tracks the ARP and NDP frames that hosts send, and [`RequestTable`] tracks
//! this node's requests. [`Destinations`] records whether pod traffic is answered, and [`Bindings`]
//! exposes the MACs that the routers use.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner. Conflicting claims form a
//! "dispute". A "reading" is one poll of the eBPF counters, normally every 2 s.

mod attempts;
mod blind_spot;
mod claim;
mod dispute;
mod fdb_history;
mod frame_counts;
mod host_interfaces;
mod host_links;
mod ip_traffic;
mod neighbor_table;
mod neighbour;
mod node_objects;
mod own_addresses;
mod reply_balance;
mod request_table;
mod router_bindings;
mod static_table;
mod uplink_counts;

pub(super) use self::{
    attempts::Answers,
    dispute::{Dispute, DisputeKind, RecentChanges},
    ip_traffic::all_remote,
    neighbor_table::MAX_NEIGHBOURS,
    node_objects::{disagreements, is_link_local},
    request_table::{RETRY_MS, RequestHistory, RequestSeries},
    router_bindings::BindingIndex,
};
pub use self::{
    attempts::{Attempts, Destination, Destinations},
    blind_spot::BlindSpot,
    fdb_history::{FdbHistory, FdbSnapshot},
    frame_counts::{FdbKey, RequestCounts, SenderCounts, VlanAddress},
    host_interfaces::{ArpResponder, HostInterfaces, HostTraffic},
    host_links::HostLinks,
    ip_traffic::IpTraffic,
    neighbor_table::NeighborTable,
    own_addresses::OwnAddresses,
    reply_balance::ProbeReplies,
    request_table::RequestTable,
    router_bindings::{BindingTable, Bindings},
    static_table::StaticTable,
    uplink_counts::UplinkCounts,
};
pub(crate) use self::{
    claim::Claim, neighbor_table::FrameRate, neighbour::Neighbour, uplink_counts::InterfaceSenders,
};
