//! Builds the next static binding transaction from the pending addresses and ports, with urgent
//! deletions first.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::StaticBindings;
use crate::{
    base::time::Millis,
    mirroring::{
        statics::{
            Batch, RowOperation, RowWrite, Target, WantedBinding,
            keep_or_delete::{Rule, StoredRow, choose_rule, wanted_on_bridge, writes_for_rule},
            known_ports::{Key, Port, PortId},
        },
        writer::{Guard, Urgency},
    },
};

/// A transaction under construction.
#[derive(Default)]
struct Draft {
    max_rows: usize,
    now: Millis,
    operations: Vec<(Key, RowOperation)>,
    /// The number of rows. A replaced row counts once, but takes two operations.
    row_count: usize,
    /// The rows that the draft already covers.
    keys: BTreeSet<Key>,
    /// For each port that gets a new row, the precondition that the port still exists.
    guards: BTreeMap<PortId, Guard>,
}

impl Draft {
    fn new(now: Millis, max_rows: usize) -> Self {
        Self {
            max_rows: max_rows.max(1),
            now,
            ..Self::default()
        }
    }

    fn is_full(&self) -> bool {
        self.row_count >= self.max_rows
    }
}

impl StaticBindings {
    /// Returns the next transaction, with urgent deletions first.
    ///
    /// Returns `None` if nothing is due, if writing is paused after a failure, or if the OVSDB
    /// monitor has not yet reported the previous transaction of the same urgency.
    pub fn take_batch(&mut self, now: Millis) -> Option<Batch> {
        if !self.synced || !self.targets_known {
            return None;
        }
        if let Some(batch) = self.take_urgent_batch(now) {
            return Some(batch);
        }
        if now < self.writer.pause_until || self.writer.has_pending(Urgency::Normal) {
            return None;
        }

        // A rejected transaction is retried in halves to isolate the offending row.
        while let Some(rows_to_retry) = self.writer.pop_retry_batch() {
            let no_row_limit = usize::MAX;
            let mut draft = Draft::new(now, no_row_limit);
            for (key, _) in rows_to_retry {
                self.draft_key(key, &mut draft);
            }
            if let Some(batch) = self.start_batch(draft, Urgency::Normal) {
                return Some(batch);
            }
        }

        let mut draft = Draft::new(now, self.settings.chunk_rows);
        while let Some(ip) = self.ready_ips.first().copied() {
            self.draft_ip(ip, &mut draft);
            if draft.is_full() {
                break;
            }
            self.ready_ips.remove(&ip);
        }
        self.start_batch(draft, Urgency::Normal)
    }

    /// Returns the next urgent transaction, which deletes the rows on leaving, deleted or recreated
    /// ports. It is only blocked by the previous urgent transaction or by the pause after a
    /// failure.
    pub(crate) fn take_urgent_batch(&mut self, now: Millis) -> Option<Batch> {
        if !self.synced || !self.targets_known {
            return None;
        }
        self.process_timers(now);
        if now < self.writer.pause_until || self.writer.has_pending(Urgency::Urgent) {
            return None;
        }
        let mut draft = Draft::new(now, self.settings.chunk_rows);
        while let Some(port) = self.ports_to_clean_up.first().copied() {
            self.draft_port(port, &mut draft);
            if draft.is_full() {
                break;
            }
            // Rows with a pending write are re-evaluated once the monitor reports it.
            self.ports_to_clean_up.remove(&port);
        }
        self.start_batch(draft, Urgency::Urgent)
    }

    /// Processes expired timers and queues the affected rows. This covers commits that the OVSDB
    /// monitor never reported, row and port backoffs, and the batching window.
    fn process_timers(&mut self, now: Millis) {
        for key in self.writer.expire(&mut self.counters.errors, now) {
            self.requeue(key);
        }
        while let Some(key) = self.retry_timers.pop(now) {
            match self.backoff_until(key, now) {
                Some(until) => self.retry_timers.schedule(key, until),
                None => self.requeue(key),
            }
        }

        let mut has_backoff_ended = false;
        for port in self.ports.by_id.values_mut() {
            if port.backoff_until.is_some_and(|until| until <= now) {
                port.backoff_until = None;
                has_backoff_ended = true;
            }
        }
        if has_backoff_ended {
            self.ready_ips.append(&mut self.all_ips());
        }

        if self.window_end().is_some_and(|end| end <= now) {
            self.window = None;
            self.ready_ips.append(&mut self.changed_ips);
            self.counters.windows += 1;
            self.writer.refused.purge(now);
            self.contested_rows.purge(now);
        }
    }

    /// The end of a row's backoff, if it was refused or another client keeps changing it.
    fn backoff_until(&self, key: Key, now: Millis) -> Option<Millis> {
        self.writer
            .refused
            .until(&key, now)
            .max(self.contested_rows.until(&key, now))
    }

    /// Adds the writes for `ip` on every port, stopping when the draft is full.
    fn draft_ip(&self, ip: IpAddr, draft: &mut Draft) {
        if !self.may_bind(ip) {
            return;
        }
        let mut wanted_by_bridge = BTreeMap::new();
        let mut rows = self.table.rows_for(ip);
        for (&id, port) in &self.ports.by_id {
            // Ports and rows are both sorted by port ID, so one pass pairs them.
            let end = rows.partition_point(|(row_port, _)| *row_port <= id);
            let (port_rows, later_rows) = rows.split_at(end);
            rows = later_rows;
            let Some(target) = &port.target else {
                continue;
            };
            let wanted_binding = *wanted_by_bridge
                .entry(target.bridge.as_deref())
                .or_insert_with(|| self.wanted_on_port(target, ip));
            let nodes_known = self.has_read_nodes();
            let rule = choose_rule(target.treatment, self.mode, wanted_binding, nodes_known);
            let port_rows = port_rows
                .iter()
                .filter(|(row_port, _)| *row_port == id)
                .map(|(_, row)| row);
            self.draft_row(Key { port: id, ip }, port, rule, port_rows, draft);
            if draft.is_full() {
                return;
            }
        }
    }

    /// Adds the writes for every row on `port`, stopping when the draft is full.
    fn draft_port(&self, port: PortId, draft: &mut Draft) {
        for ip in self.table.ips() {
            if draft.is_full() {
                return;
            }
            self.draft_key(Key { port, ip }, draft);
        }
    }

    /// Adds the writes for one port and address.
    fn draft_key(&self, key: Key, draft: &mut Draft) {
        if let Some((port, rule)) = self.rule_for(key) {
            let rows = self.table.rows_at(key.port, key.ip);
            self.draft_row(key, port, rule, rows, draft);
        }
    }

    /// Returns whether the rows at `key` need a write.
    pub(super) fn needs_write(&self, key: Key) -> bool {
        self.rule_for(key).is_some_and(|(_, rule)| {
            let rows = self.table.rows_at(key.port, key.ip);
            !writes_for_rule(rule, rows).is_empty()
        })
    }

    /// The wanted bindings come from the Node objects, and are `None` until those have been read.
    fn has_read_nodes(&self) -> bool {
        self.wanted.is_some()
    }

    fn rule_for(&self, key: Key) -> Option<(&Port, Rule)> {
        let port = self.ports.by_id.get(&key.port)?;
        let target = port.target.as_ref()?;
        if !self.may_bind(key.ip) {
            return None;
        }
        let wanted_binding = self.wanted_on_port(target, key.ip);
        let nodes_known = self.has_read_nodes();
        let rule = choose_rule(target.treatment, self.mode, wanted_binding, nodes_known);
        Some((port, rule))
    }

    /// Returns the desired state for `ip` on the port's bridge, or `None` if its rows should be
    /// deleted.
    pub(super) fn wanted_on_port(&self, target: &Target, ip: IpAddr) -> Option<WantedBinding> {
        let bridge = target.bridge.as_ref();
        let bindings = bridge.and_then(|bridge| self.wanted.as_ref()?.get(bridge));
        wanted_on_bridge(bindings, ip)
    }

    /// Adds the writes that `rule` requires at `key`, unless that row has a pending write, is in
    /// backoff or is already in the draft.
    fn draft_row<'a>(
        &self,
        key: Key,
        port: &Port,
        rule: Rule,
        rows: impl Iterator<Item = &'a StoredRow> + Clone,
        draft: &mut Draft,
    ) {
        let writes = writes_for_rule(rule, rows);
        if writes.is_empty() {
            return;
        }
        let must_wait =
            self.writer.is_busy(key, draft.now) || self.backoff_until(key, draft.now).is_some();
        if must_wait {
            return;
        }
        let is_new_in_draft = draft.keys.insert(key);
        if !is_new_in_draft {
            return;
        }

        for (write, reason) in writes {
            // An insert needs a guard, which fails the transaction if the port no longer exists.
            if let RowWrite::Insert { .. } = write {
                let port_row = port.target.as_ref().and_then(|target| target.port_row);
                let is_in_backoff = port.backoff_until.is_some_and(|until| draft.now < until);
                if is_in_backoff {
                    continue;
                }
                let Some(port_row) = port_row else {
                    continue;
                };
                draft.guards.entry(key.port).or_insert_with(|| Guard {
                    port_row,
                    port: Arc::clone(&port.name),
                });
            }
            let operation = RowOperation::new(&port.name, key.ip, write, reason);
            if !write.is_delete_for_replacement(reason) {
                draft.row_count += 1;
            }
            draft.operations.push((key, operation));
        }
    }

    fn start_batch(&mut self, draft: Draft, urgency: Urgency) -> Option<Batch> {
        let guards = draft.guards.into_values().collect();
        self.writer
            .start_batch(urgency, guards, draft.operations, draft.now)
    }
}
