//! Handles the ARP requests and NS sent by followers, and rate-limits followers that scan the
//! network.

pub mod resolver;
pub mod scans;
