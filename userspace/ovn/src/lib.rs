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

mod base;
pub mod diagnosis;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod healing;
mod mirroring;
mod model;
pub mod neighbours;
mod resolving;
mod steering;

pub use self::{
    base::{lenient, time},
    diagnosis::audit,
    mirroring::{mirror, statics, writer},
    model::{frames, gateway, nodes, representor, rows, topology},
    resolving::scans,
    steering::{plan, redirect, stand_down},
};
pub use self::{
    diagnosis::node_checks, mirroring::shared_lookup, model::constants, resolving::resolver,
};
use neighsteer_common::ids;
use neighsteer_openflow as openflow;
use neighsteer_ovsdb as ovsdb;
