//! The mirror's state, as `status` and the metrics show it.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    counters::Counters, members::Recipients, mode::ModeStatus, neighbour_macs::Moving,
    queue::QueueDepth,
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
    /// How many neighbours are copied to a follower at most, next hops aside.
    pub most_neighbours: usize,
    /// How many neighbours are not copied because of `most_neighbours`; 0 unless the mode is `all`.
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
    /// How the node's clock compares with the source's latest new timestamp.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub clock: ClockState,
    /// The counters since the mirror's start.
    pub counters: Counters,
}

/// How this node's wall clock relates to the timestamps that others write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "ms")]
pub enum ClockState {
    /// The clocks cannot be compared: no row was seen just after it was written.
    #[default]
    Unknown,
    /// This node's clock and the server's differ by at most 5 s.
    Agrees,
    /// This node's clock is ahead of the server's, by this many ms.
    Ahead(i64),
    /// This node's clock is behind the server's, by this many ms.
    Behind(i64),
}

impl ClockState {
    /// The state if a timestamp that was written just now is this many ms old.
    pub(super) const fn of_age(ms: i64) -> Self {
        match ms {
            ..-5_000 => Self::Behind(ms.saturating_neg()),
            5_001.. => Self::Ahead(ms),
            _ => Self::Agrees,
        }
    }
}
