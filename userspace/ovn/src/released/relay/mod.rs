//! Relays external ARP replies, NAs and announcements to the followers that need them.
//!
//! The agent uses the resolver instead of this module, since the resolver also merges duplicate
//! requests.
//!
//! Steering delivers these frames only to the source. The bridge sends packet-ins for the
//! followers' ARP requests and NS, and for the replies. OVN then creates a follower's row from the
//! relayed reply, just as it would without steering.
//!
//! Each bridge's [`Inbox`] relays replies immediately, because a buffered packet is waiting on
//! them. Decisions that depend on the mirror's rows are made shortly afterwards and passed back to
//! the inbox as an [`Offer`].

mod bypass;
mod offers;
mod packet_ins;
mod recipients;
#[cfg(test)]
mod tests;

pub use bypass::SourceCorrections;
pub use offers::{corrections, missed_claims, resolved, serve_requests};
pub use packet_ins::{Claims, Inbox, NeighborRequest, Offer, PacketOut, RequestsByPort};
pub use recipients::{Frame, Relay};
