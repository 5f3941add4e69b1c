//! Finds out what is wrong on a node. This crate only reads: `neighsteer-ovn` decides what the
//! agent writes, and does not depend on it.
//!
//! Like that crate, it performs no I/O, reads no clock and spawns no tasks.
//!
//! | directory | purpose |
//! | --- | --- |
//! | `evidence` | what the agent has observed of a bridge's neighbours |
//! | `incidents` | faults of neighbours, with a file for each cause |
//! | `node_checks` | faults of the node's daemons, ports and flows |
//! | `why` | one network's path to one address |
//! | `audit` | a bridge's flows, flags and rows against the plan |
#![forbid(unsafe_code)]

pub mod audit;
pub mod evidence;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod incidents;
pub mod node_checks;
pub mod why;
