//! Schema for `manifest.json`, which describes where and when a support bundle was recorded and
//! what it contains.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

/// Bundle metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// The bundle format version.
    pub format: u64,
    /// The name of the node that was recorded.
    pub node: String,
    /// When recording started, in ms since the epoch.
    pub at_ms: i64,
    /// Software versions on the node, keyed by program name.
    pub versions: BTreeMap<String, String>,
    /// Maps each file in the bundle to the time it was captured on the node, in ms since the epoch.
    pub parts: BTreeMap<String, i64>,
    /// Maps each file that could not be captured to the reason.
    pub missing: BTreeMap<String, String>,
    /// The router ports whose `MAC_Binding` rows did not fit into the bundle.
    pub bindings_left_out: BTreeSet<Arc<str>>,
    /// The router ports whose `Static_MAC_Binding` rows did not fit into the bundle.
    pub static_bindings_left_out: BTreeSet<Arc<str>>,
    /// Why some `ofproto/trace` results were omitted. `None` if the traces are complete, or if the
    /// whole file is listed in `missing`.
    pub traces_left_out: Option<String>,
}

/// The subset of [`Manifest`] needed to list bundles. It is parsed separately because a newer
/// format may change the types of the other fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Recording {
    pub node: String,
    pub at_ms: i64,
}
