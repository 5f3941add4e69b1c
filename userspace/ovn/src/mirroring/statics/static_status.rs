//! The state of static bindings, as `status` and the metrics show it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Treatment, static_settings::Mode, write_counters::Counters};

/// The mode, the numbers of ports and static bindings, and the counters, for `neighsteer status` and the metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the agent has a complete, current copy of the server's rows.
    pub synced: bool,
    /// Whether the nodes are known.
    pub nodes_known: bool,
    /// Whether the agent writes all needed static bindings, only maintains the existing ones, or deletes its rows.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub mode: Mode,
    /// The number of router ports whose static bindings the agent manages, by `Treatment`, such as follower or paused.
    #[serde(deserialize_with = "crate::base::lenient::known_keys")]
    pub targets: BTreeMap<Treatment, usize>,
    /// The number of monitored rows of any owner, without the `unreadable` ones.
    pub rows: usize,
    /// The number of existing rows at target ports that neighsteer wrote.
    pub ours: usize,
    /// Rows of our ports whose address cannot be read: they are left alone.
    pub unreadable: usize,
    /// Rows of other programs that give a follower another MAC for a node: they stay.
    pub in_the_way: usize,
    /// Whether any changes are still being collected, or are queued for a transaction.
    pub waiting: bool,
    /// Transactions under way.
    pub in_flight: usize,
    /// Rows in backoff, because the server refused them or another client keeps changing them.
    pub held: usize,
    /// Ports that get no new rows for a while, because they were gone when the last inserts were
    /// sent.
    pub barred_ports: usize,
    /// The counters since the agent's start.
    pub counters: Counters,
}
