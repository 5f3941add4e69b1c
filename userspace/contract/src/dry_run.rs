//! `neighsteer agent --dry-run`. Fields that are `skip_deserializing` can be long, and no program of ours reads them.

use serde::{Deserialize, Serialize};

use crate::{Count, First, List, Text, status::MirrorMode};

/// What an agent would write.
#[derive(Debug, Serialize, Deserialize)]
pub struct DryRun<Bridge = BridgeChanges, Rows = Count, Nodes = NodeChanges, Skipped = Count> {
    pub paused: bool,
    /// The interfaces that would get the eBPF program.
    #[serde(skip_deserializing)]
    pub attach: Vec<String>,
    pub bridges: List<Bridge>,
    /// The `MAC_Binding` rows that would be inserted, corrected or refreshed.
    pub bindings: Rows,
    /// What would be done about node IPs; `None` if nothing is known of nodes.
    pub nodes: Option<Nodes>,
    /// The bridges, routers and ports that the agent would ignore, such as a router of another chassis.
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

/// What an agent would change on one bridge.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default, Flows: Deserialize<'de>"))]
pub struct BridgeChanges<T = Text, Flows = Count> {
    pub bridge: T,
    /// Whether another program steers the bridge, so that the agent would not.
    pub standing_down: bool,
    /// Whether the agent would wait for ovnkube-node to install its flows.
    #[serde(default)]
    pub waits_for_manager: bool,
    pub delete_flows: Flows,
    pub add_flows: Flows,
    /// Other programs' flows with the table, priority and match of one of ours.
    #[serde(skip_deserializing)]
    pub foreign_flows: Vec<String>,
    #[serde(skip_deserializing)]
    pub add_meters: Vec<u32>,
    #[serde(skip_deserializing)]
    pub delete_meters: Vec<u32>,
    /// A sentence for each change of a port's no-flood flag.
    #[serde(skip_deserializing)]
    pub no_flood: Vec<String>,
    /// A sentence for each change of a static FDB entry.
    #[serde(skip_deserializing)]
    pub static_fdb: Vec<String>,
    /// How many neighbours exceed `--mirror-neighbours`, and would not be mirrored.
    pub neighbours_left_out: usize,
    /// The mirror's mode (`all` or `asked`) and the reason for it; `None` if nothing would be mirrored.
    pub mirror: Option<MirrorMode<T>>,
}

/// What an agent would write for node IPs. The command prints its strategy beside these fields.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeChanges<T = Text, Rows = Count> {
    /// What is wrong with Node objects, or with static bindings that others have written.
    pub warnings: First<T>,
    /// The `Static_MAC_Binding` rows that would be written or deleted.
    pub static_rows: Rows,
}
