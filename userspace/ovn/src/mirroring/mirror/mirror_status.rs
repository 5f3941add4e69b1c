//! A serialisable snapshot of the mirror's state, used by `status` and the metrics.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    counters::Counters, flaps::FlappingNeighbour, members::Recipients, mode::ModeStatus,
    queue::QueueDepth,
};

/// One mirror's mode, row counts, queue depths and counters, for `neighsteer status` and the
/// metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the mirror has a complete, current copy of the server's rows.
    pub synced: bool,
    /// The source's port.
    pub source: Option<String>,
    /// The number of followers.
    pub followers: usize,
    /// The number of bindings on the source.
    pub bindings: usize,
    /// Maximum number of neighbours copied to a follower, excluding next hops.
    #[serde(rename = "most_neighbours")]
    pub neighbour_limit: usize,
    /// How many neighbours are not copied because of `most_neighbours`; 0 unless the mode is `all`.
    pub left_out: usize,
    /// The first ten neighbours whose MAC keeps changing. Their changes may reach the followers
    /// late.
    #[serde(rename = "moving")]
    pub flapping_neighbours: Vec<FlappingNeighbour>,
    /// The number of `MAC_Binding` rows across this bridge's routers.
    pub rows: usize,
    /// Which followers get rows.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub recipients: Recipients,
    /// Why these recipients were chosen.
    pub mode: Option<ModeStatus>,
    /// Follower requests that have not produced a row. Expired requests are included until the next
    /// full comparison.
    pub unanswered: usize,
    /// ARP requests and NS that went untracked because a router requested too many new addresses,
    /// keyed by external port.
    pub ask_too_much: BTreeMap<Arc<str>, u64>,
    /// The number of neighbours awaiting evaluation at each priority.
    pub queued: QueueDepth,
    /// The number of transactions in flight.
    pub in_flight: usize,
    /// Age of the oldest source change that has not reached all followers.
    pub lag_ms: Option<u64>,
    /// How the node's clock compares with the timestamp of the source's last written row.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub clock: ClockState,
    /// Cumulative counters since the mirror started.
    pub counters: Counters,
}

/// How this node's wall clock relates to the timestamps that others write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "ms")]
pub enum ClockState {
    /// No freshly written row has been seen, so the clocks cannot be compared.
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
    /// Derives the state from the apparent age of a freshly written timestamp.
    pub(super) const fn from_age(ms: i64) -> Self {
        match ms {
            ..-5_000 => Self::Behind(ms.saturating_neg()),
            5_001.. => Self::Ahead(ms),
            _ => Self::Agrees,
        }
    }
}
