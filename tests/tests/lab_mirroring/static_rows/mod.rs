//! Tests the static bindings that the agent writes for node IPs, and that pods reach those nodes.

mod cleanup;
mod deleted_networks;
mod doctor;
mod fabric;
mod failover;
mod handover;
mod hijacking;
mod ownership;
mod reach;
mod servers;
mod support;
mod uplink;
