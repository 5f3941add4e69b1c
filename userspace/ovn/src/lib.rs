//! The agent's core logic. Given database rows, frames, Kubernetes objects and the current time, it
//! computes the flows, port flags and rows to write.
//!
//! This crate is sans-I/O: it never performs I/O, reads the clock or spawns tasks. It is organised
//! into layers, one per directory, and each may only depend on the layers listed below it:
//!
//! | directory | modules |
//! | --- | --- |
//! | `diagnosis` | [`incidents`], [`why`], [`audit`] |
//! | `healing` | the prober, repairs, EgressIPs |
//! | `resolving` | the resolver, [`scans`] |
//! | `mirroring` | [`mirror`], the shared lookup, [`statics`], [`writer`] |
//! | `neighbours` | the neighbour table |
//! | `steering` | [`plan`], [`redirect`], [`stand_down`] |
//! | `model` | [`rows`], [`topology`], [`gateway`], [`nodes`], [`representor`], [`frames`] |
//! | `base` | [`time`], [`lenient`] |
#![forbid(unsafe_code)]

pub mod base;
pub mod diagnosis;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod healing;
pub mod mirroring;
pub mod model;
pub mod neighbours;
pub mod resolving;
pub mod steering;
