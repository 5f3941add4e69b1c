//! The agent's core logic. Given database rows, frames, Kubernetes objects and the current time, it
//! computes the flows, port flags and rows to write.
//!
//! This crate is sans-I/O: it never performs I/O, reads the clock or spawns tasks. It is organised
//! into layers, one per directory, and each may only depend on the layers listed below it:
//!
//! | directory | purpose |
//! | --- | --- |
//! | `healing` | the prober, repairs, EgressIPs |
//! | `resolving` | the resolver, scan limits |
//! | `mirroring` | the mirror, the shared lookup, static bindings |
//! | `neighbours` | the neighbour table |
//! | `steering` | flows, port flags, redirects |
//! | `model` | rows, bridges, routers, routes, nodes |
//! | `base` | time, lenient JSON |
#![forbid(unsafe_code)]

pub mod base;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod healing;
pub mod mirroring;
pub mod model;
pub mod neighbours;
pub mod resolving;
pub mod steering;
