//! Node IPs on a real node: what the agent writes for them, and what pods then reach.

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
