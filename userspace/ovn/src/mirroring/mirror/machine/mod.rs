//! The mirror's state machine: rows and group members in, transactions out.

#[cfg(test)]
mod tests;

mod admit;
mod bindings;
mod by_router;
mod choose_recipients;
mod commit_or_refusal;
mod evaluate;
mod follower_requests;
#[cfg(test)]
mod inspect;
mod mac_claims;
mod next_transaction;
mod refresh_source;
mod row_events;

pub use admit::NextHopMoved;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use self::{mac_claims::Claim, next_transaction::Turns};
use super::{
    admission::Admission,
    awaited_rows::Requests,
    binding_store::Table,
    binding_write::RowWrite,
    counters::Counters,
    mac_flaps::{Moves, Moving},
    members::{Group, Recipients},
    mode::{Mode, ModeStatus},
    pace::Pace,
    queue::{Cause, Lane, Queue, QueueDepth},
    reasons::{Key, Reason},
    repair_holds::Holds,
    server_clock::{ClockState, ServerClock},
};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::writer::{Retry, Wakes, Writer},
};

/// How the mirror behaves. All times in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The most rows in one transaction. ovsdb-server's time for a row grows with the transaction.
    /// With 500 followers, 25,000 rows take a fifth longer by 100 a transaction than by 25 to 50,
    /// and twice as long by 1,000. Smaller ones gain nothing.
    pub rows: usize,
    /// The most transactions under way at the same time.
    pub in_flight: usize,
    /// The least time between two corrections of a row that another client keeps changing.
    pub correction_ms: u64,
    /// The backoff after the server has refused a write.
    pub retry: Retry,
    /// The pauses for a neighbour that keeps moving between MACs.
    pub moving: Retry,
    /// A correct row is refreshed no sooner than this after its timestamp. `None` means half of the
    /// follower's age threshold. It is capped at three quarters of that threshold.
    pub cooldown_ms: Option<u64>,
    /// How long refreshes of the source's row are collected before the followers' rows are
    /// evaluated.
    pub coalesce_ms: u64,
    /// The interval between full comparisons of all rows.
    pub compare_ms: u64,
    /// The time over which the refreshes that are due after a start or a reconnection are spread.
    pub spread_ms: u64,
    /// How many neighbours are mirrored at most, next hops aside. `None`: 4,000, or as many as
    /// followers can have 250,000 rows for, but 100 at least.
    pub neighbours: Option<usize>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            rows: 40,
            in_flight: 2,
            correction_ms: 5_000,
            retry: Retry::new(100, 300_000),
            moving: Retry::new(10_000, 60_000),
            cooldown_ms: None,
            coalesce_ms: 100,
            compare_ms: 60_000,
            spread_ms: 30_000,
            neighbours: None,
        }
    }
}

/// The default cooldown of rows that do not age: the least time between two inserts of a row that
/// keeps being deleted.
const COOLDOWN_WITHOUT_AGING_MS: u64 = 150_000;

/// The default bound on all followers' rows together. An ovn-controller with this many bindings
/// takes more than a gigabyte.
const MAX_ROWS: usize = 250_000;

impl Settings {
    /// The most neighbours that are mirrored, given the number of followers.
    pub(super) fn neighbours(&self, followers: usize) -> usize {
        let max = (MAX_ROWS / followers.max(1)).clamp(100, 4_000);
        self.neighbours.unwrap_or(max)
    }

    /// The cooldown of rows with this age threshold.
    pub(super) fn cooldown(&self, age: Option<u64>) -> u64 {
        let configured = self.cooldown_ms;
        match age {
            Some(age) => configured.unwrap_or(age / 2).min(age / 4 * 3),
            None => configured.unwrap_or(COOLDOWN_WITHOUT_AGING_MS),
        }
    }
}

/// Mirrors the bindings of a group's source to its followers.
///
/// ```text
///                set_group, upsert, remove
///                          │
///             ┌────────────▼───────────┐  synced   ┌────────┐
///   start ──▶ │ gathering a snapshot   │ ────────▶ │ synced │ ─▶ take_batch ─▶ in flight
///             │ (nothing is planned)   │ ◀──────── │        │ ◀─ committed, failed
///             └────────────────────────┘disconnected└────────┘
/// ```
///
/// Every method takes the time, and none waits: call [`take_batch`](Self::take_batch) until it returns
/// `None` after each event, and again at [`next_deadline`](Self::next_deadline). The outcome of a
/// transaction is best reported after the row changes that it made, which is the order in which an OVSDB
/// server sends them; if it overtakes them, the rows are left alone for a moment.
#[derive(Clone, Debug, Default)]
pub struct Mirror {
    settings: Settings,
    group: Group,
    table: Table,
    clock: ServerClock,
    admission: Admission,
    claims: BTreeMap<IpAddr, Claim>,
    moves: Moves,
    next_hop_moves: Vec<NextHopMoved>,
    requests: Requests,
    /// The input for choosing the recipients. If `None`, `GroupMembers::recipients` is used as
    /// given.
    mode: Option<Mode>,
    /// Neighbours that the source has just learnt and that followers wait for.
    resolved: BTreeMap<IpAddr, Mac>,
    pace: Pace,
    queue: Queue,
    /// Rows that failed before and are to be written again.
    suspects: BTreeMap<Key, Cause>,
    holds: Holds,
    wakes: Wakes<IpAddr>,
    /// New timestamps for the source's rows of neighbours that followers still use.
    used: BTreeMap<IpAddr, i64>,
    /// The new and changed source rows that some follower may not have yet: when each was seen, and
    /// whether any row of a follower was written since.
    unserved: BTreeMap<IpAddr, (Millis, bool)>,
    writer: Writer<Key, RowWrite, Reason>,
    /// The causes of evaluations that wait for the outcome of a row's transaction.
    parked: BTreeMap<Key, Cause>,
    synced: bool,
    ever_synced: bool,
    compare_at: Millis,
    last_was_suspect: bool,
    turns: Turns,
    counters: Counters,
}

/// The state of the mirror, for people and metrics.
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
    /// How many neighbours are not mirrored because of that limit.
    pub left_out: usize,
    /// The first ten neighbours whose MAC keeps changing. Their changes may reach the followers
    /// late.
    pub moving: Vec<Moving>,
    /// The number of known rows, including those of other bridges.
    pub rows: usize,
    /// Which followers get rows.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub recipients: Recipients,
    /// Why these recipients were chosen.
    pub mode: Option<ModeStatus>,
    /// The number of routers' requests that have not led to a row yet.
    pub unanswered: usize,
    /// Routers that exceed their request budget, with the number of their requests that were
    /// ignored.
    pub ask_too_much: BTreeMap<Arc<str>, u64>,
    /// The neighbours that wait to be evaluated, by lane.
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

impl Mirror {
    /// A mirror that knows nothing yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// A new mirror for another bridge, with this one's settings, rows and clock estimate, but no
    /// group yet.
    #[must_use]
    pub fn beside(&self) -> Self {
        Self {
            table: self.table.clone(),
            clock: self.clock.clone(),
            ..Self::new(self.settings)
        }
    }

    /// When [`take_batch`](Self::take_batch) is to be called again, if nothing happens before. An
    /// instant that has passed means at once; `None`, that only an event can change anything.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if !self.synced {
            return None;
        }
        let mut ready = self.writer.pause_until;
        if self.queue.len(Lane::Urgent) == 0 && !self.writer.has_halves() {
            ready = ready.max(self.pace.until());
        }
        let ready = (self.waits() && self.has_room()).then_some(ready);
        let timers = [self.wakes.next(), self.writer.next(), ready];
        timers.into_iter().flatten().chain([self.compare_at]).min()
    }

    /// Whether nothing is left to write for now.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.synced && self.writer.under_way().next().is_none() && !self.waits()
    }

    fn waits(&self) -> bool {
        let rows = !self.suspects.is_empty() || !self.used.is_empty();
        rows || !self.queue.is_empty() || self.writer.has_halves()
    }

    fn has_room(&self) -> bool {
        self.writer.under_way().count() < self.settings.in_flight
    }

    /// A summary of the state.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let source = self.group.members.source.as_ref();
        let unserved = self.unserved.values();
        Status {
            synced: self.synced,
            source: source.map(|source| source.port.to_string()),
            followers: self.group.followers.len(),
            bindings: self.table.source_bindings(),
            most_neighbours: self.admission.max,
            left_out: self.left_out().0,
            moving: self.moving(now),
            rows: self.table.len(),
            recipients: self.group.members.recipients,
            mode: self.mode_status(),
            unanswered: self.requests.len(),
            ask_too_much: self.ignored_requests(),
            queued: QueueDepth {
                urgent: self.queue.len(Lane::Urgent),
                backfill: self.queue.len(Lane::Backfill),
                repair: self.queue.len(Lane::Repair),
                refresh: self.queue.len(Lane::Refresh),
                suspect: self.suspects.len(),
            },
            in_flight: self.writer.under_way().count(),
            lag_ms: unserved.map(|(seen, _)| now.at.since(*seen)).max(),
            clock: self.clock.state(now),
            counters: self.counters.clone(),
        }
    }
}
