//! JSON output of `neighsteer bindings`. Only the subset that the plugin needs, and that every
//! release prints, is modelled here.
//!
//! The "source" is the gateway router that learns neighbours for a bridge, and the "followers" are
//! the other gateway routers, to which its MAC bindings are mirrored.

use serde::{Deserialize, Serialize};

use crate::{lists::Count, text::Text};

/// Result of comparing the followers' `MAC_Binding` rows against the source on one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Bindings {
    pub bridge: Text,
    /// The source's bindings.
    pub bindings: Count,
    pub followers: Count,
    /// Row counts summed over all followers.
    pub total: Rows,
}

/// Follower row counts, broken down by state.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rows {
    /// Up-to-date rows with the source's MAC.
    pub right: u64,
    /// Rows that are absent but covered by the shared lookup, which falls back to the source's
    /// binding. Always 0 for 0.3.0 and earlier.
    #[serde(default)]
    pub shared: u64,
    /// Rows that should exist but don't.
    pub missing: u64,
    /// Rows with the source's MAC that are due for a refresh.
    pub stale: u64,
    /// Rows whose MAC is invalid or does not match the source.
    pub wrong: u64,
    /// Absent rows that are not written, because the source's row is about to expire.
    pub expiring: u64,
    /// Rows left behind by a deleted router with the same port name.
    pub other_datapath: u64,
}
