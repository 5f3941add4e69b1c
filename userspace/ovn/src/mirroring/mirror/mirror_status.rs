//! The mirror's state, as `status` and the metrics show it.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    counters::Counters, mac_flaps::Moving, members::Recipients, mode::ModeStatus,
    queue::QueueDepth, server_clock::ClockState,
};

/// One mirror's mode, row counts, queue depths and counters, for `neighsteer status` and the metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the mirror has a complete, current copy of the server's rows.
    pub synced: bool,
    /// The source's port.
    pub source: Option<String>,
    /// The number of followers.
    pub followers: usize,
    /// The number of the source's bindings.
    pub bindings: usize,
    /// How many neighbours are mirrored at most, next hops aside.
    pub most_neighbours: usize,
    /// How many neighbours are not copied because of `most_neighbours`; 0 in mode `asked`.
    pub left_out: usize,
    /// The first ten neighbours whose MAC keeps changing. Their changes may reach the followers
    /// late.
    pub moving: Vec<Moving>,
    /// The number of `MAC_Binding` rows of this bridge's routers.
    pub rows: usize,
    /// Which followers get rows.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub recipients: Recipients,
    /// Why these recipients were chosen.
    pub mode: Option<ModeStatus>,
    /// The number of followers' requests that have not led to a row. Expired ones count until the next full comparison.
    pub unanswered: usize,
    /// By external port, the number of a router's ARP requests and NS that the mirror did not track, because the router
    /// requested too many new addresses.
    pub ask_too_much: BTreeMap<Arc<str>, u64>,
    /// The number of neighbours whose rows wait to be evaluated, by urgency.
    pub queued: QueueDepth,
    /// Transactions under way.
    pub in_flight: usize,
    /// How long the oldest new or changed source row has waited for the followers' rows, ms.
    pub lag_ms: Option<u64>,
    /// How the node's clock compares with the database's timestamps.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub clock: ClockState,
    /// The counters since the mirror's start.
    pub counters: Counters,
}
