//! Updates the mirror when rows change, group members change, or the southbound connection is lost
//! or restored.
//!
//! `RepairDelays` postpones rewriting a row that someone else has deleted or changed.
//! A neighbour is *admitted* if it fits within the limit on mirrored neighbours.
//!
//! A *slot* is a router port's numeric ID. A neighbour is queued for the followers from a given
//! slot onwards, so `Slot::FIRST` queues it for all of them.

use std::net::IpAddr;

use neighsteer_ovsdb::value::Uuid;

use super::{Mirror, PendingCopies};
use crate::{
    base::time::Now,
    mirroring::{
        mirror::{
            binding_row::{BindingRow, SourceBinding},
            members::GroupMembers,
            mirror_status::ClockState,
            queue::Cause,
            row_key::{Key, Slot},
        },
        writer,
    },
    neighbours::Event,
};

/// Maximum number of neighbours buffered for [`Mirror::take_resolved`].
const MAX_RESOLVED: usize = 64;

impl Mirror {
    /// Replaces the group's members. All of their rows must already be loaded, or the mirror will
    /// insert duplicates.
    pub fn set_group(&mut self, mut members: GroupMembers, now: Now) {
        // The caller chooses which followers get rows, unless the mirror was given a `Mode` that
        // decides this.
        if self.mode.is_some() {
            members.recipients = self.group.members.recipients;
        }
        let old_source = self.table.source;
        let Some(change) = self.group.replace(members, &mut self.table) else {
            return;
        };

        for slot in &change.removed {
            self.repair_delays.forget(*slot);
            self.writer.refused.forget(|key| key.slot == *slot);
            self.requests.forget(*slot);
        }
        if change.affects_all_rows {
            self.source_refreshes.clear();
        }
        let source_router = self.group.members.source.as_ref();
        let source_datapath = source_router.map(|router| router.datapath);
        self.table.source = self.group.source.zip(source_datapath);
        self.table
            .remove_unused_ports(|slot| self.group.contains(slot));
        self.choose_recipients();
        if !self.ever_synced {
            return;
        }

        if self.table.source == old_source {
            self.release_agreeing_addresses();
        } else {
            self.find_undecided();
        }
        if change.affects_all_rows {
            self.admit_all(now);
            self.queue_all_neighbours(Cause::Repair, Slot::FIRST);
        }
        if let Some(first_slot) = change.added.iter().min() {
            self.queue_all_neighbours(Cause::Backfill, *first_slot);
        }
        if let Some(first_slot) = change.age_changed.iter().min() {
            self.queue_all_neighbours(Cause::Recheck, *first_slot);
        }
        for ip in change.changed_node_ips {
            // Repair delays are obsolete now that the address has been added to or removed from
            // the node addresses.
            self.repair_delays.clear_for(ip);
            if let Some(source_binding) = self.table.source_binding(ip) {
                self.admit(ip, source_binding.mac, now);
            }
            self.queue.push(ip, Cause::Repair, Slot::FIRST);
        }
    }

    /// Queues every mirrored neighbour, for the followers in slot `from` and later slots.
    pub(super) fn queue_all_neighbours(&mut self, cause: Cause, from: Slot) {
        for ip in self.mirrored_ips() {
            self.queue.push(ip, cause, from);
        }
    }

    /// Returns the source's neighbours that followers have or should have rows for, with next hops
    /// first.
    fn mirrored_ips(&self) -> Vec<IpAddr> {
        let mut ips: Vec<IpAddr> = self
            .admission
            .ips()
            .filter(|ip| self.followers_have_or_need_rows(*ip))
            .collect();
        ips.sort_by_key(|ip| !self.group.members.on_link.is_next_hop(*ip));
        ips
    }

    /// Returns whether `ip` is copied to all followers, or a router besides the source has a row.
    fn followers_have_or_need_rows(&self, ip: IpAddr) -> bool {
        self.is_copied_to_all(ip) || self.table.has_non_source_rows(ip)
    }

    /// Stores a new or changed `MAC_Binding` row. If its port belongs to the group, also queues any
    /// resulting writes.
    pub fn upsert(&mut self, row: &BindingRow, now: Now) {
        let slot = self.table.intern_port(&row.port);
        let is_source = self.group.source == Some(slot);
        let previous_binding = self.effective_binding(row.ip);
        let old_source_row = self.table.source_binding(row.ip);
        self.table.put(slot, row);
        let key = Key { ip: row.ip, slot };
        // Find out whether this update echoes one of our own writes.
        let origin = self
            .writer
            .on_row_update(key, |write| self.table.is_redundant(key, write));

        if is_source {
            if row.mac.is_none() {
                self.counters.bad_rows.bad_mac += 1;
            }

            if self.synced && origin == writer::Origin::OtherClient {
                self.measure_clock_skew(row, old_source_row.as_ref(), now);
            }

            let has_new_mac = old_source_row.map(|old_row| old_row.mac) != row.mac;
            let has_learnt = has_new_mac && origin != writer::Origin::OurWrite;
            if has_learnt {
                self.record_source_event(row.ip, Event::SourceRow(row.mac));
            }
            self.update_undecided(row.ip, has_learnt);
            // Correct the source's row if an ARP or NDP frame has established a different MAC.
            let wanted_mac = self.source_mac(row.ip);
            if wanted_mac.is_some_and(|mac| row.mac != Some(mac)) {
                self.queue.push(row.ip, Cause::MacChange, Slot::FIRST);
            }
            self.on_source_change(row.ip, previous_binding, now);
            return;
        }

        // This is another router's row. Now that it exists, end any backoff or request for it.
        self.burst_copies.remove(&key);
        self.update_undecided(row.ip, /* has_source_learnt */ false);
        self.repair_delays.record_present(key);
        self.writer.refused.release(&key);
        if let Some(wait_ms) = self.requests.record_row_created(key, now.at) {
            self.counters.answer.record(wait_ms);
        }
        if origin == writer::Origin::WriteInFlight {
            // Our write is still in flight, so the row is evaluated once it completes.
            return;
        }

        if self.ever_synced
            && self.group.followers.contains_key(&slot)
            && let Ok(view) = self.neighbour_view(row.ip, now)
        {
            if self.synced && origin == writer::Origin::OtherClient {
                self.schedule_source_refresh(row, &view);
            }
            self.evaluate(key, &view);
        }
    }

    /// Compares this node's clock with the timestamp in `row`, if OVN has just written it.
    fn measure_clock_skew(&mut self, row: &BindingRow, old_row: Option<&SourceBinding>, now: Now) {
        let has_new_timestamp = old_row.is_none_or(|old_row| old_row.timestamp != row.timestamp);
        if has_new_timestamp && row.timestamp > 0 {
            self.clock = ClockState::from_age(now.wall_ms.saturating_sub(row.timestamp));
        }
    }

    /// Forgets a deleted `MAC_Binding` row. A follower's row may be inserted again after a delay.
    /// If it was the source's row, the followers keep theirs.
    pub fn remove(&mut self, uuid: Uuid, now: Now) {
        let Some((slot, ip)) = self.table.find(uuid) else {
            return;
        };
        let previous_binding = self.effective_binding(ip);
        self.table.remove(uuid);
        self.update_undecided(ip, /* has_source_learnt */ false);
        if self.group.source == Some(slot) {
            self.record_source_event(ip, Event::SourceRowDeleted);
            // Follower rows are kept, since they have their own traffic and timestamps.
            self.on_source_change(ip, previous_binding, now);
        } else {
            self.on_follower_row_gone(Key { ip, slot }, now);
        }
    }

    /// Marks the snapshot as complete, which lets the mirror start or resume writing. Rows that
    /// disagree now are left alone until the source learns another MAC or one is decided.
    pub fn on_synced(&mut self, now: Now) {
        if self.synced {
            return;
        }
        let is_first_sync = !self.ever_synced;
        self.synced = true;
        self.ever_synced = true;
        self.compare_at = now.at.after(self.settings.compare_ms);
        self.writer.on_connect(now.at);
        self.find_undecided();
        self.admit_all(now);
        for ip in self.mirrored_ips() {
            let mac = self.effective_binding(ip).map(|binding| binding.mac);
            let cause = if self.mode.is_some()
                && self.table.non_source_macs(ip).any(|other| other != mac)
            {
                // Rows with a wrong MAC come first, if the address is not undecided.
                Cause::MacChange
            } else if is_first_sync {
                Cause::Backfill
            } else {
                Cause::Recheck
            };
            self.queue.push(ip, cause, Slot::FIRST);
        }
    }

    /// Handles the loss of the southbound connection. Writing stops until `on_synced` is called.
    /// Stored rows are kept and in-flight writes are requeued.
    pub fn on_disconnect(&mut self) {
        self.synced = false;
        let rows = self.writer.on_disconnect(&mut self.counters.errors);
        self.requeue(rows);
    }

    /// Schedules the follower rows for evaluation if a row update or claim has changed the source's
    /// binding for `ip` from `before`. Stops copying the binding if it is gone.
    pub(super) fn on_source_change(&mut self, ip: IpAddr, before: Option<SourceBinding>, now: Now) {
        if !self.ever_synced {
            return;
        }
        let Some(source_binding) = self.effective_binding(ip) else {
            if self.follower_mac(ip).is_none() {
                self.recheck_timers.cancel(ip);
                self.pending_copies.remove(&ip);
            }
            // Nothing is reinserted without a source row, so the delays are no longer needed.
            self.repair_delays.clear_for(ip);
            self.schedule_admission_expiry(ip, now);
            return;
        };
        if !self.admit(ip, source_binding.mac, now) {
            return;
        }

        if before.is_none() {
            self.requests.record_source_row(ip, now.at);
            self.queue_burst_copies(ip);
            if self.is_copied_to_all(ip) && self.newly_copied.len() < MAX_RESOLVED {
                self.newly_copied.push(ip);
            }
        }
        let is_new_mac = before
            .as_ref()
            .is_none_or(|before| before.mac != source_binding.mac);
        if is_new_mac && self.requests.is_awaited(ip, now.at) && self.resolved.len() < MAX_RESOLVED
        {
            self.resolved.insert(ip, source_binding.mac);
        }

        let is_other_mac = |mac| mac != Some(source_binding.mac);
        let cause = match before {
            Some(before) if before == source_binding => return,
            // The row was only refreshed.
            Some(before) if before.mac == source_binding.mac => {
                self.repair_delays.clear_for(ip);
                self.recheck_timers
                    .schedule(ip, now.at.after(self.settings.coalesce_ms));
                return;
            }
            // The MAC has changed.
            Some(before) => {
                self.record_move(ip, before.mac, source_binding.mac, now);
                if let Some(until) = self.mac_delayed_until(ip, source_binding.mac, now.at) {
                    self.repair_delays.clear_for(ip);
                    self.recheck_timers.schedule(ip, until);
                    return;
                }
                Cause::MacChange
            }
            // The neighbour moved while the source had no row for it. Followers that still have one
            // will not resolve it again on their own.
            None if self.queue.resolves_on_demand
                && self.table.non_source_macs(ip).any(is_other_mac) =>
            {
                Cause::MacChange
            }
            None => Cause::NewBinding,
        };
        self.repair_delays.clear_for(ip);
        if !self.followers_have_or_need_rows(ip) {
            return;
        }
        self.pending_copies.entry(ip).or_insert(PendingCopies {
            seen_at: now.at,
            is_any_written: false,
        });
        self.queue.push(ip, cause, Slot::FIRST);
    }

    /// Schedules a deleted follower row for reinsertion, provided that the neighbour is mirrored to
    /// all followers and still has a source row.
    pub(super) fn on_follower_row_gone(&mut self, key: Key, now: Now) {
        let Some(follower) = self.group.followers.get(&key.slot) else {
            return;
        };
        let has_source_row = self.table.source_binding(key.ip).is_some();
        if !self.ever_synced || !has_source_row || !self.is_copied_to_all(key.ip) {
            return;
        }
        let threshold = follower.age_threshold_ms(key.ip);
        let cooldown = self.settings.cooldown(threshold);
        let until = self.repair_delays.record_deletion(key, cooldown, now.at);
        self.recheck_timers.schedule(key.ip, until);
    }
}
