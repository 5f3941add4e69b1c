//! Builds the mirror's next transaction from queued neighbours, retried rows and source refreshes.
//!
//! The queue has several *lanes*, one per priority. Each transaction is drafted from a single lane,
//! or from rows that are being retried. A neighbour's rows are visited in order of `Slot`, the
//! numeric ID of a router port.

use std::net::IpAddr;

use super::{Mirror, evaluate::NeighbourView};
use crate::{
    base::time::Now,
    mirroring::{
        mirror::{
            binding_write::{Batch, RowOperation, RowWrite},
            decide::{Need, timestamp_for_copy},
            queue::{Cause, Lane},
            row_key::{Key, Slot},
        },
        writer::Urgency,
    },
};

/// Maximum number of rows evaluated per transaction before yielding to other events. Evaluating
/// this many takes a few milliseconds.
const MAX_EVALUATED_ROWS: usize = 16_384;

/// Once this many urgent rows are queued, half of each transaction is reserved for the newest
/// neighbours.
const LONG_BACKLOG_ROWS: usize = 2_000;

/// Maximum size of a transaction that retries rejected rows.
const MAX_RETRY_ROWS: usize = 40;

/// The rows collected for a transaction.
#[derive(Default)]
struct Draft {
    rows: Vec<(Key, RowOperation)>,
    urgency: Urgency,
    /// How many rows were evaluated for this transaction.
    evaluated_rows: usize,
}

impl Mirror {
    /// Returns the next transaction, or `None` if nothing can be sent right now. Rows may still be
    /// queued in that case; see `next_deadline`.
    pub fn take_batch(&mut self, now: Now) -> Option<Batch> {
        if !self.synced {
            return None;
        }
        self.process_timers(now);
        if !self.can_start_batch() || now.at < self.writer.pause_until {
            return None;
        }

        let mut draft = Draft::default();
        while draft.rows.is_empty() && draft.evaluated_rows < MAX_EVALUATED_ROWS {
            if !self.draft_next(now, &mut draft) {
                break;
            }
        }
        draft.rows.extend(self.take_source_refreshes(now));
        // The mirror's transactions have no preconditions.
        let guards = Vec::new();
        self.writer
            .start_batch(draft.urgency, guards, draft.rows, now.at)
    }

    /// Requeues addresses whose timer has fired and committed rows that the OVSDB monitor did not
    /// report in time. Every `compare_ms`, requeues all addresses.
    fn process_timers(&mut self, now: Now) {
        while let Some(ip) = self.recheck_timers.pop(now.at) {
            let cause = if self.requests.is_awaited(ip, now.at) {
                Cause::Requested
            } else if self.flaps.backoff_until(ip, now.at).is_some() {
                Cause::MacChange
            } else if self.pending_copies.contains_key(&ip) {
                Cause::NewBinding
            } else if self.repair_delays.has_record_for(ip) {
                Cause::Repair
            } else {
                Cause::Recheck
            };
            self.queue.push(ip, cause, Slot::FIRST);
        }

        for key in self.writer.expire(&mut self.counters.errors, now.at) {
            self.queue.push(key.ip, Cause::Repair, key.slot);
        }

        if now.at >= self.compare_at {
            self.compare_at = now.at.after(self.settings.compare_ms);
            self.purge(now);
            self.admit_waiting_neighbours(now);
            self.table
                .remove_unused_ports(|slot| self.group.contains(slot));
            self.queue_all_neighbours(Cause::Compare, Slot::FIRST);
        }
    }

    /// Drops expired state and any work queued for addresses without rows. Call this instead of
    /// [`take_batch`](Self::take_batch) while the connection or lock is unavailable, since requests
    /// and rows keep arriving.
    pub fn purge_while_blocked(&mut self, now: Now) {
        if now.at < self.purge_at {
            return;
        }
        self.purge(now);
        let has_rows = |ip: IpAddr| self.table.has_rows(ip);
        self.recheck_timers.retain(has_rows);
        self.queue.retain(has_rows);
        self.pending_copies.retain(|ip, _| has_rows(*ip));
    }

    fn purge(&mut self, now: Now) {
        self.purge_at = now.at.after(self.settings.compare_ms);
        self.repair_delays.purge(now.at);
        self.writer.refused.purge(now.at);
        self.flaps.purge(now.at);
        self.requests.purge(now.at);
    }

    /// Adds the next scheduled rows to `draft`. Returns `false` if there was nothing to evaluate.
    fn draft_next(&mut self, now: Now, draft: &mut Draft) -> bool {
        // If the server did not name the bad row in a failed transaction, retry it in halves.
        if let Some(half) = self.writer.pop_retry_batch() {
            for (key, reason) in half {
                self.retry_row(key, reason.into(), now, draft);
            }
            return true;
        }

        let has_urgent_work = self.queue.len(Lane::Urgent) > 0;
        let has_rejected_rows = !self.rejected_rows.is_empty();
        let other_lanes = [Lane::Backfill, Lane::Repair, Lane::Refresh];
        let has_other_work =
            other_lanes.iter().any(|lane| self.queue.len(*lane) > 0) || has_rejected_rows;
        if self
            .scheduler
            .take_urgent_turn(has_urgent_work, has_other_work)
        {
            self.draft_lane(Lane::Urgent, now, draft);
            return true;
        }
        if !has_other_work {
            return false;
        }

        // Alternate between rejected rows and the lanes. If the lanes are empty, continue with
        // rejected rows.
        let is_retry_turn = has_rejected_rows && !self.last_transaction_was_retry;
        self.last_transaction_was_retry = is_retry_turn;
        if !is_retry_turn {
            let mut lanes = self.scheduler.next_order().into_iter();
            if let Some(lane) = lanes.find(|lane| self.queue.len(*lane) > 0) {
                self.draft_lane(lane, now, draft);
                return true;
            }
        }

        // Previously rejected rows are retried in a separate transaction.
        for _ in 0..MAX_RETRY_ROWS {
            if let Some((key, cause)) = self.rejected_rows.pop_first() {
                self.retry_row(key, cause, now, draft);
            }
        }
        has_rejected_rows
    }

    /// Fills `draft` with the writes for the neighbours in a lane, oldest first. If the urgent lane
    /// is long, its newest neighbours get half of the transaction.
    fn draft_lane(&mut self, lane: Lane, now: Now, draft: &mut Draft) {
        let max_rows = self.settings.rows.max(1);
        let queued_rows = self
            .queue
            .len(lane)
            .saturating_mul(self.group.followers.len());
        // Split the transaction between the newest and oldest neighbours, so that a new binding is
        // not stuck behind the entire backlog.
        if lane == Lane::Urgent && queued_rows >= LONG_BACKLOG_ROWS {
            while draft.has_room(max_rows / 2)
                && let Some(ip) = self.queue.last(lane)
            {
                self.draft_neighbour(ip, max_rows / 2, now, draft);
            }
        }
        while draft.has_room(max_rows)
            && let Some(ip) = self.queue.first(lane)
        {
            self.draft_neighbour(ip, max_rows, now, draft);
        }
    }

    /// Adds a neighbour's rows until `draft` holds `max_rows`. The neighbour stays queued if some
    /// do not fit.
    fn draft_neighbour(&mut self, ip: IpAddr, max_rows: usize, now: Now, draft: &mut Draft) {
        let Some(entry) = self.queue.get(ip) else {
            return;
        };
        let mut from = entry.first_follower;
        match self.neighbour_view(ip, now) {
            Ok(view) => {
                while let Some(slot) = self.next_router(ip, from) {
                    if !draft.has_room(max_rows) {
                        self.queue.resume_from(ip, slot);
                        return;
                    }
                    let key = Key { ip, slot };
                    draft.evaluated_rows += 1;
                    if self.writable_router(key).is_some()
                        && let Some(need) = self.select_write_or_defer(key, &view)
                    {
                        if self.writer.refused.has(&key) {
                            // Retry it separately, so that it cannot fail this transaction too.
                            self.rejected_rows.insert(key, entry.cause);
                        } else {
                            self.draft_row(key, entry.cause, need, &view, draft);
                        }
                    }
                    from = slot.next();
                }
            }
            Err(skip) => self.counters.skips.add(skip, 1),
        }
        self.queue.remove(ip);
        self.record_latency(ip, now);
    }

    /// The first router, at slot `from` or later, whose row for `ip` may need a write. It can be
    /// the source.
    fn next_router(&self, ip: IpAddr, from: Slot) -> Option<Slot> {
        if !self.is_copied_to_all(ip) {
            // Visit only the routers that need a copy or already have a row.
            let needing_copy = self.next_follower_needing_copy(Key { ip, slot: from });
            return needing_copy
                .into_iter()
                .chain(self.table.next_slot(ip, from))
                .min();
        }

        // Visit every follower, and also the source while its row is writable.
        let follower = self.group.followers.range(from..).next();
        let is_candidate =
            |&slot: &Slot| slot >= from && self.writable_router(Key { ip, slot }).is_some();
        self.group
            .source
            .filter(is_candidate)
            .into_iter()
            .chain(follower.map(|(slot, _)| *slot))
            .min()
    }

    /// Re-evaluates a row from a failed transaction and adds it to `draft` if it still needs
    /// writing.
    fn retry_row(&mut self, key: Key, cause: Cause, now: Now, draft: &mut Draft) {
        draft.evaluated_rows += 1;
        if let Ok(view) = self.neighbour_view(key.ip, now)
            && let Some(need) = self.select_write_or_defer(key, &view)
        {
            self.draft_row(key, cause, need, &view, draft);
        } else {
            self.record_latency(key.ip, now);
        }
    }

    fn draft_row(
        &mut self,
        key: Key,
        cause: Cause,
        need: Need,
        view: &NeighbourView,
        draft: &mut Draft,
    ) {
        let Some(follower) = self.writable_router(key) else {
            return;
        };
        let binding = self.binding_for(key, view);
        let timestamp =
            timestamp_for_copy(&binding, key.ip, follower, &self.group.members, view.now);
        let Some(write) = RowWrite::for_need(need, follower, &binding, timestamp) else {
            return;
        };
        let reason = self.write_reason(key, cause, need, view.now);
        let operation = RowOperation::new(&follower.port, key.ip, write, reason);
        self.repair_delays.record_write(key, reason, view.now.at);
        self.writer.mark_busy(key);
        if cause.is_urgent() {
            draft.urgency = Urgency::Urgent;
        }
        draft.rows.push((key, operation));
    }
}

impl Draft {
    /// Whether the transaction has fewer than `max_rows`, and fewer than `MAX_EVALUATED_ROWS` were
    /// evaluated for it.
    const fn has_room(&self, max_rows: usize) -> bool {
        self.rows.len() < max_rows && self.evaluated_rows < MAX_EVALUATED_ROWS
    }
}
