//! `neighsteer bindings`: the part that the plugin reads, which every release prints.

use serde::{Deserialize, Serialize};

use crate::{Count, Text};

/// The `MAC_Binding` rows of one bridge's followers, compared with those of its source.
#[derive(Debug, Serialize, Deserialize)]
pub struct Bindings {
    pub bridge: Text,
    /// The source's bindings.
    pub bindings: Count,
    pub followers: Count,
    pub total: Rows,
}

/// How many of the followers' rows are in each state.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rows {
    pub right: u64,
    /// Absent rows that the shared lookup serves; 0 from an agent up to 0.3.0.
    #[serde(default)]
    pub shared: u64,
    pub missing: u64,
    pub stale: u64,
    pub wrong: u64,
    pub expiring: u64,
    pub other_datapath: u64,
}
