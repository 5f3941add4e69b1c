//! The mirror's state machine. It consumes row updates and group membership changes, and produces
//! OVSDB transactions.
//!
//! It stores no pending writes. It remembers which neighbours to evaluate, and decides what each
//! follower's row needs when it builds a transaction. Each place where a row can wait is a field of
//! [`Mirror`], and is bounded by the number of neighbours, rows or routers.

#[cfg(test)]
mod tests;

mod admit;
mod burst_copies;
mod by_router;
mod choose_recipients;
mod commit_or_refusal;
mod decisions;
mod evaluate;
mod follower_requests;
#[cfg(test)]
mod inspect;
mod mirror_set;
mod next_transaction;
mod refresh_source;
mod row_events;
mod undecided;
mod used_copies;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

pub use mirror_set::MirrorSet;
use neighsteer_common::ids::Mac;

use self::burst_copies::BurstCopy;
use super::{
    admission::Admission,
    awaited_rows::Requests,
    binding_store::Table,
    binding_write::RowWrite,
    counters::Counters,
    flaps::{FlapTracker, NextHopMoved},
    mirror_settings::Settings,
    mirror_status::{ClockState, Status},
    mode::Mode,
    queue::{Cause, Lane, LaneScheduler, Queue, QueueDepth},
    reasons::Reason,
    regrouping::Group,
    repair_delays::RepairDelays,
    row_key::Key,
};
use crate::{
    base::{
        time::{Millis, Now},
        timers::TimerQueue,
    },
    mirroring::writer::Writer,
    neighbours::{Decision, Event},
};

/// Progress in copying a new or changed source row to the followers.
#[derive(Clone, Copy, Debug)]
struct PendingCopies {
    seen_at: Millis,
    is_any_written: bool,
}

/// Mirrors the bindings of a group's source to its followers.
///
/// ```text
///                set_group, upsert, remove
///                          │
///             ┌────────────▼───────────┐ on_synced ┌────────┐
///   start ──▶ │ gathering a snapshot   │ ────────▶ │ synced │ ─▶ take_batch ─▶ in flight
///             │ (nothing is planned)   │ ◀──────── │        │ ◀─ on_commit, on_failure
///             └────────────────────────┘           └────────┘
///                                      on_disconnect
/// ```
///
/// The mirror never blocks or reads the clock. After each event, and again at
/// [`next_deadline`](Self::next_deadline), call [`take_batch`](Self::take_batch) until it returns
/// `None`.
///
/// Ideally, report a transaction's outcome after the row changes it caused, which is the order an
/// OVSDB server sends them in. If the outcome arrives first, writes to those rows are briefly
/// paused.
#[derive(Clone, Debug, Default)]
pub struct Mirror {
    settings: Settings,
    group: Group,
    table: Table,
    clock: ClockState,
    admission: Admission,
    /// Rows that followers need because they keep using the shared lookup. `None` if the lookup is
    /// disabled.
    rows_needed_by_lookup: Option<BTreeSet<Key>>,
    /// External ports of followers that have reached their row limit.
    followers_at_row_limit: BTreeSet<Arc<str>>,
    /// The neighbour table's decisions, each with the time at which it was made.
    decisions: BTreeMap<IpAddr, (Decision, Millis)>,
    /// Addresses whose rows disagreed when steering started or resumed, and are left alone.
    undecided: BTreeSet<IpAddr>,
    /// Addresses whose MAC has given a follower no answer, and that followers resolve themselves.
    unshared: BTreeSet<IpAddr>,
    /// Addresses with a running probe for which the source had no row when the probe began.
    new_to_source: BTreeSet<IpAddr>,
    /// Whether steering is suspended.
    is_suspended: bool,
    /// Changes of the source's rows buffered for `take_source_events`.
    source_events: Vec<(IpAddr, Event)>,
    flaps: FlapTracker,
    /// MAC changes buffered for `take_next_hop_moves`.
    next_hop_moves: Vec<NextHopMoved>,
    requests: Requests,
    /// Requested rows that OVN will not create, because the resolver has withheld the reply.
    burst_copies: BTreeMap<Key, BurstCopy>,
    /// Determines which followers receive rows, and when. If `None`, `GroupMembers::recipients`
    /// decides that instead.
    mode: Option<Mode>,
    /// Neighbours that the source has just learnt and that followers are waiting for.
    resolved: BTreeMap<IpAddr, Mac>,
    /// Neighbours buffered for `take_newly_copied`.
    newly_copied: Vec<IpAddr>,
    queue: Queue,
    /// Rows that the server rejected, awaiting a retry in a separate transaction.
    rejected_rows: BTreeMap<Key, Cause>,
    repair_delays: RepairDelays,
    /// Timers for re-evaluating neighbours whose writes were delayed.
    recheck_timers: TimerQueue<IpAddr>,
    /// Pending timestamp updates for source rows whose neighbour is still used by a follower.
    source_refreshes: BTreeMap<IpAddr, i64>,
    /// New or changed source rows that may not have reached every follower yet.
    pending_copies: BTreeMap<IpAddr, PendingCopies>,
    writer: Writer<Key, RowWrite, Reason>,
    /// Whether `table` is a complete, current copy of the server's rows.
    synced: bool,
    /// Whether the first snapshot has arrived. Stays set after a disconnect.
    ever_synced: bool,
    /// When the next full comparison of the followers with the source is due.
    compare_at: Millis,
    /// When `purge_while_blocked` next drops expired state.
    purge_at: Millis,
    /// Whether the last non-urgent transaction was taken from `rejected_rows`.
    last_transaction_was_retry: bool,
    scheduler: LaneScheduler,
    counters: Counters,
}

impl Mirror {
    /// Creates an empty mirror.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Returns when to call [`take_batch`](Self::take_batch) next if no event arrives first. A time
    /// in the past means immediately. `None` means there is nothing to do until the next event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if !self.synced {
            return None;
        }
        let next_batch_at = if self.has_queued_work() && self.can_start_batch() {
            Some(self.writer.pause_until)
        } else {
            None
        };
        let timers = [
            self.recheck_timers.next_deadline(),
            self.writer.next_deadline(),
            self.burst_copies.values().map(|copy| copy.deadline).min(),
            next_batch_at,
        ];
        timers.into_iter().flatten().chain([self.compare_at]).min()
    }

    /// Returns whether the mirror is synced and has nothing queued or in flight. Delayed writes are
    /// ignored.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.synced && !self.has_batch_in_flight() && !self.has_queued_work()
    }

    fn has_batch_in_flight(&self) -> bool {
        let first_batch = self.writer.in_flight().next();
        first_batch.is_some()
    }

    fn has_queued_work(&self) -> bool {
        !self.rejected_rows.is_empty()
            || !self.source_refreshes.is_empty()
            || !self.queue.is_empty()
            || self.writer.is_bisecting()
    }

    fn can_start_batch(&self) -> bool {
        let max_in_flight = self.settings.in_flight;
        self.writer.in_flight().count() < max_in_flight
    }

    /// The mirror's mode, row counts, queue depths and counters, for `neighsteer status` and the
    /// metrics.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let source = self.group.members.source.as_ref();
        // A delayed copy may become unnecessary before its timer fires. An idle mirror therefore
        // only counts the neighbours whose copies are still held back.
        let is_idle = self.is_idle();
        let pending_copies = self
            .pending_copies
            .iter()
            .filter(|(ip, _)| !is_idle || self.has_delayed_copies(**ip, now));
        let (excluded_neighbours, _limit) = self.excluded_count_and_limit();

        Status {
            synced: self.synced,
            source: source.map(|source| source.port.to_string()),
            followers: self.group.followers.len(),
            bindings: self.table.source_binding_count(),
            // The neighbour limit, and how many neighbours it excludes.
            neighbour_limit: self.admission.max,
            left_out: excluded_neighbours,
            flapping_neighbours: self.flapping_neighbours(now),
            rows: self.table.row_count(),
            recipients: self.group.members.recipients,
            mode: self.mode_status(),
            // Follower requests that have not produced a row yet.
            unanswered: self.requests.len(),
            ask_too_much: self.ignored_requests(),
            queued: QueueDepth {
                urgent: self.queue.len(Lane::Urgent),
                backfill: self.queue.len(Lane::Backfill),
                repair: self.queue.len(Lane::Repair),
                refresh: self.queue.len(Lane::Refresh),
                // Rejected rows that await a retry.
                suspect: self.rejected_rows.len(),
            },
            in_flight: self.writer.in_flight().count(),
            lag_ms: pending_copies
                .map(|(_, pending)| now.at.since(pending.seen_at))
                .max(),
            clock: self.clock,
            counters: self.counters.clone(),
        }
    }
}
