//! `manifest.json` of a bundle.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

/// What a bundle says about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// The version of the bundle's format.
    pub format: u64,
    /// The name of the node that was recorded.
    pub node: String,
    /// When the recording began, ms since the epoch.
    pub at_ms: i64,
    /// The versions of the node's programs, by program.
    pub versions: BTreeMap<String, String>,
    /// The bundle's files by path, each with the time when its content was read on the node, in ms since the epoch.
    pub parts: BTreeMap<String, i64>,
    /// The files that could not be recorded, by path, each with the reason.
    pub missing: BTreeMap<String, String>,
    /// The router ports whose `MAC_Binding` rows did not fit into the bundle.
    pub bindings_left_out: BTreeSet<Arc<str>>,
    /// The router ports whose `Static_MAC_Binding` rows did not fit into the bundle.
    pub static_bindings_left_out: BTreeSet<Arc<str>>,
    /// Why the bundle lacks some `ofproto/trace` results; `None` if it has all, or if `missing` lists their file.
    pub traces_left_out: Option<String>,
}

/// The fields of a [`Manifest`] by which bundles are listed. They are read alone, because a newer format may give the
/// other fields other types.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Recording {
    pub node: String,
    pub at_ms: i64,
}
