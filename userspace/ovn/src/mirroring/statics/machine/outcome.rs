//! Handles the results of static binding transactions: records commits, and schedules retries and
//! backoffs after failures.
//!
//! A *guard* is an operation that fails the transaction if a router port no longer exists.

use std::collections::BTreeSet;

use super::StaticBindings;
use crate::{
    base::time::Millis,
    mirroring::{
        statics::{
            Owner, RowWrite,
            keep_or_delete::is_applied,
            known_ports::{Key, PortId},
        },
        writer::{BatchId, Failure, FailureKind, RowChange as _, Urgency},
    },
};

/// After a commit, we wait for the OVSDB monitor to send us the written rows. Each outstanding row
/// extends that wait by this much.
///
/// If we gave up on a monitor that is
/// merely slow, we would insert the rows again, and each insert would fail as a duplicate.
const REPORT_WAIT_MS_PER_ROW: u64 = 10;

impl StaticBindings {
    /// Records a commit and re-evaluates the rows that the OVSDB monitor has already reported.
    /// `missed` lists the indices of updates and deletions that matched no row.
    pub fn on_commit(&mut self, id: BatchId, missed: &[usize], now: Millis) {
        for row in self.writer.missed_rows(id, missed) {
            self.counters.errors.rows_missed += 1;
            // A row that another program has taken over is still there.
            if self.owner(row) != Some(Owner::Foreign) {
                self.remove(row, now);
            }
        }

        let report_deadline = |row_count: usize| {
            let extra_ms = u64::try_from(row_count)
                .unwrap_or(u64::MAX)
                .saturating_mul(REPORT_WAIT_MS_PER_ROW);
            now.after(self.settings.report_wait_ms.saturating_add(extra_ms))
        };
        let is_reported = |key, write: &RowWrite| is_applied(&self.table, key, write);
        let Some(committed) = self
            .writer
            .on_commit(id, missed, now, report_deadline, is_reported)
        else {
            return;
        };

        self.counters.transactions += 1;
        if committed.urgency == Urgency::Urgent {
            self.counters.urgent_transactions += 1;
        }
        for (key, operation) in committed.written {
            self.counters
                .writes
                .count(operation.write, operation.reason);
            if let RowWrite::Insert { .. } = operation.write
                && let Some(port) = self.ports.by_id.get_mut(&key.port)
            {
                port.missing_port_failures = 0;
            }
        }
        // These rows need no further report from the monitor.
        for key in committed.settled {
            self.on_write_observed(key, now);
        }
    }

    /// Schedules a retry for a failed transaction, with backoff for the offending rows or ports. If
    /// it conflicted with a row that we have not seen yet, the OVSDB monitor will deliver that row.
    pub fn on_failure(&mut self, id: BatchId, failure: &Failure, now: Millis) {
        if failure.kind == FailureKind::GuardFailed {
            self.back_off_ports(id, &failure.at_fault, now);
        }
        let retry = self.settings.retry;
        let errors = &mut self.counters.errors;
        let Some(refused) = self.writer.on_failure(id, failure, retry, errors, now) else {
            return;
        };
        for (key, until) in refused.offending {
            self.retry_timers.schedule(key, until);
        }
        // The remaining rows did not cause the failure, so they need no backoff.
        for (key, _) in refused.others {
            self.requeue(key);
        }
    }

    /// Re-evaluates a row once the OVSDB monitor has reported our write, in case something else
    /// changed in the meantime.
    pub(super) fn on_write_observed(&mut self, key: Key, now: Millis) {
        if !self.needs_write(key) {
            self.finish_port_cleanup(key.port);
        } else if self.needs_cleanup(key.port) {
            self.ports_to_clean_up.insert(key.port);
        } else {
            // Batch the follow-up write like any other change. Start a batching window if needed.
            self.changed_ips.insert(key.ip);
            if self.window.is_none() {
                self.extend_window(now);
            }
        }
    }

    /// Suspends inserts on the ports whose guard failed in transaction `id`. `positions` indexes
    /// into `Batch::guards`. If there is only one guard, it is assumed to be the culprit.
    fn back_off_ports(&mut self, id: BatchId, positions: &[usize], now: Millis) {
        // Only inserts have guards, one per port in port order. An insert is the only write that
        // does not refer to an existing row.
        let guarded_ports: BTreeSet<PortId> = self
            .writer
            .rows(id)
            .iter()
            .filter(|(_, operation)| operation.write.row().is_none())
            .map(|(key, _)| key.port)
            .collect();
        let has_single_guard = guarded_ports.len() == 1;
        let retry = self.settings.retry;
        let no_jitter = 0;
        for (position, port_id) in guarded_ports.into_iter().enumerate() {
            if let Some(port) = self.ports.by_id.get_mut(&port_id)
                && (has_single_guard || positions.contains(&position))
            {
                port.missing_port_failures = port.missing_port_failures.saturating_add(1);
                port.backoff_until =
                    Some(now.after(retry.delay_ms(port.missing_port_failures, no_jitter)));
            }
        }
    }
}
