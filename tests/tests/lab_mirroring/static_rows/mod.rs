//! Tests the static bindings that the agent writes for node IPs, and that pods reach those nodes.

mod cleanup;
mod doctor;
mod fabric;
mod failover;
mod greedy;
mod handover;
mod ownership;
mod reach;
mod servers;
mod support;
mod uplink;
mod wedge;
