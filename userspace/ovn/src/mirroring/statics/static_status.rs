//! A serialisable snapshot of the static binding state, used by `status` and the metrics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Treatment, static_settings::Mode, write_counters::Counters};

/// The current mode, port and row counts, and counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the agent has a complete, current copy of the server's rows.
    pub synced: bool,
    /// Whether the nodes are known.
    pub nodes_known: bool,
    /// Whether the agent writes all needed static bindings, only maintains the existing ones, or
    /// deletes its rows.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub mode: Mode,
    /// The number of managed router ports for each `Treatment`, such as follower or paused.
    #[serde(deserialize_with = "crate::base::lenient::known_keys")]
    pub targets: BTreeMap<Treatment, usize>,
    /// All monitored rows regardless of owner, excluding `unreadable` ones.
    pub rows: usize,
    /// Rows on target ports that neighsteer wrote.
    pub ours: usize,
    /// Rows on our ports with an unparseable address. These are never modified.
    pub unreadable: usize,
    /// Foreign rows that map a node to the wrong MAC on a follower. These are never modified.
    #[serde(rename = "in_the_way")]
    pub conflicting_rows: usize,
    /// Whether any changes are still being collected, or are queued for a transaction.
    pub waiting: bool,
    /// The number of transactions in flight.
    pub in_flight: usize,
    /// Rows in backoff, because the server refused them or another client keeps changing them.
    #[serde(rename = "held")]
    pub rows_in_backoff: usize,
    /// Ports where inserts are suspended because the port was missing during the last attempt.
    #[serde(rename = "barred_ports")]
    pub ports_in_backoff: usize,
    /// Cumulative counters since the agent started.
    pub counters: Counters,
}
