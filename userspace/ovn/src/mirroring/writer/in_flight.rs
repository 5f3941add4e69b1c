//! Transactions under way, and the state of their rows.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeBounds,
};

use super::{
    Batch, BatchId, Errors, Failure, FailureKind, Guard, Holds, Retry, RowChange, RowOperation,
};
use crate::{base::time::Millis, ovsdb::Uuid};

/// The longest pause after refusals for which no row is at fault, ms.
const MAX_PAUSE_MS: u64 = 30_000;

/// An operation, with the key by which the state machine knows its row. All operations on one row
/// must be adjacent.
type Row<K, W, R> = (K, RowOperation<W, R>);

#[derive(Clone, Debug)]
struct Sent<K, W, R> {
    urgent: bool,
    built_at: Millis,
    guards: usize,
    /// One entry for each operation; empty once the transaction is committed.
    rows: Vec<Row<K, W, R>>,
    /// The committed changes that the OVSDB monitor has not reported yet, by row.
    unseen: BTreeMap<K, Vec<W>>,
    unseen_until: Option<Millis>,
}

/// The result of a committed transaction.
#[derive(Debug)]
pub(crate) struct Committed<K, W, R> {
    pub(crate) urgent: bool,
    /// The time from building the transaction to its commit.
    pub(crate) took_ms: u64,
    /// The operations, except those that matched no row.
    pub(crate) written: Vec<Row<K, W, R>>,
    /// The rows that wait for nothing more: the OVSDB monitor has shown their write, or it matched no row.
    pub(crate) settled: BTreeSet<K>,
}

/// The rows of a refused transaction. Both lists are empty if the writer has halved it to find the
/// row at fault.
#[derive(Debug)]
pub(crate) struct Refused<K, R> {
    /// The rows at fault, and until when each is held.
    pub(crate) at_fault: Vec<(K, Millis)>,
    /// The rows that were not at fault, which can be written again.
    pub(crate) others: Vec<(K, R)>,
}

/// How a change that the OVSDB monitor shows relates to the transactions under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// No write of ours is under way for the row, so another client changed it.
    Others,
    /// A write of ours is under way: its commit is not known yet, or the row does not show all of
    /// it.
    Early,
    /// Our own write, committed before and seen now.
    Ours,
}

/// Tracks each transaction until the OVSDB monitor reports its changes, and the backoff of refused rows. Does no I/O.
#[derive(Clone, Debug)]
pub(crate) struct Writer<K, W, R> {
    next_id: u64,
    sent: BTreeMap<BatchId, Sent<K, W, R>>,
    /// The rows that are being written, or whose committed write the OVSDB monitor has not shown yet.
    busy: BTreeMap<K, BatchId>,
    /// Parts of refused transactions in which the row at fault is not found yet.
    halves: VecDeque<Vec<(K, R)>>,
    /// Rows that were refused.
    pub(crate) refused: Holds<K>,
    /// The number of consecutive refusals for which no row is at fault.
    refusals: u32,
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
            refused: Holds::default(),
            refusals: 0,
            pause_until: Millis::default(),
        }
    }
}

impl<K: Copy + Ord, W: RowChange, R: Copy> Writer<K, W, R> {
    /// Whether all transactions have an outcome, and the OVSDB monitor has shown all their changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// For each transaction without an outcome, whether it is urgent.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = bool> {
        let sent = self.sent.values();
        sent.filter(|sent| sent.unseen_until.is_none())
            .map(|sent| sent.urgent)
    }

    /// Whether a transaction of this urgency has no outcome yet, or has changes that the OVSDB monitor has not shown.
    pub(crate) fn has_pending(&self, urgent: bool) -> bool {
        self.sent.values().any(|sent| sent.urgent == urgent)
    }

    /// Whether a row is being written, or the OVSDB monitor is still expected to show its write.
    pub(crate) fn is_busy(&self, key: K, now: Millis) -> bool {
        let id = self.busy.get(&key);
        id.is_some_and(|id| self.unseen_until(*id).is_none_or(|until| now < until))
    }

    /// Until when the OVSDB monitor is expected to show a transaction's changes; `None` before the commit.
    fn unseen_until(&self, id: BatchId) -> Option<Millis> {
        self.sent.get(&id)?.unseen_until
    }

    /// Whether any of these rows is in a transaction without an outcome, or in a half of a refused
    /// one.
    pub(crate) fn is_writing(&self, keys: impl RangeBounds<K> + Clone) -> bool {
        let mut busy = self.busy.range(keys.clone());
        let mut halves = self.halves.iter().flatten();
        busy.any(|(_, id)| self.unseen_until(*id).is_none())
            || halves.any(|(key, _)| keys.contains(key))
    }

    /// The first key, from `from` on, whose row is being written or whose commit the OVSDB monitor has not reported.
    pub(crate) fn first_busy(&self, from: K) -> Option<K> {
        self.busy.range(from..).next().map(|(key, _)| *key)
    }

    /// When [`expire`](Self::expire) is due next.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.sent
            .values()
            .filter_map(|sent| sent.unseen_until)
            .min()
    }

    /// Whether parts of a refused transaction still have to be retried to find the row at fault.
    pub(crate) fn is_bisecting(&self) -> bool {
        !self.halves.is_empty()
    }

    /// Takes the next half of a refused transaction, whose rows must be sent without any others.
    pub(crate) fn next_half(&mut self) -> Option<Vec<(K, R)>> {
        self.halves.pop_front()
    }

    /// Marks a row as busy, because it will be in the next transaction.
    pub(crate) fn take(&mut self, key: K) {
        self.busy.insert(key, BatchId(self.next_id));
    }

    /// Builds a transaction and records it as under way; the caller sends it. `None` if `rows` is empty.
    pub(crate) fn send(
        &mut self,
        urgent: bool,
        guards: Vec<Guard>,
        rows: Vec<Row<K, W, R>>,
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
        let sent = Sent {
            urgent,
            built_at: now,
            guards: guards.len(),
            rows,
            unseen: BTreeMap::new(),
            unseen_until: None,
        };
        self.sent.insert(id, sent);
        Some(Batch {
            id,
            guards,
            operations,
        })
    }

    /// The operations of a transaction without an outcome.
    pub(crate) fn rows(&self, id: BatchId) -> &[Row<K, W, R>] {
        self.sent.get(&id).map_or(&[], |sent| &sent.rows)
    }

    /// The UUIDs of the rows that the operations at the positions `missed` did not match. Such a row is gone, or is a
    /// static binding that another program has taken over.
    pub(crate) fn missed(&self, id: BatchId, missed: &[usize]) -> Vec<Uuid> {
        let rows = self.rows(id);
        missed
            .iter()
            .filter_map(|position| rows.get(*position))
            .filter_map(|(_, operation)| operation.write.row())
            .collect()
    }

    /// Records a commit; `None` if `id` is not under way. `shows` checks whether the known rows contain a write.
    /// `until` maps the number of unreported rows to the deadline for the OVSDB monitor.
    pub(crate) fn committed(
        &mut self,
        id: BatchId,
        missed: &[usize],
        now: Millis,
        until: impl FnOnce(usize) -> Millis,
        shows: impl Fn(K, &W) -> bool,
    ) -> Option<Committed<K, W, R>> {
        let sent = self.sent.get_mut(&id)?;
        if sent.unseen_until.is_some() {
            return None;
        }
        self.refusals = 0;

        let mut settled: BTreeSet<K> = sent.rows.iter().map(|(key, _)| *key).collect();
        let rows: Vec<_> = std::mem::take(&mut sent.rows)
            .into_iter()
            .enumerate()
            .filter(|(position, _)| !missed.contains(position))
            .map(|(_, row)| row)
            .collect();
        for (key, operation) in &rows {
            self.refused.release(key);
            if !shows(*key, &operation.write) {
                settled.remove(key);
                let unseen = sent.unseen.entry(*key).or_default();
                unseen.push(operation.write.clone());
            }
        }

        let committed = Committed {
            urgent: sent.urgent,
            took_ms: now.since(sent.built_at),
            written: rows,
            settled,
        };
        sent.unseen_until = Some(until(sent.unseen.len()));
        if sent.unseen.is_empty() {
            self.sent.remove(&id);
        }
        for key in &committed.settled {
            self.busy.remove(key);
        }
        Some(committed)
    }

    /// Returns whether a change from the OVSDB monitor is our own write, and stops waiting for that write if it is
    /// complete. `shows` checks whether the row now contains a write.
    pub(crate) fn observed(&mut self, key: K, shows: impl Fn(&W) -> bool) -> Origin {
        let Some(id) = self.busy.get(&key).copied() else {
            return Origin::Others;
        };
        let Some(sent) = self.sent.get_mut(&id) else {
            return Origin::Others;
        };
        let unseen = sent.unseen.get(&key);
        if !unseen.is_some_and(|writes| writes.iter().all(shows)) {
            return Origin::Early;
        }
        sent.unseen.remove(&key);
        self.busy.remove(&key);
        if sent.unseen.is_empty() {
            self.sent.remove(&id);
        }
        Origin::Ours
    }

    /// Stops waiting for committed changes that the OVSDB monitor has not shown in time, and returns their rows.
    pub(crate) fn expire(&mut self, errors: &mut Errors, now: Millis) -> Vec<K> {
        let is_expired = |_: &BatchId, sent: &mut Sent<K, W, R>| {
            sent.unseen_until.is_some_and(|until| until <= now)
        };
        let expired = self.sent.extract_if(.., is_expired);
        let keys: Vec<K> = expired
            .flat_map(|(_, sent)| sent.unseen.into_keys())
            .collect();
        for key in &keys {
            self.busy.remove(key);
            errors.unseen += 1;
        }
        keys
    }

    /// Records a refusal: backs off the rows at fault, halves the transaction to find them, or pauses all writes if the
    /// server is the cause. `None` if `id` is not under way.
    pub(crate) fn failed(
        &mut self,
        id: BatchId,
        failure: &Failure,
        retry: Retry,
        errors: &mut Errors,
        now: Millis,
    ) -> Option<Refused<K, R>> {
        let is_committed = self.unseen_until(id).is_some();
        if is_committed {
            return None;
        }
        let Sent { rows, guards, .. } = self.sent.remove(&id)?;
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

        let mut refused = Refused {
            at_fault: Vec::new(),
            others: Vec::new(),
        };
        match failure.kind {
            FailureKind::Unavailable | FailureKind::Refused => {
                self.refusals = self.refusals.saturating_add(1);
                let pause = retry.pause(self.refusals, id.0);
                self.pause_until = now.after(pause.min(MAX_PAUSE_MS));
                refused.others = rows;
            }
            FailureKind::GuardFailed if guards == 1 || !failure.at_fault.is_empty() => {
                refused.others = rows;
            }
            _ if at_fault.is_empty() && rows.len() > 1 => {
                let second = rows.split_off(rows.len() / 2);
                self.halves.push_front(second);
                self.halves.push_front(rows);
            }
            _ => {
                for (salt, (key, reason)) in (id.0..).zip(rows) {
                    if !at_fault.is_empty() && !at_fault.contains(&key) {
                        refused.others.push((key, reason));
                        continue;
                    }
                    errors.rows_at_fault += 1;
                    let pause = |times| retry.pause(times, salt);
                    let until = self.refused.back_off(key, pause, now);
                    refused.at_fault.push((key, until));
                }
            }
        }
        Some(refused)
    }

    /// Ends the pause after refusals, because the connection is up again.
    pub(crate) const fn connected(&mut self, now: Millis) {
        self.pause_until = now;
        self.refusals = 0;
    }

    /// Forgets all transactions after a lost connection. Returns the rows whose write is not known to be committed.
    pub(crate) fn disconnected(&mut self, errors: &mut Errors) -> Vec<(K, R)> {
        let mut rows = Vec::new();
        for sent in std::mem::take(&mut self.sent).into_values() {
            errors.unknown_outcome += u64::from(sent.unseen_until.is_none());
            let sent = sent.rows.into_iter();
            rows.extend(sent.map(|(key, operation)| (key, operation.reason)));
        }
        self.busy.clear();
        rows.extend(self.halves.drain(..).flatten());
        rows
    }
}
