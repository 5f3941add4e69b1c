//! Copies a binding to a follower that keeps reaching the neighbour through the shared lookup,
//! subject to a per-follower row limit.
//!
//! The shared lookup is a set of flows that lets a follower without a row use the source's binding.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{Mirror, evaluate::NeighbourView};
use crate::{
    base::time::Now,
    mirroring::mirror::{
        decide::is_expired,
        queue::Cause,
        reasons::Skip,
        row_key::{Key, Slot},
    },
    neighbours::Decision,
};

impl Mirror {
    /// Sets the `(external port, neighbour)` pairs that need a row. Pass `None` if the lookup is
    /// not in use. Followers at their row limit are skipped and continue to use the lookup.
    pub fn set_shared_lookup(&mut self, pairs_in_use: Option<&[(Arc<str>, IpAddr)]>, now: Now) {
        self.rows_needed_by_lookup =
            pairs_in_use.map(|pairs_in_use| self.queue_missing_copies(pairs_in_use, now));
    }

    /// Sets whether followers without a row may use the source's binding for `ip`, or get a copy.
    pub fn set_shared(&mut self, ip: IpAddr, is_shared: bool) {
        if is_shared {
            self.unshared.remove(&ip);
        } else {
            self.unshared.insert(ip);
        }
    }

    /// Whether followers without a row may use the other routers' MAC for `ip`, or get a copy.
    pub(super) fn is_shared(&self, ip: IpAddr) -> bool {
        match self.decision(ip) {
            Some(Decision::Pending {
                is_shared: false, ..
            }) => false,
            _ => !self.unshared.contains(&ip),
        }
    }

    /// Queues a copy for each pair that lacks one and fits within its follower's row limit.
    fn queue_missing_copies(
        &mut self,
        pairs_in_use: &[(Arc<str>, IpAddr)],
        now: Now,
    ) -> BTreeSet<Key> {
        // A follower has one row per neighbour, so the neighbour limit is also its row limit.
        let row_limit = self.admission.max;
        let mut admitted = BTreeSet::new();
        // Counting scans the whole table, so only do it when needed.
        let mut row_counts = None;

        // Followers that have dropped below the limit are no longer full.
        if !self.followers_at_row_limit.is_empty() {
            let counts = row_counts.insert(self.row_counts_excluding_next_hops());
            self.followers_at_row_limit.retain(|port| {
                let row_count = self.table.slot_of(port).and_then(|slot| counts.get(&slot));
                row_count.is_some_and(|count| *count >= row_limit)
            });
        }

        for (port, ip) in pairs_in_use {
            let key = self.table.slot_of(port).map(|slot| Key { ip: *ip, slot });
            let Some(key) = key.filter(|key| self.lacks_copy(*key, now)) else {
                continue;
            };
            let row_count = row_counts
                .get_or_insert_with(|| self.row_counts_excluding_next_hops())
                .entry(key.slot)
                .or_default();
            if *row_count < row_limit {
                *row_count += 1;
                admitted.insert(key);
                self.queue.push(key.ip, Cause::Backfill, key.slot);
            } else {
                let limit_reached = Skip::NoPlace;
                self.counters.skips.add(limit_reached, 1);
                self.followers_at_row_limit.insert(Arc::clone(port));
            }
        }
        admitted
    }

    /// Returns the external ports of followers that hit their row limit and were still full at the
    /// last [`set_shared_lookup`](Self::set_shared_lookup) call.
    #[must_use]
    pub const fn followers_at_row_limit(&self) -> &BTreeSet<Arc<str>> {
        &self.followers_at_row_limit
    }

    /// Returns whether the row is missing, can be copied from the source, and is not already
    /// mirrored to all followers.
    fn lacks_copy(&self, key: Key, now: Now) -> bool {
        let has_live_source_row = |view: NeighbourView| {
            view.has_source_row && !is_expired(&view.source_binding, view.source_threshold, now)
        };
        !self.table.contains(key)
            && !self.is_copied_to_all(key.ip)
            && self.is_shared(key.ip)
            && self
                .neighbour_view(key.ip, now)
                .is_ok_and(has_live_source_row)
    }

    fn row_counts_excluding_next_hops(&self) -> HashMap<Slot, usize> {
        let on_link = &self.group.members.on_link;
        let ips = self.table.ips().filter(|ip| !on_link.is_next_hop(*ip));
        let mut row_counts = HashMap::new();
        for (slot, _) in ips.flat_map(|ip| self.table.rows_for(ip)) {
            *row_counts.entry(slot).or_default() += 1;
        }
        row_counts
    }

    /// The first follower, at `from.slot` or later, that needs a copy for `from.ip`.
    pub(super) fn next_follower_needing_copy(&self, from: Key) -> Option<Slot> {
        let used = self.rows_needed_by_lookup.as_ref();
        let next_used = used.and_then(|rows| rows.range(from..).next());
        let next_in_burst = self.burst_copies.range(from..).next().map(|(key, _)| key);
        let next = next_used.into_iter().chain(next_in_burst).min()?;
        if next.ip == from.ip {
            Some(next.slot)
        } else {
            None
        }
    }

    /// Whether a follower without a row uses the source's binding.
    #[must_use]
    pub(crate) const fn has_shared_lookup(&self) -> bool {
        self.rows_needed_by_lookup.is_some()
    }

    /// The MAC that a follower without a row sends to.
    #[must_use]
    pub fn shared_mac(&self, ip: IpAddr) -> Option<Mac> {
        let mac = self.table.source_binding(ip)?.mac;
        let pinned = self.decision(ip).filter(|decision| decision.is_pinned());
        let mac = pinned.map_or(mac, Decision::follower_mac);
        let is_shared = self.has_shared_lookup()
            && !self.is_undecided(ip)
            && self.is_shared(ip)
            && self.group.members.exclusion_reason(ip, mac).is_none();
        if is_shared { Some(mac) } else { None }
    }

    /// Returns the addresses for which the lookup must not use the source's row, each with the MAC
    /// to use instead. With `None`, followers resolve the address themselves.
    pub fn lookup_exceptions(&self) -> impl Iterator<Item = (IpAddr, Option<Mac>)> {
        self.kept_macs()
            .filter(|(ip, _)| !self.is_undecided(*ip) && !self.unshared.contains(ip))
            .map(|(ip, mac)| (ip, self.is_shared(ip).then_some(mac)))
            .chain(self.undecided_addresses().map(|ip| (ip, None)))
            .chain(self.unshared.iter().map(|ip| (*ip, None)))
    }

    /// Returns the MACs that the followers must keep using, whatever the source's row says. The
    /// mirror pins them because that row may hold a MAC that it has not accepted.
    pub(crate) fn kept_macs(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        let source_has_row = |ip| {
            self.group
                .source
                .is_some_and(|slot| self.table.contains(Key { ip, slot }))
        };
        self.decisions
            .iter()
            .filter(|(_, (decision, _))| decision.is_pinned())
            .map(|(ip, (decision, _))| (*ip, decision.follower_mac()))
            .filter(move |(ip, _)| source_has_row(*ip))
    }
}
