//! JSON output of `neighsteer bindings`. Only the subset that the plugin needs, and that every
//! release prints, is modelled here.

use serde::{Deserialize, Serialize};

use crate::{Count, Text};

/// Result of comparing the followers' `MAC_Binding` rows against the source on one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Bindings {
    pub bridge: Text,
    /// The source's bindings.
    pub bindings: Count,
    pub followers: Count,
    pub total: Rows,
}

/// Follower row counts, broken down by state.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rows {
    pub right: u64,
    /// Rows that are absent but covered by the shared lookup. Always 0 for 0.3.0 and earlier.
    #[serde(default)]
    pub shared: u64,
    pub missing: u64,
    pub stale: u64,
    pub wrong: u64,
    pub expiring: u64,
    pub other_datapath: u64,
}
