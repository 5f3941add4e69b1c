//! Resolves neighbours on behalf of a bridge's followers. Duplicate requests are merged into one on
//! the wire, and the reply is relayed to every waiting follower.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers.
//!
//! OVN sends a request for every buffered packet, but only learns from 25 ARP frames per second
//! across all routers on a node. Each router must therefore receive the reply just once, no matter
//! how many requests it sent. In a burst of new neighbours even that is too much, so the mirror
//! writes the followers' rows instead: see `row_writers`.
//!
//! A probe is a unicast request with which OVN checks an existing `MAC_Binding` row. Each address
//! is idle, pending (followers are waiting for a reply) or fresh (a recent reply is cached):
//!
//! | state | event | packet-out | next state |
//! | --- | --- | --- | --- |
//! | idle | a follower's request | the request | pending |
//! | idle | a reply | | fresh |
//! | pending | a duplicate request within 100 ms | | pending |
//! | pending | any other request | the request | pending |
//! | pending | a merged request is unanswered after 100 ms | the request again | pending |
//! | pending | a reply | the reply, to each waiting follower | fresh |
//! | pending | an ARP reply in a burst | the reply, only if the mirror declines to write the row | fresh |
//! | pending | a reply that OVN may discard | the reply, to each waiting follower, up to three times | pending |
//! | pending | the source learns a new row | a reply with the row's MAC | fresh |
//! | pending | the source already has a row, and the reply's packet-in may be lost | a reply with the row's MAC | idle |
//! | pending | 10 s pass after the last request | | idle |
//! | fresh | a request from a follower that has not been answered | the reply | fresh |
//! | fresh | a request from a follower answered in the last 100 ms | | fresh |
//! | fresh | that follower retries within 500 ms of the reply (OVN's meter may have dropped it) | the reply | fresh |
//! | fresh | that follower retries later, or a probe targets a different MAC | the request | pending |
//! | fresh | 5 s pass, the MAC changes, or a row for the address is deleted | | idle |
//!
//! A reply answers at most one probe per router, so OVN's probes only keep a row alive while the
//! neighbour is really responding.
//!
//! Requests are diverted to the agent by its lease, a flow that expires unless the agent renews it.
//! Without the lease, the bridge forwards requests directly. The resolver then tracks the same
//! states but does not send requests itself.
//!
//! The resolver serves requests without access to any rows. It passes requests and sender MACs in a
//! [`Report`] to the mirror, which corrects the rows.

mod frame_order;
mod pending_requests;
mod report_to_mirror;
mod request_floods;
mod row_writers;
#[cfg(test)]
mod tests;
mod transitions;

pub use report_to_mirror::Report;
pub use transitions::{Counters, PacketOut, Resolver, RowEvent};

/// The window in which identical requests, and repeated replies to a router, are deduplicated. This
/// also bounds how long a lost frame can delay a packet.
const RETRY_MS: u64 = 100;

/// A raw frame, including the Ethernet header.
type Frame = std::sync::Arc<[u8]>;
