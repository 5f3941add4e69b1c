//! What is known about a bridge's neighbours, with each kind of evidence apart. Incidents, `neighbors`, `why` and `audit`
//! read it.
//!
//! [`NeighborTable`] has the ARP and NDP frames that hosts send, [`RequestTable`] this node's requests, [`Destinations`] the
//! answers to pods' packets, and [`Bindings`] the MACs that routers send to.

mod attempts;
mod blind_spot;
mod claim;
mod dispute;
mod fdb_history;
mod frame_counts;
mod host_interfaces;
mod neighbor_table;
mod neighbour;
mod node_objects;
mod own_addresses;
mod reply_balance;
mod request_table;
mod router_bindings;
mod uplink_counts;

pub(super) use self::{
    attempts::Answers,
    dispute::{Dispute, DisputeKind},
    neighbor_table::MAX_NEIGHBOURS,
    node_objects::{disagreements, is_link_local},
    request_table::{RETRY_MS, Series, Target},
    router_bindings::BindingIndex,
};
pub use self::{
    attempts::{Attempts, Destination, Destinations},
    blind_spot::BlindSpot,
    claim::Claim,
    fdb_history::{FdbSnapshot, Forwarding},
    frame_counts::{FdbKey, RequestCounts, SenderCounts, VlanAddress},
    host_interfaces::{ArpResponder, HostInterfaces, HostTraffic},
    neighbor_table::{NeighborTable, Rate},
    neighbour::Neighbour,
    own_addresses::OwnAddresses,
    reply_balance::ProbeReplies,
    request_table::RequestTable,
    router_bindings::{BindingTable, Bindings},
    uplink_counts::{InterfaceSenders, UplinkCounts},
};
pub(super) use crate::model::gateway::known_macs::are_forwarders;
