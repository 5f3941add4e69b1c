//! Updates the static binding state machine when target ports, node IPs, rows or the northbound
//! connection change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::{BatchingWindow, StaticBindings};
use crate::{
    base::time::Millis,
    mirroring::{
        statics::{
            Owner, StaticRow, Target, Treatment, WantedBindings,
            keep_or_delete::{StoredRow, is_applied},
            known_ports::{Key, Port, PortId},
            static_settings::Mode,
            wanted::BridgeBindings,
        },
        writer::Origin,
    },
};

/// Maximum number of rows in backoff because another client keeps changing them. Any further rows
/// are corrected without backoff.
const MAX_CONTESTED_ROWS: usize = 10_000;

impl StaticBindings {
    /// Replaces the set of managed router ports. Rows for new ports must already be loaded, or
    /// duplicates will be inserted.
    pub fn set_targets(&mut self, targets: &[Target], now: Millis) {
        self.targets_known = true;
        // Starts with all current targets. Those that are still listed are removed below.
        let mut dropped_targets: BTreeSet<PortId> = self
            .ports
            .by_id
            .iter()
            .filter(|(_, port)| port.target.is_some())
            .map(|(id, _)| *id)
            .collect();
        let mut must_reevaluate_all_ips = false;
        for target in targets {
            let id = self.ports.intern(&target.port);
            dropped_targets.remove(&id);
            let Some(port) = self.ports.by_id.get_mut(&id) else {
                continue;
            };
            if port.target.as_ref() == Some(target) {
                continue;
            }
            port.target = Some(target.clone());
            port.missing_port_failures = 0;
            port.backoff_until = None;
            // The port has changed, so its existing backoffs no longer apply.
            self.contested_rows.forget(|key| key.port == id);
            self.writer.refused.forget(|key| key.port == id);
            must_reevaluate_all_ips |= !self.needs_cleanup(id);
            self.update_cleanup_queue(id);
        }

        if must_reevaluate_all_ips && self.synced {
            self.changed_ips.append(&mut self.all_ips());
            self.extend_window(now);
        }
        for id in dropped_targets {
            if let Some(port) = self.ports.by_id.get_mut(&id) {
                port.target = None;
            }
            self.ports_to_clean_up.remove(&id);
            self.ports.remove_if_unused(id);
        }
    }

    /// Replaces the desired bindings. `None` means that the nodes are unknown. The only writes in
    /// that state are deletions for `Mode::Withdraw` and for ports that need cleanup.
    pub fn set_wanted(&mut self, wanted: Option<&WantedBindings>, now: Millis) {
        let Some(wanted) = wanted else {
            self.wanted = None;
            return;
        };
        let previous = self.wanted.as_ref();
        let changed = previous.and_then(|previous| changed_ips(previous, &wanted.bridges));
        if changed.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }
        self.wanted = Some(wanted.bridges.clone());
        if self.synced {
            let mut changed = changed.unwrap_or_else(|| self.all_ips());
            self.changed_ips.append(&mut changed);
            self.extend_window(now);
        }
    }

    /// Sets whether static bindings are written, retained or deleted. [`Mode::Withdraw`] takes
    /// effect immediately, and other modes when the batching window closes.
    pub fn set_mode(&mut self, mode: Mode, now: Millis) {
        if self.mode == mode {
            return;
        }
        self.mode = mode;
        if !self.synced {
            return;
        }
        let mut ips = self.all_ips();
        if mode == Mode::Withdraw {
            self.changed_ips.clear();
            self.window = None;
            self.ready_ips.append(&mut ips);
        } else {
            self.changed_ips.append(&mut ips);
            self.extend_window(now);
        }
    }

    /// Evaluates `ip` in the next transaction, bypassing the batching window.
    pub fn expedite(&mut self, ip: IpAddr) {
        if self.synced {
            self.ready_ips.insert(ip);
        }
    }

    /// Stores a new or changed `Static_MAC_Binding` row, and schedules a write if one is now
    /// needed.
    pub fn upsert(&mut self, row: &StaticRow, now: Millis) {
        let port = self.ports.intern(&row.port);
        let Some(ip) = row.ip else {
            // The address is unparseable, so the row is only counted.
            self.remove(row.uuid, now);
            // `remove` forgets an unmanaged port along with its last row, so intern it again.
            let port = self.ports.intern(&row.port);
            self.unparseable_rows.insert(row.uuid, port);
            self.increment_counts(port, None);
            return;
        };

        let previous_port_and_owner = self.port_and_owner(row.uuid);
        let moved_from = self.table.put(port, ip, row.into());
        let key = Key { port, ip };
        self.increment_counts(port, self.counted_owner(ip, row.owner));
        if let Some((port, owner)) = previous_port_and_owner {
            self.decrement_counts(port, owner);
        }
        if let Some(previous_port) = self.unparseable_rows.remove(&row.uuid) {
            self.decrement_counts(previous_port, None);
        }

        self.writer.refused.release(&key);
        self.on_row_change(key, now);
        if let Some((port, ip)) = moved_from {
            self.on_row_gone(port, ip, now);
        }
    }

    /// Takes over an unmarked row that an earlier neighsteer release wrote, so that it may be
    /// replaced or deleted. Does nothing if the row no longer has this MAC.
    pub fn adopt(&mut self, uuid: Uuid, mac: Option<Mac>) {
        let Some((port, ip, row)) = self.table.find(uuid) else {
            return;
        };
        let can_adopt = row.owner == Owner::Foreign && row.mac == mac && self.may_bind(ip);
        if !can_adopt {
            return;
        }
        let owner = Owner::Earlier;
        self.table.put(port, ip, StoredRow { uuid, mac, owner });
        self.increment_counts(port, Some(owner));
        self.decrement_counts(port, Some(Owner::Foreign));
        if self.synced {
            self.requeue(Key { port, ip });
        }
    }

    /// Forgets a deleted `Static_MAC_Binding` row, and schedules an insert if the row is still
    /// needed.
    pub fn remove(&mut self, uuid: Uuid, now: Millis) {
        if let Some((_, owner)) = self.port_and_owner(uuid)
            && let Some((port, ip)) = self.table.remove(uuid)
        {
            self.decrement_counts(port, owner);
            self.on_row_gone(port, ip, now);
        } else if let Some(port) = self.unparseable_rows.remove(&uuid) {
            self.decrement_counts(port, None);
        }
    }

    /// Marks the snapshot as complete: all rows are known, and writing starts or resumes.
    pub fn on_synced(&mut self, now: Millis) {
        if self.synced {
            return;
        }
        self.synced = true;
        self.table.shrink();
        self.writer.on_connect(now);
        self.changed_ips = self.all_ips();
        self.extend_window(now);
        let ports: Vec<PortId> = self.ports.by_id.keys().copied().collect();
        for port in ports {
            self.update_cleanup_queue(port);
        }
    }

    /// Stops writing until `on_synced`, because the northbound connection is lost. Keeps the known
    /// rows, and drops the pending writes: all rows are evaluated again after the next snapshot.
    pub fn on_disconnect(&mut self) {
        self.synced = false;
        self.writer.on_disconnect(&mut self.counters.errors);
        self.window = None;
        self.changed_ips.clear();
        self.ready_ips.clear();
        self.ports_to_clean_up.clear();
    }

    /// Returns whether we may bind `ip`. Only masquerade addresses are excluded.
    pub(super) fn may_bind(&self, ip: IpAddr) -> bool {
        !self.settings.masquerade.contains(ip)
    }

    /// Whether our rows for `port` must be deleted immediately.
    pub(super) fn needs_cleanup(&self, port: PortId) -> bool {
        self.ports.by_id.get(&port).is_some_and(Port::needs_cleanup)
    }

    /// Opens or extends the batching window.
    pub(super) fn extend_window(&mut self, now: Millis) {
        let first = self.window.map_or(now, |window| window.first);
        self.window = Some(BatchingWindow { first, last: now });
    }

    /// Handles a change to the rows at `key`, scheduling a write if needed. Backs off if another
    /// client keeps changing them.
    pub(super) fn on_row_change(&mut self, key: Key, now: Millis) {
        if !self.synced {
            return;
        }
        let origin = self
            .writer
            .on_row_update(key, |write| is_applied(&self.table, key, write));
        match origin {
            Origin::WriteInFlight => return,
            Origin::OurWrite => {
                self.on_write_observed(key, now);
                return;
            }
            Origin::OtherClient if !self.needs_write(key) => {
                self.finish_port_cleanup(key.port);
                return;
            }
            Origin::OtherClient => {}
        }
        if self.needs_cleanup(key.port) {
            self.ports_to_clean_up.insert(key.port);
            return;
        }

        self.schedule_correction(key, now);
    }

    /// Schedules a write for a row that another client has changed, backing off if this recurs.
    fn schedule_correction(&mut self, key: Key, now: Millis) {
        self.counters.contested += 1;
        if self.contested_rows.len() < MAX_CONTESTED_ROWS || self.contested_rows.has(&key) {
            let no_jitter = 0;
            // Skip the backoff for the first correction. Correction N waits as long as retry N + 1,
            // so the delay starts at four times the initial one and doubles up to its limit.
            let delay_ms = |corrections: u32| match corrections {
                1 => 0,
                _ => self
                    .settings
                    .retry
                    .delay_ms(corrections.saturating_add(1), no_jitter),
            };
            let until = self.contested_rows.back_off(key, delay_ms, now);
            if until > now {
                self.retry_timers.schedule(key, until);
                return;
            }
        }
        self.changed_ips.insert(key.ip);
        self.extend_window(now);
    }

    /// Queues a row for evaluation, bypassing the batching window.
    pub(super) fn requeue(&mut self, key: Key) {
        if self.needs_cleanup(key.port) {
            self.update_cleanup_queue(key.port);
        } else {
            self.ready_ips.insert(key.ip);
        }
    }

    /// Schedules the immediate deletion of our rows at a port that needs cleanup, such as a deleted
    /// or recreated one. For any other port, cancels that deletion.
    fn update_cleanup_queue(&mut self, id: PortId) {
        if self.synced && self.needs_cleanup(id) {
            self.ports_to_clean_up.insert(id);
            self.finish_port_cleanup(id);
        } else {
            self.ports_to_clean_up.remove(&id);
        }
    }

    /// Schedules a write if one is needed after a row's removal, and forgets the port if it is no
    /// longer needed.
    fn on_row_gone(&mut self, port: PortId, ip: IpAddr, now: Millis) {
        self.on_row_change(Key { port, ip }, now);
        self.finish_port_cleanup(port);
    }

    /// Completes a port's cleanup once all our rows are gone and no write is in flight.
    ///
    /// A deleted port also stops being a target, because if it reappears on another chassis, its
    /// rows belong to the agent there. Ports that are unmanaged and empty are removed.
    pub(super) fn finish_port_cleanup(&mut self, id: PortId) {
        let is_cleaned_up = |port: &Port| port.our_rows == 0 && port.needs_cleanup();
        if self.synced
            && self.ports.by_id.get(&id).is_some_and(is_cleaned_up)
            && !self.is_port_busy(id)
        {
            self.ports_to_clean_up.remove(&id);
            if let Some(port) = self.ports.by_id.get_mut(&id)
                && port.treatment() == Some(Treatment::Gone)
            {
                port.target = None;
            }
        }
        self.ports.remove_if_unused(id);
    }

    /// Returns a stored row's port and the owner it is counted under, which is `None` for
    /// masquerade addresses.
    fn port_and_owner(&self, uuid: Uuid) -> Option<(PortId, Option<Owner>)> {
        let (port, ip, row) = self.table.find(uuid)?;
        Some((port, self.counted_owner(ip, row.owner)))
    }

    /// Returns the owner to count a row under, or `None` for masquerade addresses.
    fn counted_owner(&self, ip: IpAddr, owner: Owner) -> Option<Owner> {
        if self.may_bind(ip) { Some(owner) } else { None }
    }

    fn increment_counts(&mut self, port: PortId, owner: Option<Owner>) {
        if let Some(port) = self.ports.by_id.get_mut(&port) {
            port.rows += 1;
            if let Some(count) = port.counter_for(owner) {
                *count += 1;
            }
        }
    }

    fn decrement_counts(&mut self, id: PortId, owner: Option<Owner>) {
        if let Some(port) = self.ports.by_id.get_mut(&id) {
            port.rows = port.rows.saturating_sub(1);
            if let Some(count) = port.counter_for(owner) {
                *count = count.saturating_sub(1);
            }
        }
        self.ports.remove_if_unused(id);
    }

    /// Every address that is wanted or has rows.
    pub(super) fn all_ips(&self) -> BTreeSet<IpAddr> {
        self.wanted
            .iter()
            .flat_map(BTreeMap::values)
            .flat_map(|bridge| bridge.bindings.keys().copied())
            .chain(self.table.ips())
            .collect()
    }
}

/// The addresses whose wanted binding was added, removed or changed; `None` if the set of bridges
/// differs, so that any address may be affected.
fn changed_ips(
    previous: &BTreeMap<Arc<str>, BridgeBindings>,
    new: &BTreeMap<Arc<str>, BridgeBindings>,
) -> Option<BTreeSet<IpAddr>> {
    let mut changed = BTreeSet::new();
    if previous.keys().ne(new.keys()) {
        return None;
    }
    for (previous, new) in previous.values().zip(new.values()) {
        let previous = &previous.bindings;
        let new = &new.bindings;
        for (ip, binding) in new {
            if previous.get(ip) != Some(binding) {
                changed.insert(*ip);
            }
        }
        changed.extend(previous.keys().filter(|ip| !new.contains_key(ip)).copied());
    }
    Some(changed)
}
