//! Tracks ARP requests and NS from followers that resolve a neighbour themselves, so that the
//! mirror does not race with OVN to create their rows.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::Mirror;
use crate::{base::time::Now, mirroring::mirror::row_key::Key, neighbours::Decision};

/// If the router's row is older than this, its ARP request or NS is treated as OVN probing a known
/// neighbour.
const PROBE_AFTER_MS: i64 = 1_000;

impl Mirror {
    /// Records an ARP request or NS from the follower on `port`. The resolver forwards the reply
    /// and OVN creates the row, so the mirror delays its own insert. If the request is not a
    /// repeat, returns the MAC that the source has for the neighbour, if any.
    ///
    /// Probes to known neighbours only increment a counter. `is_probe` marks unicast ones. Up to
    /// 26.03.2, OVN broadcasts its probes, so those are recognised by the age of the row.
    pub fn request(&mut self, port: &str, ip: IpAddr, is_probe: bool, now: Now) -> Option<Mac> {
        let slot = self
            .table
            .slot_of(port)
            .filter(|slot| self.group.followers.contains_key(slot))?;
        let key = Key { ip, slot };
        let timestamp = self.table.timestamp(key);
        let has_established_row =
            timestamp.is_some_and(|at| now.wall_ms.saturating_sub(at) > PROBE_AFTER_MS);
        if is_probe || has_established_row {
            self.counters.probes += 1;
            return None;
        }

        self.counters.count_request();
        if timestamp.is_some() {
            // The row arrived before the packet-in, so the wait is recorded as 0 ms.
            let row_wait_times = &mut self.counters.answer;
            row_wait_times.record(0);
            return None;
        }

        let known_mac = self
            .neighbour_view(ip, now)
            .ok()
            .map(|view| view.source_binding.mac);
        let is_new = self.requests.learning_deadline(key, now.at).is_none();
        let deadline = self.requests.record_request(key, now.at)?;
        // An unanswered request stops delaying writes once its deadline has passed.
        if now.at < deadline {
            self.recheck_timers.schedule(ip, deadline);
        }
        known_mac.filter(|_| is_new && self.is_shared(ip))
    }

    /// Whether the follower on `port` requests `ip` only because of steering: the source has
    /// already learnt it, so the follower would otherwise have a row too. That does not hold if the
    /// follower's row was deleted, or if the source has its row only from a stray request.
    ///
    /// An ARP proxy may reply to such a request with its own MAC and overwrite a correct row.
    pub(crate) fn is_extra_request(&self, port: &str, ip: IpAddr) -> bool {
        let key = self.table.slot_of(port).map(|slot| Key { ip, slot });
        let is_from_stray_request = self.new_to_source.contains(&ip) && !self.is_shared(ip);
        key.is_some_and(|key| {
            self.table.source_binding(ip).is_some()
                && !is_from_stray_request
                && !self.is_undecided(ip)
                && !self.table.contains(key)
                && !self.repair_delays.awaits_reinsertion(key)
        })
    }

    /// Whether the follower on `port` has the source's MAC for `ip`, or the MAC that the followers
    /// keep against the source's. An undecided address has neither, because any reply may decide it.
    pub(crate) fn has_current_row(&self, port: &str, ip: IpAddr) -> bool {
        let (Some(slot), Some(source)) = (self.table.slot_of(port), self.table.source_binding(ip))
        else {
            return false;
        };
        let has_mac = |mac| {
            let row = self.table.follower_row(Key { ip, slot }, mac);
            row.is_some_and(|row| row.mac == Some(mac))
        };
        // A busy agent can see a reply in the source's row before it sees the request.
        let kept_mac = match self.decision(ip) {
            Some(Decision::Pending { mac, .. } | Decision::Keep(mac)) => Some(mac),
            _ => None,
        };
        (has_mac(source.mac) || kept_mac.is_some_and(has_mac)) && !self.is_undecided(ip)
    }

    /// Drains the neighbours whose source binding was added or changed while a follower was
    /// waiting for them. At most 64 are collected between calls.
    pub fn take_resolved(&mut self) -> BTreeMap<IpAddr, Mac> {
        std::mem::take(&mut self.resolved)
    }

    /// Returns the neighbours that only followers have rows for, along with the newest row
    /// timestamp in ms since the epoch.
    pub(crate) fn unknown_to_source(&self) -> impl Iterator<Item = (IpAddr, i64)> {
        self.table
            .ips()
            .filter(|ip| self.table.source_binding(*ip).is_none())
            .filter_map(|ip| {
                let newest = self
                    .table
                    .rows_for(ip)
                    .filter_map(|(slot, _)| self.table.timestamp(Key { ip, slot }))
                    .max()?;
                Some((ip, newest))
            })
    }

    /// Returns whether every follower should have a row for `ip`. If not, OVN is responsible for
    /// creating and refreshing the rows.
    pub(super) fn is_copied_to_all(&self, ip: IpAddr) -> bool {
        let is_for_all_followers = self.group.members.is_for_all(ip);
        is_for_all_followers && self.admission.is_admitted(ip)
    }
}
