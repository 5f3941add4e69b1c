//! The ARP/NDP classifier and map types shared by the eBPF programs and the agent.
//!
//! The classifier is `no_std` and does not allocate, so the same code runs in the kernel and in
//! native tests.
//!
//! `ethernet` parses VLAN tags and LLC/SNAP, `arp` or `ipv6` determines the message kind, and
//! `classify` predicts how the flow table will handle the frame. `check` defines what makes a frame
//! invalid or suspicious.
#![cfg_attr(not(feature = "std"), no_std)]

pub mod abi;
mod announcement;
mod arp;
#[cfg(feature = "std")]
pub mod backoff;
pub mod check;
pub mod classify;
pub mod data;
mod ethernet;
pub mod frame;
#[cfg(feature = "std")]
pub mod ids;
mod ipv6;
pub mod neighbour;
pub mod node_addresses;
pub mod peers;
#[cfg(feature = "std")]
pub mod plain_file;
pub mod policy;
pub mod reachability;
pub mod verdict;
pub mod wire;

#[cfg(test)]
mod tests;
