//! The mirror's state machine: rows and group members in, transactions out.

#[cfg(test)]
mod tests;

mod admit;
mod by_router;
mod choose_recipients;
mod commit_or_refusal;
mod evaluate;
mod follower_requests;
#[cfg(test)]
mod inspect;
mod mac_claims;
mod mirror_set;
mod next_transaction;
mod refresh_source;
mod row_events;
mod used_copies;

pub use mirror_set::MirrorSet;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    admission::Admission,
    awaited_rows::Requests,
    binding_store::Table,
    binding_write::RowWrite,
    counters::Counters,
    mirror_settings::Settings,
    mirror_status::{ClockState, Status},
    mode::Mode,
    neighbour_macs::{NeighbourMacs, NextHopMoved},
    queue::{Cause, Lane, Queue, QueueDepth, Turns},
    reasons::Reason,
    regrouping::Group,
    repair_holds::Holds,
    row_key::Key,
};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::writer::{Wakes, Writer},
};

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
/// No method reads the clock or blocks: call [`take_batch`](Self::take_batch) until it returns
/// `None` after each event, and again at [`next_deadline`](Self::next_deadline). The outcome of a
/// transaction is best reported after the row changes that it made, which is the order in which an OVSDB
/// server sends them; if it overtakes them, the rows are left alone for a moment.
#[derive(Clone, Debug, Default)]
pub struct Mirror {
    settings: Settings,
    group: Group,
    table: Table,
    clock: ClockState,
    admission: Admission,
    /// The rows that followers need because they keep using the shared lookup; `None` without it.
    used_pairs: Option<BTreeSet<Key>>,
    full_followers: BTreeSet<Arc<str>>,
    macs: NeighbourMacs,
    next_hop_moves: Vec<NextHopMoved>,
    requests: Requests,
    /// The input for choosing the recipients. If `None`, `GroupMembers::recipients` is used as
    /// given.
    mode: Option<Mode>,
    /// Neighbours that the source has just learnt and that followers wait for.
    resolved: BTreeMap<IpAddr, Mac>,
    queue: Queue,
    /// Rows whose write the server has refused, and that wait for a retry in a separate transaction.
    suspects: BTreeMap<Key, Cause>,
    holds: Holds,
    wakes: Wakes<IpAddr>,
    /// New timestamps for the source's rows of neighbours that followers still use.
    source_refreshes: BTreeMap<IpAddr, i64>,
    /// The new and changed source rows that some follower may not have yet: when each was seen, and
    /// whether any row of a follower was written since.
    pending_copies: BTreeMap<IpAddr, (Millis, bool)>,
    writer: Writer<Key, RowWrite, Reason>,
    synced: bool,
    ever_synced: bool,
    compare_at: Millis,
    purge_at: Millis,
    last_was_suspect: bool,
    turns: Turns,
    counters: Counters,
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

    /// A new mirror for another bridge, with this one's settings and rows, but no
    /// group yet.
    #[must_use]
    pub fn beside(&self) -> Self {
        Self {
            table: self.table.clone(),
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
        let next_batch = if self.has_queued_work() && self.has_room() {
            Some(self.writer.pause_until)
        } else {
            None
        };
        let timers = [
            self.wakes.next(),
            self.writer.next(),
            self.macs.timers.next(),
            next_batch,
        ];
        timers.into_iter().flatten().chain([self.compare_at]).min()
    }

    /// Whether the mirror is synced, with nothing queued and no transaction under way. Delayed writes do not count.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.synced && self.writer.in_flight().next().is_none() && !self.has_queued_work()
    }

    fn has_queued_work(&self) -> bool {
        !self.suspects.is_empty()
            || !self.source_refreshes.is_empty()
            || !self.queue.is_empty()
            || self.writer.is_bisecting()
    }

    fn has_room(&self) -> bool {
        self.writer.in_flight().count() < self.settings.in_flight
    }

    /// The mirror's mode, row counts, queue depths and counters, for `neighsteer status` and the metrics.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let source = self.group.members.source.as_ref();
        // A delayed copy may have become needless before its timer.
        let is_idle = self.is_idle();
        let pending_copies = self
            .pending_copies
            .iter()
            .filter(|(ip, _)| !is_idle || self.has_delayed_copies(**ip, now));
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
            in_flight: self.writer.in_flight().count(),
            lag_ms: pending_copies
                .map(|(_, (seen, _))| now.at.since(*seen))
                .max(),
            clock: self.clock,
            counters: self.counters.clone(),
        }
    }
}
