//! Tracks in-flight transactions from the time they are sent until the OVSDB monitor reports their
//! changes, and decides how to retry the ones that fail.
//!
//! Throughout this module, `K` is the caller's key for a row, `W` is a change to a row, and `R` is
//! the reason for that change.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeBounds,
};

use neighsteer_ovsdb::value::Uuid;

use super::{
    Backoffs, Batch, BatchId, Errors, Failure, FailureKind, Guard, Retry, RowChange, RowOperation,
};
use crate::base::time::Millis;

/// The maximum time to pause all writes after failures that were not caused by a particular row.
const MAX_PAUSE_MS: u64 = 30_000;

/// An operation paired with the caller's key for its row. Operations on the same row must be
/// adjacent.
type KeyedOperation<K, W, R> = (K, RowOperation<W, R>);

/// Whether a transaction contains writes that must not wait behind routine work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Urgency {
    #[default]
    Normal,
    Urgent,
}

#[derive(Clone, Debug)]
struct SentBatch<K, W, R> {
    urgency: Urgency,
    built_at: Millis,
    guard_count: usize,
    /// One entry for each operation; empty once the transaction is committed.
    rows: Vec<KeyedOperation<K, W, R>>,
    /// The committed changes that the OVSDB monitor has not reported yet, by row.
    unreported: BTreeMap<K, Vec<W>>,
    /// The deadline for the monitor to report `unreported`; `None` until the transaction commits.
    report_deadline: Option<Millis>,
}

/// The result of a committed transaction.
#[derive(Debug)]
pub(crate) struct CommittedBatch<K, W, R> {
    pub(crate) urgency: Urgency,
    /// The time from building the transaction to its commit.
    pub(crate) took_ms: u64,
    /// The operations that took effect, i.e. excluding any that did not match a row.
    pub(crate) written: Vec<KeyedOperation<K, W, R>>,
    /// Rows that no longer need tracking, because the monitor has already reported the write or the
    /// write matched nothing.
    pub(crate) settled: BTreeSet<K>,
}

/// The rows in a rejected transaction. Both lists are empty if the writer is bisecting it to find
/// the offending row.
#[derive(Debug)]
pub(crate) struct RejectedRows<K, R> {
    /// The offending rows and their backoff deadlines.
    pub(crate) offending: Vec<(K, Millis)>,
    /// The remaining rows, which can be retried.
    pub(crate) others: Vec<(K, R)>,
}

/// Attributes a monitor update to one of our writes or to another client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// We have no write in flight for this row, so another client changed it.
    OtherClient,
    /// We have a write in flight, but its commit is unconfirmed or the row does not fully reflect
    /// it yet.
    WriteInFlight,
    /// The update confirms a write that we committed earlier.
    OurWrite,
}

/// Tracks each transaction until the OVSDB monitor reports its changes, and backs off rejected
/// rows. Performs no I/O.
#[derive(Clone, Debug)]
pub(crate) struct Writer<K, W, R> {
    next_id: u64,
    sent: BTreeMap<BatchId, SentBatch<K, W, R>>,
    /// Rows with a write that is in flight, or committed but not yet reported by the monitor.
    busy: BTreeMap<K, BatchId>,
    /// Halves of rejected transactions, queued for retry to isolate the offending row.
    halves: VecDeque<Vec<(K, R)>>,
    /// Backoff state for rejected rows.
    pub(crate) refused: Backoffs<K>,
    /// The number of consecutive failures that were not caused by a particular row.
    server_failures: u32,
    /// No transaction is sent before this time.
    pub(crate) pause_until: Millis,
}

impl<K, W, R> Default for Writer<K, W, R> {
    fn default() -> Self {
        Self {
            next_id: 0,
            sent: BTreeMap::new(),
            busy: BTreeMap::new(),
            halves: VecDeque::new(),
            refused: Backoffs::default(),
            server_failures: 0,
            pause_until: Millis::default(),
        }
    }
}

impl<K: Copy + Ord, W: RowChange, R: Copy> Writer<K, W, R> {
    /// Whether every transaction has completed and the monitor has reported all resulting changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Yields the urgency of each transaction that is still awaiting a response.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = Urgency> {
        self.sent
            .values()
            .filter(|sent| sent.report_deadline.is_none())
            .map(|sent| sent.urgency)
    }

    /// Whether any transaction with the given urgency is awaiting a response or a monitor update.
    pub(crate) fn has_pending(&self, urgency: Urgency) -> bool {
        self.sent.values().any(|sent| sent.urgency == urgency)
    }

    /// Whether a write to this row is in flight or still awaiting its monitor update.
    pub(crate) fn is_busy(&self, key: K, now: Millis) -> bool {
        self.busy
            .get(&key)
            .is_some_and(|id| self.report_deadline(*id).is_none_or(|until| now < until))
    }

    /// The deadline for the monitor to report a transaction's changes, or `None` if it has not
    /// committed yet.
    fn report_deadline(&self, id: BatchId) -> Option<Millis> {
        self.sent.get(&id)?.report_deadline
    }

    /// Whether any row in `keys` is part of an in-flight transaction or is queued for bisection.
    pub(crate) fn is_writing(&self, keys: impl RangeBounds<K> + Clone) -> bool {
        let mut busy = self.busy.range(keys.clone());
        let mut halves = self.halves.iter().flatten();
        busy.any(|(_, id)| self.report_deadline(*id).is_none())
            || halves.any(|(key, _)| keys.contains(key))
    }

    /// Returns the first key at or after `from` with a write that is in flight or awaiting its
    /// monitor update.
    pub(crate) fn first_busy(&self, from: K) -> Option<K> {
        self.busy.range(from..).next().map(|(key, _)| *key)
    }

    /// Returns when [`expire`](Self::expire) should next be called.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.sent
            .values()
            .filter_map(|sent| sent.report_deadline)
            .min()
    }

    /// Whether a rejected transaction is still being bisected.
    pub(crate) fn is_bisecting(&self) -> bool {
        !self.halves.is_empty()
    }

    /// Pops the next half to retry. Its rows must be sent in a transaction of their own.
    pub(crate) fn pop_retry_batch(&mut self) -> Option<Vec<(K, R)>> {
        self.halves.pop_front()
    }

    /// Marks a row as busy, because it will be in the next transaction.
    pub(crate) fn mark_busy(&mut self, key: K) {
        self.busy.insert(key, BatchId(self.next_id));
    }

    /// Builds a transaction for the caller to send and marks it as in flight. Returns `None` if
    /// `rows` is empty.
    pub(crate) fn start_batch(
        &mut self,
        urgency: Urgency,
        guards: Vec<Guard>,
        rows: Vec<KeyedOperation<K, W, R>>,
        now: Millis,
    ) -> Option<Batch<W, R>> {
        if rows.is_empty() {
            return None;
        }

        let id = BatchId(self.next_id);
        self.next_id += 1;
        self.busy.extend(rows.iter().map(|(key, _)| (*key, id)));
        let operations = rows
            .iter()
            .map(|(_, operation)| operation.clone())
            .collect();
        let sent = SentBatch {
            urgency,
            built_at: now,
            guard_count: guards.len(),
            rows,
            unreported: BTreeMap::new(),
            report_deadline: None,
        };
        self.sent.insert(id, sent);
        Some(Batch {
            id,
            guards,
            operations,
        })
    }

    /// Returns the operations in an in-flight transaction.
    pub(crate) fn rows(&self, id: BatchId) -> &[KeyedOperation<K, W, R>] {
        self.sent.get(&id).map_or(&[], |sent| &sent.rows)
    }

    /// Maps the indices of operations that matched nothing to the UUIDs they targeted. Each such
    /// row was either deleted or is a static binding that another program has taken over.
    pub(crate) fn missed_rows(&self, id: BatchId, missed: &[usize]) -> Vec<Uuid> {
        let rows = self.rows(id);
        missed
            .iter()
            .filter_map(|position| rows.get(*position))
            .filter_map(|(_, operation)| operation.write.row())
            .collect()
    }

    /// Records a commit. Returns `None` if `id` is not in flight.
    ///
    /// `missed` holds the indices of the operations that matched no row.
    ///
    /// `is_applied` checks whether the cached rows already reflect a write. `deadline_for` computes
    /// the deadline for the monitor update from the number of rows still outstanding.
    pub(crate) fn on_commit(
        &mut self,
        id: BatchId,
        missed: &[usize],
        now: Millis,
        deadline_for: impl FnOnce(usize) -> Millis,
        is_applied: impl Fn(K, &W) -> bool,
    ) -> Option<CommittedBatch<K, W, R>> {
        let sent = self.sent.get_mut(&id)?;
        if sent.report_deadline.is_some() {
            return None;
        }
        self.server_failures = 0;

        let mut settled: BTreeSet<K> = sent.rows.iter().map(|(key, _)| *key).collect();
        let written: Vec<_> = std::mem::take(&mut sent.rows)
            .into_iter()
            .enumerate()
            .filter(|(position, _)| !missed.contains(position))
            .map(|(_, row)| row)
            .collect();
        for (key, operation) in &written {
            self.refused.release(key);
            if !is_applied(*key, &operation.write) {
                settled.remove(key);
                sent.unreported
                    .entry(*key)
                    .or_default()
                    .push(operation.write.clone());
            }
        }

        let committed = CommittedBatch {
            urgency: sent.urgency,
            took_ms: now.since(sent.built_at),
            written,
            settled,
        };
        sent.report_deadline = Some(deadline_for(sent.unreported.len()));
        if sent.unreported.is_empty() {
            self.sent.remove(&id);
        }
        for key in &committed.settled {
            self.busy.remove(key);
        }
        Some(committed)
    }

    /// Determines whether a monitor update was caused by our own write, and stops tracking the
    /// write once it is fully visible. `is_applied` checks whether the row now reflects a write.
    pub(crate) fn on_row_update(&mut self, key: K, is_applied: impl Fn(&W) -> bool) -> Origin {
        let Some(id) = self.busy.get(&key).copied() else {
            return Origin::OtherClient;
        };
        let Some(sent) = self.sent.get_mut(&id) else {
            return Origin::OtherClient;
        };
        let unreported = sent.unreported.get(&key);
        let is_fully_visible = unreported.is_some_and(|writes| writes.iter().all(is_applied));
        if !is_fully_visible {
            return Origin::WriteInFlight;
        }

        sent.unreported.remove(&key);
        self.busy.remove(&key);
        if sent.unreported.is_empty() {
            self.sent.remove(&id);
        }
        Origin::OurWrite
    }

    /// Gives up on committed changes that the monitor did not report in time, and returns the
    /// affected rows.
    pub(crate) fn expire(&mut self, errors: &mut Errors, now: Millis) -> Vec<K> {
        let is_expired = |_: &BatchId, sent: &mut SentBatch<K, W, R>| {
            sent.report_deadline.is_some_and(|until| until <= now)
        };
        let keys: Vec<K> = self
            .sent
            .extract_if(.., is_expired)
            .flat_map(|(_, sent)| sent.unreported.into_keys())
            .collect();
        for key in &keys {
            self.busy.remove(key);
            errors.unseen += 1;
        }
        keys
    }

    /// Handles a rejected transaction. Depending on the failure, this backs off the offending rows,
    /// bisects the transaction to find them, or pauses all writes if the problem is on the server.
    /// Returns `None` if `id` is not in flight.
    pub(crate) fn on_failure(
        &mut self,
        id: BatchId,
        failure: &Failure,
        retry: Retry,
        errors: &mut Errors,
        now: Millis,
    ) -> Option<RejectedRows<K, R>> {
        let is_committed = self.report_deadline(id).is_some();
        if is_committed {
            return None;
        }
        let SentBatch {
            rows, guard_count, ..
        } = self.sent.remove(&id)?;
        errors.count(failure.kind);

        let at_fault: BTreeSet<K> = failure
            .at_fault
            .iter()
            .filter_map(|position| rows.get(*position))
            .map(|(key, _)| *key)
            .collect();
        let mut rows: Vec<(K, R)> = rows
            .into_iter()
            .map(|(key, operation)| (key, operation.reason))
            .collect();
        rows.dedup_by_key(|(key, _)| *key);
        for (key, _) in &rows {
            self.busy.remove(key);
        }

        let mut rejected = RejectedRows {
            offending: Vec::new(),
            others: Vec::new(),
        };
        let BatchId(jitter_salt) = id;
        match failure.kind {
            // No row is to blame, so pause all writes.
            FailureKind::Unavailable | FailureKind::Refused => {
                self.server_failures = self.server_failures.saturating_add(1);
                let delay_ms = retry.delay_ms(self.server_failures, jitter_salt);
                self.pause_until = now.after(delay_ms.min(MAX_PAUSE_MS));
                rejected.others = rows;
            }
            // The failed guard is known, and the caller backs off its port.
            FailureKind::GuardFailed if guard_count == 1 || !failure.at_fault.is_empty() => {
                rejected.others = rows;
            }
            // The culprit is unknown, so bisect.
            _ if at_fault.is_empty() && rows.len() > 1 => {
                let second_half = rows.split_off(rows.len() / 2);
                self.halves.push_front(second_half);
                self.halves.push_front(rows);
            }
            // The culprits are known, or there is only one row: back them off.
            _ => {
                for (salt, (key, reason)) in (jitter_salt..).zip(rows) {
                    let is_culprit = at_fault.is_empty() || at_fault.contains(&key);
                    if !is_culprit {
                        rejected.others.push((key, reason));
                        continue;
                    }
                    errors.rows_at_fault += 1;
                    let delay_ms = |failures| retry.delay_ms(failures, salt);
                    let until = self.refused.back_off(key, delay_ms, now);
                    rejected.offending.push((key, until));
                }
            }
        }
        Some(rejected)
    }

    /// Resumes writes immediately after a reconnect.
    pub(crate) const fn on_connect(&mut self, now: Millis) {
        self.pause_until = now;
        self.server_failures = 0;
    }

    /// Drops all transactions after a disconnect. Returns the rows whose writes may not have
    /// committed.
    pub(crate) fn on_disconnect(&mut self, errors: &mut Errors) -> Vec<(K, R)> {
        let mut rows = Vec::new();
        for sent in std::mem::take(&mut self.sent).into_values() {
            if sent.report_deadline.is_none() {
                errors.unknown_outcome += 1;
            }
            rows.extend(
                sent.rows
                    .into_iter()
                    .map(|(key, operation)| (key, operation.reason)),
            );
        }
        self.busy.clear();
        rows.extend(self.halves.drain(..).flatten());
        rows
    }
}
