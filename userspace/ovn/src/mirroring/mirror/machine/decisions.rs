//! Follows the neighbour table's decisions, and tells the table what the rows hold.

use std::{collections::BTreeSet, mem, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::Mirror;
use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        binding_row::SourceBinding,
        members::Member,
        queue::Cause,
        row_key::{Key, Slot},
    },
    neighbours::{Decision, Event, NeighbourTable, StaticBinding, View},
};

/// How often a row is evaluated again while a probe delays its write.
const PENDING_RECHECK_MS: u64 = 1_000;

impl Mirror {
    /// Makes the rows for `ip` follow `decision`, or else the source's row. This may correct
    /// existing rows but never inserts any.
    pub fn follow(&mut self, ip: IpAddr, decision: Option<Decision>, now: Now) {
        let decision = decision.filter(|decision| self.is_mirrored(ip, decision.follower_mac()));
        let new_mac = decision.map(Decision::follower_mac);
        if decision.is_some_and(|decision| !decision.is_disputed()) {
            self.end_undecided(ip);
        }
        let old_binding = self.effective_binding(ip);
        if !matches!(decision, Some(Decision::Pending { .. })) {
            self.new_to_source.remove(&ip);
        } else if old_binding.is_none() {
            self.new_to_source.insert(ip);
        }
        let old_mac = self.follower_mac(ip).or_else(|| self.row_mac(ip, new_mac));
        let previous = match decision {
            Some(decision) => self.decisions.insert(ip, (decision, now.at)),
            None => self.decisions.remove(&ip),
        };
        if previous.is_none() && decision.is_none() {
            return;
        }

        if old_binding.is_some() {
            self.on_source_change(ip, old_binding, now);
        } else if let (Some(old_mac), Some(new_mac)) = (old_mac, new_mac)
            && old_mac != new_mac
        {
            self.record_move(ip, old_mac, new_mac, now);
        }
        // Once the MAC is decided, correct every router's row without further delay.
        if self.source_mac(ip).is_some() {
            self.repair_delays.clear_for(ip);
            self.queue.push(ip, Cause::MacChange, Slot::FIRST);
        }
    }

    /// Makes all rows follow the source's row again, because the neighbour table is gone.
    pub fn forget_decisions(&mut self, now: Now) {
        self.unshared.clear();
        while let Some(&ip) = self.decisions.keys().next() {
            self.follow(ip, None, now);
        }
    }

    /// Drains the changes that OVN has made to the source's rows for addresses with a decision.
    /// Pass them to the neighbour table before the next batch.
    pub fn take_source_events(&mut self) -> Vec<(IpAddr, Event)> {
        mem::take(&mut self.source_events)
    }

    pub(super) fn record_source_event(&mut self, ip: IpAddr, event: Event) {
        if self.decisions.contains_key(&ip) {
            self.source_events.push((ip, event));
        }
    }

    /// Returns the announcements that the eBPF program has counted, and `table` has missed.
    ///
    /// Checks the IPv4 addresses with a recent claim, and all addresses for which only followers
    /// have rows. `observed_macs` returns the MACs seen for an address and when each was last seen.
    pub fn missed_claims<I: Iterator<Item = (Mac, Millis)>>(
        &self,
        table: &NeighbourTable,
        observed_macs: impl Fn(IpAddr) -> I,
        now: Now,
    ) -> Vec<(IpAddr, Mac)> {
        // After a claim from a localnet port, eBPF does not report the previous owner taking the
        // address back. Only IPv4 needs recovery: an NA still triggers a packet-in, but a
        // gratuitous ARP request does not.
        let claimed = table
            .recent_decisions(now.at)
            .filter(|(ip, _)| ip.is_ipv4())
            .map(|(ip, at)| (ip, now.wall_ms_of(at)));
        let mut missed = Vec::new();
        for (ip, timestamp) in self.unknown_to_source().chain(claimed) {
            // Use the last MAC that eBPF saw, unless the row or claim is newer. In that case it may
            // have come from a frame on a port that eBPF does not observe.
            if let Some((mac, seen_at)) = observed_macs(ip).max_by_key(|(_, at)| *at)
                && now.wall_ms_of(seen_at) > timestamp
                && self.mac_chosen_at(ip).is_none_or(|at| at <= seen_at)
                && !table.rejects(ip, mac)
                && let Some(in_use) = self
                    .follower_mac(ip)
                    .or_else(|| self.row_mac(ip, Some(mac)))
                && in_use != mac
            {
                missed.push((ip, mac));
            }
        }
        missed
    }

    pub(super) fn decision(&self, ip: IpAddr) -> Option<Decision> {
        self.decisions.get(&ip).map(|(decision, _)| *decision)
    }

    /// Returns the MAC that followers should use, or `None` to follow the source's row.
    pub(super) fn follower_mac(&self, ip: IpAddr) -> Option<Mac> {
        self.decision(ip).map(Decision::follower_mac)
    }

    /// The MAC to write into the source's row, if any.
    pub(super) fn source_mac(&self, ip: IpAddr) -> Option<Mac> {
        self.decision(ip)?.source_mac()
    }

    /// Returns the time at which the neighbour's MAC was decided, unless a probe is pending.
    pub(super) fn mac_chosen_at(&self, ip: IpAddr) -> Option<Millis> {
        let (decision, at) = self.decisions.get(&ip)?;
        decision.source_mac().map(|_| *at)
    }

    /// Whether the source and the followers may have different MACs on purpose.
    pub(super) fn is_disputed(&self, ip: IpAddr) -> bool {
        self.decision(ip).is_some_and(Decision::is_disputed)
    }

    /// Returns when rows may change to `mac`, if a probe or flapping is delaying that.
    pub(super) fn mac_delayed_until(&self, ip: IpAddr, mac: Mac, now: Millis) -> Option<Millis> {
        match self.decision(ip) {
            Some(Decision::Pending { .. }) => Some(now.after(PENDING_RECHECK_MS)),
            _ => self.flaps.delayed_until(ip, mac, now),
        }
    }

    /// The source's binding for `ip`, with the MAC that the neighbour table has decided on, if any.
    pub(super) fn effective_binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let mut binding = self.table.source_binding(ip)?;
        binding.mac = self.follower_mac(ip).unwrap_or(binding.mac);
        Some(binding)
    }

    /// Returns the router for `key` if the mirror may set the MAC in its row. Followers are always
    /// writable. The source is only writable while a decision overrides its MAC.
    pub(super) fn writable_router(&self, key: Key) -> Option<&Member> {
        if self.group.source == Some(key.slot) {
            self.source_mac(key.ip)
                .and(self.group.members.source.as_ref())
        } else {
            self.group.followers.get(&key.slot)
        }
    }
}

impl View for Mirror {
    fn row_mac(&self, ip: IpAddr, sender: Option<Mac>) -> Option<Mac> {
        if let Some(binding) = self.table.source_binding(ip) {
            // The source's MAC has no precedence while the address is undecided, so the table must
            // not defend that MAC against a stray frame from one that followers have.
            let is_equal_rival =
                |mac: &Mac| self.is_undecided(ip) && self.table.macs(ip).contains(mac);
            return Some(sender.filter(is_equal_rival).unwrap_or(binding.mac));
        }
        self.table
            .non_source_macs(ip)
            // Skip rows without a valid MAC.
            .flatten()
            .find(|mac| Some(*mac) != sender)
    }

    fn macs_in_use(&self, ip: IpAddr) -> BTreeSet<Mac> {
        let mut macs = self.table.macs(ip);
        macs.extend(self.shared_mac(ip));
        macs
    }

    fn all_rows_have(&self, ip: IpAddr, mac: Mac) -> bool {
        let mut rows = self.table.rows_for(ip);
        self.synced
            && rows.all(|(slot, row_mac)| row_mac == Some(mac) || !self.group.contains(slot))
    }

    fn is_mirrored(&self, ip: IpAddr, mac: Mac) -> bool {
        self.ever_synced && self.group.members.exclusion_reason(ip, mac).is_none()
    }

    fn static_binding(&self, _: IpAddr) -> Option<StaticBinding> {
        None
    }
}
