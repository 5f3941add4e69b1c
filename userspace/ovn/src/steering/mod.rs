//! Steering: the flows that bring ARP and NDP to one gateway router of each bridge, the source.

pub mod plan;
pub mod redirect;
pub mod stand_down;
