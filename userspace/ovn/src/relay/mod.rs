//! Relays ARP replies, NAs and announcements from outside to the followers that need them.

mod recipients;

pub use recipients::{Frame, Relay};
