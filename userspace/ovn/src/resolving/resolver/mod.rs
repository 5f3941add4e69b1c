//! Resolves neighbours for the followers of one bridge: one request on the wire for all that wait, and one reply to each.
//!
//! OVN sends a request for each packet that waits, and all routers of a node together learn from only 25 ARP frames a
//! second. So a router must get a reply once, however many requests it has sent.
//!
//! Each address is in one state:
//!
//! | state | event | packet-out | next state |
//! | --- | --- | --- | --- |
//! | idle | a follower's request | the request | pending |
//! | idle | a reply | | fresh |
//! | pending | the same request as one of the last 100 ms | | pending |
//! | pending | another request | the request | pending |
//! | pending | 100 ms pass after a request that others were merged with | the request again | pending |
//! | pending | a reply | the reply, to each follower that waits | fresh |
//! | pending | a reply that OVN may discard | the reply, to each follower that waits, three at most | pending |
//! | pending | the source gets a new row | a reply with the row's MAC | fresh |
//! | pending | the source has an older row, and the reply's packet-in may be lost | a reply with the row's MAC | idle |
//! | pending | 10 s pass after the last request | | idle |
//! | fresh | a request of a follower that has not got the reply | the reply | fresh |
//! | fresh | a request of a follower that got the reply in the last 100 ms | | fresh |
//! | fresh | a later request of that follower, within 500 ms of the reply: OVN's meter may have dropped it | the reply | fresh |
//! | fresh | a still later request of that follower, or a probe of another MAC | the request | pending |
//! | fresh | 5 s pass; a frame names another MAC; a row of the address is deleted | | idle |
//!
//! A reply serves only one probe of each router. So OVN's probes keep a row alive only while the neighbour answers on the wire.
//!
//! Without the agent's lease, requests go out by themselves. The states are the same then, and no request is sent here.
//!
//! The resolver knows no rows, and needs none to serve a request. Its [`Report`] takes the requests and the senders' MACs
//! to the mirror, which corrects rows.

mod frame_order;
mod pending_requests;
mod report_to_mirror;
mod request_floods;
#[cfg(test)]
mod tests;
mod transitions;

pub use report_to_mirror::Report;
pub use transitions::{Counters, PacketOut, Resolver, RowEvent};

/// Within this time, equal requests go out only once and a router gets a reply only once, ms. So a
/// lost frame delays a packet by no more than this.
const RETRY_MS: u64 = 100;

/// A frame, from the Ethernet header on.
type Frame = std::sync::Arc<[u8]>;
