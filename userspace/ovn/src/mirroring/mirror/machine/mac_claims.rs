//! Feeds ARP/NDP frames, probe results and timeouts into `NeighbourMacs`, and queues row updates
//! when a neighbour's MAC changes as a result.
//!
//! A *claim* is a frame that every router would learn from without steering, so it takes effect at
//! once. A *stray* frame would not have reached the followers, so the old MAC is probed first.

use std::net::IpAddr;

use super::Mirror;
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::mirror::{
        binding_row::SourceBinding,
        members::Member,
        neighbour_macs::MacEvent,
        queue::Cause,
        row_key::{Key, Slot},
    },
    model::gateway::announcement::Announcement,
};

impl Mirror {
    /// Handles a frame from `ip`, or a timeout. This may correct existing rows but never inserts
    /// any.
    pub(crate) fn on_mac_event(&mut self, ip: IpAddr, mut event: MacEvent, now: Now) {
        let sender_mac = event.sender();
        let is_excluded = |mac| self.group.members.exclusion_reason(ip, mac).is_some();
        if !self.ever_synced || sender_mac.is_some_and(is_excluded) {
            return;
        }

        let old_binding = self.effective_binding(ip);
        let old_mac = self.mac_in_use(ip, old_binding.as_ref(), sender_mac);
        if let MacEvent::Stray(mac, _) | MacEvent::Reply(mac) = event
            && (old_mac.is_some_and(is_excluded) || !self.table.has_rows(ip))
        {
            // None of the routers has an old MAC worth probing.
            event = MacEvent::Claim(mac);
        }
        if !self.macs.apply(ip, event, old_mac, now.at) {
            return;
        }

        if old_binding.is_some() {
            self.on_source_change(ip, old_binding, now);
        } else if let Some(old_mac) = old_mac
            && let Some(new_mac) = self.macs.follower_mac(ip)
            && old_mac != new_mac
        {
            self.record_move(ip, old_mac, new_mac, now);
        }
        // If a frame has determined the MAC, correct every router's row without further delay.
        if self.macs.mac_chosen_at(ip).is_some() {
            self.repair_delays.clear_for(ip);
            self.queue.push(ip, Cause::MacChange, Slot::FIRST);
        }
    }

    /// Returns the MAC that the followers use for `ip`. This is the MAC set by an earlier frame or,
    /// failing that, the source's. Without either, it is the first MAC in another router's row that
    /// differs from `sender_mac`.
    fn mac_in_use(
        &self,
        ip: IpAddr,
        source_binding: Option<&SourceBinding>,
        sender_mac: Option<Mac>,
    ) -> Option<Mac> {
        if let Some(mac) = self.macs.follower_mac(ip) {
            return Some(mac);
        }
        if let Some(binding) = source_binding {
            return Some(binding.mac);
        }
        self.table
            .non_source_macs(ip)
            // Skip rows without a valid MAC.
            .flatten()
            .find(|mac| Some(*mac) != sender_mac)
    }

    /// Returns the addresses and old MACs that need probing. Pass the results to
    /// [`Self::on_probe_result`].
    #[doc(hidden)]
    pub fn take_probes(&mut self, now: Now) -> Vec<(IpAddr, Mac)> {
        let mut probes = Vec::new();
        while let Some(ip) = self.macs.timers.pop(now.at) {
            self.on_mac_event(ip, MacEvent::Timeout, now);
            if let Some(mac) = self.macs.request_probe(ip, now.at) {
                probes.push((ip, mac));
            }
        }
        probes
    }

    /// Returns whether the mirror is waiting for a probe result for this MAC.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_probe(&self, ip: IpAddr, mac: Mac) -> bool {
        self.macs.probed_mac(ip) == Some(mac)
    }

    /// Applies a probe result if the mirror is still waiting for it.
    #[doc(hidden)]
    pub fn on_probe_result(&mut self, ip: IpAddr, mac: Mac, is_reachable: bool, now: Now) {
        if self.awaits_probe(ip, mac) {
            let event = if is_reachable {
                MacEvent::Reply(mac)
            } else {
                MacEvent::Unreachable
            };
            self.on_mac_event(ip, event, now);
        }
    }

    /// Records a request sent by the agent itself. Replies to it must not update rows as ordinary
    /// replies do, because the routers would not have seen them without the agent.
    #[doc(hidden)]
    pub fn note_own_request(&mut self, ip: IpAddr, is_unicast: bool, now: Now) {
        // The source and the followers deliberately use different MACs, and no probe is running.
        let routers_keep_different_macs =
            self.macs.is_disputed(ip) && self.macs.probed_mac(ip).is_none();
        if !is_unicast || routers_keep_different_macs {
            self.macs.expect_replies(ip, now.at);
        }
    }

    /// Updates all rows for `ip` to the MAC that healing discovered.
    ///
    /// Set `is_old_mac_dead` if the old MAC no longer works. Later replies are then applied without
    /// a probe, since the address may have moved again. If such a reply came from a proxy, healing
    /// reverts the change.
    #[doc(hidden)]
    pub fn heal(&mut self, ip: IpAddr, mac: Mac, is_old_mac_dead: bool, now: Now) {
        if is_old_mac_dead {
            self.macs.forget_request(ip);
        }
        self.on_mac_event(ip, MacEvent::Claim(mac), now);
    }

    /// Returns whether the sender's MAC is being withheld from any router. If so, `frame` must not
    /// trigger a redirect.
    #[doc(hidden)]
    #[must_use]
    pub fn rejects(&self, frame: &Announcement) -> bool {
        let (ip, mac) = frame.sender();
        self.macs.rejects(ip, mac)
    }

    /// Recovers missed announcements by deriving claims from the eBPF program's counters.
    ///
    /// Checks the IPv4 addresses with an earlier claim, and all addresses for which only followers
    /// have rows.
    /// `observed_macs` returns the MACs seen for an address and when each was last seen.
    #[doc(hidden)]
    pub fn recover_missed_claims<I: Iterator<Item = (Mac, Millis)>>(
        &mut self,
        observed_macs: impl Fn(IpAddr) -> I,
        now: Now,
    ) {
        // After a claim from a localnet port, eBPF does not report the previous owner taking the
        // address back. Only IPv4 needs recovery: an NA still triggers a packet-in, but a
        // gratuitous ARP request does not.
        let claimed = self
            .macs
            .tracked_neighbours()
            .filter(|(ip, _)| ip.is_ipv4())
            .map(|(ip, at)| (ip, now.wall_ms_of(at)));
        let candidates: Vec<_> = self.unknown_to_source().chain(claimed).collect();
        for (ip, timestamp) in candidates {
            // Use the last MAC that eBPF saw, unless the row or claim is newer. In that case it may
            // have come from a frame on a port that eBPF does not observe.
            if let Some((mac, seen_at)) = observed_macs(ip).max_by_key(|(_, at)| *at)
                && now.wall_ms_of(seen_at) > timestamp
                && self
                    .macs
                    .mac_chosen_at(ip)
                    .is_none_or(|mac_chosen_at| mac_chosen_at <= seen_at)
                && !self.macs.rejects(ip, mac)
            {
                self.on_mac_event(ip, MacEvent::Claim(mac), now);
            }
        }
    }

    /// The source's binding for `ip`. If an ARP or NDP frame has claimed another MAC, that replaces
    /// the row's MAC.
    pub(super) fn effective_binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let mut binding = self.table.source_binding(ip)?;
        binding.mac = self.macs.follower_mac(ip).unwrap_or(binding.mac);
        Some(binding)
    }

    /// Returns the router for `key` if the mirror may set the MAC in its row. Followers are always
    /// writable. The source is only writable while an ARP or NDP frame overrides its MAC.
    pub(super) fn writable_router(&self, key: Key) -> Option<&Member> {
        if self.group.source == Some(key.slot) {
            let source = self.group.members.source.as_ref();
            if self.macs.source_mac(key.ip).is_some() {
                source
            } else {
                None
            }
        } else {
            self.group.followers.get(&key.slot)
        }
    }

    pub(super) fn purge_macs(&mut self, now: Millis) {
        let all_rows_have = |ip, mac| {
            self.table
                .rows_for(ip)
                .all(|(slot, row_mac)| row_mac == Some(mac) || !self.group.contains(slot))
        };
        self.macs.purge(all_rows_have, now);
    }
}
