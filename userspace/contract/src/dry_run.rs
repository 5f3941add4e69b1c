//! JSON output of `neighsteer agent --dry-run`.
//!
//! Some fields are marked `skip_deserializing` because they can be large and none of our tools read
//! them.
//!
//! The type parameters let the agent write full lists, while the plugin reads only their lengths.

use serde::{Deserialize, Serialize};

use crate::{
    lists::{Count, List, TruncatedList},
    status::MirrorMode,
    text::Text,
};

/// The changes an agent would make.
#[derive(Debug, Serialize, Deserialize)]
pub struct DryRun<Bridge = BridgeChanges, Rows = Count, Nodes = NodeChanges, Skipped = Count> {
    pub paused: bool,
    /// Interfaces the eBPF program would be attached to.
    #[serde(skip_deserializing)]
    pub attach: Vec<String>,
    pub bridges: List<Bridge>,
    /// The `MAC_Binding` rows that would be inserted, corrected or refreshed.
    pub bindings: Rows,
    /// Planned changes for node IPs, or `None` if no node information is available.
    pub nodes: Option<Nodes>,
    /// Bridges, routers and ports the agent would ignore, such as a router on another chassis.
    pub left_out: Skipped,
}

impl<Bridge, Rows: Default, Nodes, Skipped: Default> Default
    for DryRun<Bridge, Rows, Nodes, Skipped>
{
    fn default() -> Self {
        Self {
            paused: false,
            attach: Vec::new(),
            bridges: List::default(),
            bindings: Rows::default(),
            nodes: None,
            left_out: Skipped::default(),
        }
    }
}

/// The changes an agent would make to one bridge.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default, Flows: Deserialize<'de>"))]
pub struct BridgeChanges<T = Text, Flows = Count> {
    pub bridge: T,
    /// Whether the agent would stand down because another program already steers the bridge.
    pub standing_down: bool,
    /// Whether the agent would wait for ovnkube-node to install its flows.
    #[serde(default)]
    pub waits_for_manager: bool,
    pub delete_flows: Flows,
    pub add_flows: Flows,
    /// Flows installed by other programs that collide with ours (same table, priority and match).
    #[serde(skip_deserializing)]
    pub foreign_flows: Vec<String>,
    #[serde(skip_deserializing)]
    pub add_meters: Vec<u32>,
    #[serde(skip_deserializing)]
    pub delete_meters: Vec<u32>,
    /// Planned changes to port no-flood flags, in human-readable form.
    #[serde(skip_deserializing)]
    pub no_flood: Vec<String>,
    /// Planned changes to static FDB entries, in human-readable form.
    #[serde(skip_deserializing)]
    pub static_fdb: Vec<String>,
    /// Number of neighbours that would not be mirrored because of the `--mirror-neighbours` limit.
    pub neighbours_left_out: usize,
    /// Which gateway routers would get copies of MAC bindings, and why. `None` if nothing would be
    /// mirrored.
    pub mirror: Option<MirrorMode<T>>,
}

/// The changes an agent would make for node IPs. The command also prints the strategy alongside
/// these fields.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeChanges<T = Text, Rows = Count> {
    /// Problems with Node objects or with static bindings written by other programs.
    pub warnings: TruncatedList<T>,
    /// The `Static_MAC_Binding` rows that would be written or deleted.
    pub static_rows: Rows,
}
