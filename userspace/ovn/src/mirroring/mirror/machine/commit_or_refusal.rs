//! Handles transaction results: updates counters and latency after a commit, and schedules retries
//! after a failure.

use std::{collections::BTreeSet, net::IpAddr};

use super::{Mirror, evaluate::Decision};
use crate::{
    base::time::Now,
    mirroring::{
        mirror::{
            binding_write::RowWrite,
            reasons::{Reason, Skip},
            row_key::{Key, keys_for},
        },
        writer::{BatchId, Failure},
    },
};

/// How long to wait for the OVSDB monitor to report a committed row before writing it again.
/// Transactions use a separate connection, so their replies can arrive first.
const MONITOR_TIMEOUT_MS: u64 = 2_000;

impl Mirror {
    /// Records a commit and re-evaluates the rows that the OVSDB monitor has already reported.
    /// `unmatched_updates` lists the indices of updates that matched no row. Those rows are treated as
    /// deleted.
    pub fn on_commit(&mut self, id: BatchId, unmatched_updates: &[usize], now: Now) {
        for row in self.writer.missed_rows(id, unmatched_updates) {
            self.counters.errors.rows_missed += 1;
            self.remove(row, now);
        }

        let monitor_deadline = now.at.after(MONITOR_TIMEOUT_MS);
        let is_redundant = |key, write: &RowWrite| self.table.is_redundant(key, write);
        let committed = self.writer.on_commit(
            id,
            unmatched_updates,
            now.at,
            |_| monitor_deadline,
            is_redundant,
        );
        let Some(committed) = committed else {
            return;
        };

        self.counters.transaction.record(committed.took_ms);
        // A row is settled if the monitor has reported our write, or the write matched nothing.
        let mut ips: BTreeSet<IpAddr> = committed.settled.iter().map(|key| key.ip).collect();
        for (key, operation) in &committed.written {
            self.counters.writes.add(operation.reason, 1);
            if let Some(pending) = self.pending_copies.get_mut(&key.ip) {
                pending.is_any_written = true;
            }
            ips.insert(key.ip);
        }

        // Rows that the monitor has already reported may have changed again while in flight.
        for ip in &ips {
            let view = self.neighbour_view(*ip, now).ok();
            for key in committed.settled.range(keys_for(*ip)) {
                // The mirror writes the source's own row only to apply a MAC seen in ARP or NDP.
                if let Some(view) = &view
                    && (self.group.source != Some(key.slot) || self.writable_router(*key).is_some())
                {
                    self.evaluate(*key, view);
                }
            }
        }
        for ip in ips {
            self.record_latency(ip, now);
        }
    }

    /// Schedules a retry for the rows in a failed transaction, with backoff for the offending rows.
    /// If it conflicted with a row that the mirror has not seen yet, the OVSDB monitor will deliver
    /// that row.
    pub fn on_failure(&mut self, id: BatchId, failure: &Failure, now: Now) {
        let retry = self.settings.retry;
        let errors = &mut self.counters.errors;
        let Some(refused) = self.writer.on_failure(id, failure, retry, errors, now.at) else {
            return;
        };
        // Rows that merely shared the transaction with an offending one need no backoff.
        self.requeue(refused.others);
        for (key, until) in refused.offending {
            self.recheck_timers.schedule(key.ip, until);
            self.record_latency(key.ip, now);
        }
    }

    /// Puts rows whose write was not committed back at the front of the queue.
    pub(super) fn requeue(&mut self, rows: Vec<(Key, Reason)>) {
        for (key, reason) in rows.into_iter().rev() {
            self.queue.push_front(key.ip, reason.into(), key.slot);
        }
    }

    /// Returns whether any copies for `ip` are being held back until OVN creates the requested
    /// rows.
    pub(super) fn has_delayed_copies(&self, ip: IpAddr, now: Now) -> bool {
        if !self.is_copied_to_all(ip) || self.requests.copies_delayed_until(ip, now.at).is_none() {
            return false;
        }
        let Ok(view) = self.neighbour_view(ip, now) else {
            return false;
        };
        self.group.followers.keys().any(|&slot| {
            let decision = self.decide_row(Key { ip, slot }, &view);
            matches!(decision, Decision::Skip(Skip::HeldBack, _))
        })
    }

    /// Records how long a neighbour's new binding took to reach the followers, if any row was
    /// written. Does nothing while its rows are queued as urgent, delayed or being written.
    pub(super) fn record_latency(&mut self, ip: IpAddr, now: Now) {
        let is_queued_as_urgent = self
            .queue
            .get(ip)
            .is_some_and(|waiting| waiting.cause.is_urgent());
        let is_still_copying = is_queued_as_urgent
            || self.has_delayed_copies(ip, now)
            || self.writer.is_writing(keys_for(ip));
        if !is_still_copying
            && let Some(pending) = self.pending_copies.remove(&ip)
            && pending.is_any_written
        {
            self.counters.latency.record(now.at.since(pending.seen_at));
        }
    }
}
