//! A node agent for OVN-Kubernetes. It steers ARP and NDP to one gateway router, and mirrors that
//! router's MAC bindings to the others.
//!
//! [`agent`] contains the daemon's I/O tasks, and [`cli`] implements the commands. The I/O-free
//! logic lives in the `neighsteer-ovn` crate. See docs/contributing/architecture.md for an
//! overview.
#![forbid(unsafe_code)]

pub mod agent;
pub mod cli;
mod one_line;

pub use neighsteer_common::{ids, plain_file};
use neighsteer_contract::words;
pub use neighsteer_datapath as datapath;
pub use neighsteer_openflow as openflow;
use neighsteer_ovn::diagnosis;
pub use neighsteer_ovn::{
    audit, frames, gateway, mirror, nodes, plan, redirect, representor, rows, scans, stand_down,
    statics, time, topology, writer,
};
pub use neighsteer_ovsdb as ovsdb;
pub use neighsteer_sources as sources;

#[cfg(test)]
use neighsteer_ovn::fixtures;
