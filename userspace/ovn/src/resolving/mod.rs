//! Resolving: the followers' ARP requests and NS, and limits for followers that scan.

#[doc(hidden)]
pub mod resolver;
pub mod scans;
