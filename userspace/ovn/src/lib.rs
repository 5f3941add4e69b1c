//! The agent's logic. It takes database rows, frames, Kubernetes objects and the time, and returns the flows, port
//! flags and rows to write.
//!
//! This crate does no I/O, reads no clock and starts no task. It has one folder for each part of the product, and a
//! folder uses only those below it in this table:
//!
//! | folder | modules |
//! | --- | --- |
//! | `diagnosis` | [`incidents`], [`why`], [`audit`] |
//! | `healing` | the prober, and the healing of stale MACs |
//! | `resolving` | the resolver, [`scans`] |
//! | `mirroring` | [`mirror`], the shared lookup, [`statics`], [`writer`] |
//! | `steering` | [`plan`], [`redirect`], [`stand_down`] |
//! | `model` | [`rows`], [`topology`], [`gateway`], [`nodes`], [`representor`], [`frames`] |
//! | `base` | [`time`], [`lenient`] |
#![forbid(unsafe_code)]

mod base;
#[doc(hidden)]
pub mod diagnosis;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
#[doc(hidden)]
pub mod healing;
mod mirroring;
mod model;
#[cfg(not(without_released))]
mod released;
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
#[doc(hidden)]
pub use self::{
    diagnosis::node_checks, mirroring::shared_lookup, model::constants, resolving::resolver,
};
use neighsteer_common::ids;
use neighsteer_openflow as openflow;
use neighsteer_ovsdb as ovsdb;
#[cfg(not(without_released))]
pub use released::root::*;
