//! The MACs that frames from outside have claimed, which are written into all rows of their address.
//!
//! OVN's meter lets all routers together learn from 25 ARP frames a second, and the source ignores an announcement if it has
//! no row. So the mirror does not wait for the source's row: a claim takes the place of that row's MAC.

use std::net::IpAddr;

use super::{Claim, Mirror};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::mirror::{
        binding_row::SourceBinding,
        members::Member,
        old_mac_probes::Step,
        queue::Cause,
        row_key::{Key, Slot},
    },
    model::gateway::announcement::Announcement,
};

/// For how long OVN may still write the MAC of an earlier frame into the source's row, ms.
const LATE_WRITE_MS: u64 = 1_000;

impl Mirror {
    /// Records that a frame which OVN learns from has named `mac` for its sender `ip`, at time
    /// `at`. Existing rows are corrected, and no row is inserted.
    pub(crate) fn claim(&mut self, ip: IpAddr, mac: Mac, at: Millis, now: Now) {
        let former = self.claims.get(&ip).copied();
        if !self.ever_synced
            || self.group.members.refuse(ip, mac).is_some()
            || former.is_some_and(|former| former.at > at)
        {
            return;
        }
        let claim = Claim {
            mac,
            at,
            later: None,
        };
        if self.probes.settle(ip, mac, now.at) {
            // The source may have learnt the other MAC meanwhile.
            self.claims.insert(ip, claim);
            self.holds.release(ip);
            return self.queue.push(ip, Cause::MacChange, Slot::FIRST);
        }
        let before = self.binding(ip);
        let Some(old) = self.other_mac(ip, mac) else {
            return;
        };
        self.claims.insert(ip, claim);
        if before.is_some() {
            self.source_changed(ip, before, now);
        } else {
            self.moved(ip, [old, mac], now);
            self.holds.release(ip);
        }
        self.queue.push(ip, Cause::MacChange, Slot::FIRST);
    }

    /// The MAC that the rows for `ip` have or are about to get, unless that is `mac`.
    fn other_mac(&self, ip: IpAddr, mac: Mac) -> Option<Mac> {
        let claimed = self.claims.get(&ip).map(|claim| claim.mac);
        let old = claimed
            .or_else(|| Some(self.table.source_binding(ip)?.mac))
            .or_else(|| self.table.others(ip).flatten().find(|old| *old != mac));
        old.filter(|old| *old != mac)
    }

    /// Like [`claim`](Self::claim), for a unicast reply, or for a request that reaches no follower without steering. If
    /// the frame alone must not move rows, they keep their MAC as long as that answers a probe.
    pub(crate) fn claim_or_probe(&mut self, ip: IpAddr, mac: Mac, is_reply: bool, now: Now) {
        let members = &self.group.members;
        // Only the agent sets a mode, and sends probes.
        if self.mode.is_some()
            && self.ever_synced
            && !self.table.stored(ip).is_empty()
            && (!is_reply || self.probes.expects_reply(ip, now.at))
            && let Some(old) = self.other_mac(ip, mac)
            && members
                .refuse(ip, mac)
                .or(members.refuse(ip, old))
                .is_none()
            && self.probes.start(ip, [old, mac], is_reply, now.at)
        {
            self.claims.insert(
                ip,
                Claim {
                    mac: old,
                    at: now.at,
                    later: None,
                },
            );
        } else {
            self.claim(ip, mac, now.at, now);
        }
    }

    /// The MACs that are due to get a unicast ARP request or NS, each with its address. Also moves the rows of the
    /// addresses whose old MAC has not answered.
    #[doc(hidden)]
    pub fn take_probes(&mut self, now: Now) -> Vec<(IpAddr, Mac)> {
        let mut probes = Vec::new();
        while let Some((ip, step)) = self.probes.pop(now.at) {
            match step {
                Step::Send(old) => probes.push((ip, old)),
                Step::Move(new) => self.claim(ip, new, now.at, now),
            }
        }
        probes
    }

    /// Whether a probe keeps the sender's MAC out of the rows. Such a frame must start no redirect.
    #[doc(hidden)]
    #[must_use]
    pub fn rejects(&self, frame: &Announcement) -> bool {
        let (ip, mac) = frame.sender();
        self.probes.rejected(ip) == Some(mac)
    }

    /// Records the sender of a multicast NS, if an earlier frame has claimed `ip`. If OVN then writes `mac` into the
    /// source's row, the mirror drops that claim instead of correcting the row.
    pub(crate) fn let_source_learn(&mut self, ip: IpAddr, mac: Mac) {
        if let Some(claim) = self.claims.get_mut(&ip) {
            claim.later = Some(mac);
        }
    }

    /// Makes claims from the eBPF program's counts, in place of announcements that the agent has
    /// missed. This covers the claimed IPv4 addresses, and addresses that only followers have rows
    /// for. `counted` returns the MACs that the program has seen for an address, each with its last
    /// time.
    #[doc(hidden)]
    pub fn claim_counted<I: Iterator<Item = (Mac, Millis)>>(
        &mut self,
        counted: impl Fn(IpAddr) -> I,
        now: Now,
    ) {
        // After a claim from a localnet port, the program reports no change if the former owner takes the address back. An NA
        // has a packet-in then, and a gratuitous ARP request has none.
        let claimed = self.claims.iter().filter(|(ip, _)| ip.is_ipv4());
        let claimed = claimed.map(|(ip, claim)| (*ip, now.wall_ms_of(claim.at)));
        for (ip, stamped) in Vec::from_iter(self.unknown_to_source().chain(claimed)) {
            // A newer row or claim may come from a frame on a port that no program counts.
            if let Some((mac, at)) = counted(ip).max_by_key(|(_, at)| *at)
                && now.wall_ms_of(at) > stamped
                && !self.probes.is_open(ip)
                && self.probes.rejected(ip) != Some(mac)
            {
                self.claim(ip, mac, at, now);
            }
        }
    }

    /// The source's binding for `ip`. If an ARP or NDP frame has claimed another MAC, that replaces the row's MAC.
    pub(super) fn binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let mut binding = self.table.source_binding(ip)?;
        if let Some(claim) = self.claims.get(&ip) {
            binding.mac = claim.mac;
        }
        Some(binding)
    }

    /// The router of `key`, if the mirror may write a MAC into its row: any follower, but the source only while
    /// `claims` has a MAC from an ARP or NDP frame for the address.
    pub(super) fn writable(&self, key: Key) -> Option<&Member> {
        if self.group.source == Some(key.slot) {
            let source = self.group.members.source.as_ref();
            source.filter(|_| self.claims.contains_key(&key.ip))
        } else {
            self.group.followers.get(&key.slot)
        }
    }

    /// Compares a new MAC in the source's row with the one that a frame has claimed. If they differ, queues a
    /// correction if OVN may have written an earlier frame's MAC late, and else drops the claim.
    pub(super) fn source_learns(&mut self, ip: IpAddr, mac: Option<Mac>, now: Millis) {
        let rejected = mac.filter(|_| self.probes.rejected(ip) == mac);
        match self.claims.get(&ip) {
            Some(claim) if Some(claim.mac) == mac || self.probes.is_open(ip) => {}
            Some(claim)
                if now.since(claim.at) < LATE_WRITE_MS && (mac.is_none() || claim.later != mac) =>
            {
                self.queue.push(ip, Cause::MacChange, Slot::FIRST);
            }
            // ovn-controller was busy, or the frame was repeated. The old MAC may be dead by now.
            Some(claim) if let Some(new) = rejected => {
                self.probes.start(ip, [claim.mac, new], false, now);
            }
            Some(_) => drop(self.claims.remove(&ip)),
            None => {}
        }
    }

    /// Forgets the claims whose MAC all rows have, once no late write is expected.
    pub(super) fn purge_claims(&mut self, now: Millis) {
        self.probes.purge(now);
        let (table, group) = (&self.table, &self.group);
        let is_member = |slot| group.source == Some(slot) || group.followers.contains_key(&slot);
        self.claims.retain(|ip, claim| {
            let is_old = |(slot, mac)| is_member(slot) && mac != Some(claim.mac);
            now.since(claim.at) < LATE_WRITE_MS
                || self.probes.rejected(*ip).is_some()
                || table.rows_for(*ip).any(is_old)
        });
    }
}
