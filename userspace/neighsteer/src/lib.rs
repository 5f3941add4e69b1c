//! A node agent for OVN-Kubernetes. It steers ARP and NDP to one gateway router, and mirrors that
//! router's MAC bindings to the others.
//!
//! [`agent`] contains the daemon's I/O tasks, and [`cli`] implements the commands. The I/O-free
//! logic lives in the crates `neighsteer-ovn` and `neighsteer-diagnosis`. See
//! docs/contributing/architecture.md for an overview.
#![forbid(unsafe_code)]

pub mod agent;
pub mod cli;
mod one_line;
