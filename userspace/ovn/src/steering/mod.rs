//! Plans the flows that steer ARP and NDP to a single gateway router on each bridge, known as the
//! source.

pub mod plan;
pub mod redirect;
pub mod stand_down;
