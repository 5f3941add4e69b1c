//! Copies the source's new row to a follower from which the resolver has withheld the ARP reply,
//! to spare OVN's meter in a burst. OVN sends the buffered packet once it sees the copy.
//!
//! If the mirror *declines* a copy, the resolver relays the reply after all. So the mirror never
//! declines a row that it is inserting, and waits for OVN after it has declined.

use std::net::IpAddr;

use neighsteer_common::ids::{Mac, OfPort};

use super::Mirror;
use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        queue::Cause,
        row_key::{Key, Slot, keys_for},
    },
};

/// How long a copy waits for the source's row. By then OVN's meter has room for the withheld
/// replies, and TCP has not retried yet.
pub(super) const WAIT_MS: u64 = 900;
/// How often an overdue copy is checked while its insert is in flight.
const RECHECK_MS: u64 = 100;
/// A row of the source that is older than this does not come from the withheld reply.
const NEW_ROW_MS: i64 = 2_000;

/// A row that the mirror has agreed to write in OVN's place.
#[derive(Clone, Copy, Debug)]
pub(super) struct BurstCopy {
    /// The follower's port on the bridge, by which the resolver knows it.
    ofport: OfPort,
    pub(super) deadline: Millis,
}

impl Mirror {
    /// Agrees to write the row of the follower on `port` for the sender of a withheld reply.
    /// Returns `false` to decline.
    pub(crate) fn accept_burst_copy(
        &mut self,
        port: &str,
        ofport: OfPort,
        (ip, mac): (IpAddr, Mac),
        now: Now,
    ) -> bool {
        let key = self.table.slot_of(port).map(|slot| Key { ip, slot });
        // A follower that has a row was probing it by broadcast.
        let Some(key) = key.filter(|key| !self.table.contains(*key)) else {
            return false;
        };
        if !self.writer.is_busy(key, now.at) && !self.can_copy_in_burst(key, mac, now) {
            self.leave_to_ovn(key, now);
            return false;
        }
        // All followers need a next hop before their first retry.
        if !self.group.members.on_link.is_next_hop(ip) {
            self.requests
                .record_burst(self.group.followers.len(), now.at);
        }
        let deadline = now.at.after(WAIT_MS);
        self.burst_copies
            .insert(key, BurstCopy { ofport, deadline });
        if self.table.source_binding(ip).is_some() {
            self.queue_burst_copies(ip);
        }
        true
    }

    /// Drains the new neighbours that all followers are about to get.
    pub fn take_newly_copied(&mut self) -> Vec<IpAddr> {
        std::mem::take(&mut self.newly_copied)
    }

    /// Accepts a withheld reply if the follower's copy is in flight, or is so new that
    /// ovn-controller may not have seen it.
    pub(crate) fn accept_started_copy(
        &mut self,
        port: &str,
        ofport: OfPort,
        ip: IpAddr,
        now: Now,
    ) -> bool {
        let key = self.table.slot_of(port).map(|slot| Key { ip, slot });
        let Some(key) = key.filter(|_| self.is_copied_to_all(ip)) else {
            return false;
        };
        if let Some(timestamp) = self.table.timestamp(key) {
            return now.wall_ms.saturating_sub(timestamp) < NEW_ROW_MS;
        }
        let is_in_flight = self.writer.is_busy(key, now.at);
        if is_in_flight {
            let deadline = now.at.after(WAIT_MS);
            self.burst_copies
                .insert(key, BurstCopy { ofport, deadline });
        }
        is_in_flight
    }

    fn can_copy_in_burst(&self, key: Key, mac: Mac, now: Now) -> bool {
        // The source needs no token for a neighbour that it knows, so the follower can have one.
        // OVN's row also lives longer than the copy of an old row.
        let is_new_to_source = self.table.source_binding(key.ip).is_none_or(|binding| {
            binding.mac == mac && now.wall_ms.saturating_sub(binding.timestamp) < NEW_ROW_MS
        });
        let is_request_tracked = self.requests.learning_deadline(key, now.at).is_some();
        self.synced
            && !self.is_undecided(key.ip)
            && is_new_to_source
            && is_request_tracked
            && self.group.members.exclusion_reason(key.ip, mac).is_none()
            && self.is_below_row_limit(key.slot)
    }

    /// Whether a follower may get another copy, counting those that are not written yet.
    fn is_below_row_limit(&self, slot: Slot) -> bool {
        let on_link = &self.group.members.on_link;
        let has_row =
            |&ip: &IpAddr| self.table.contains(Key { ip, slot }) && !on_link.is_next_hop(ip);
        let accepted = self.burst_copies.keys().filter(|key| key.slot == slot);
        self.table.ips().filter(has_row).count() + accepted.count() < self.admission.max
    }

    /// Queues the accepted copies of `ip` as urgent. Call this once the source has its row.
    pub(super) fn queue_burst_copies(&mut self, ip: IpAddr) {
        if self.burst_copies.range(keys_for(ip)).next().is_some() {
            self.queue.push(ip, Cause::Requested, Slot::FIRST);
        }
    }

    /// Declines the accepted copies that could not be written in time, and returns each one's
    /// neighbour and follower.
    pub fn decline_overdue_copies(&mut self, now: Now) -> Vec<(IpAddr, OfPort)> {
        let overdue: Vec<_> = self
            .burst_copies
            .extract_if(.., |_, copy| copy.deadline <= now.at || !self.synced)
            .collect();
        let mut declined = Vec::new();
        for (key, copy) in overdue {
            if self.writer.is_busy(key, now.at) {
                let deadline = now.at.after(RECHECK_MS);
                self.burst_copies
                    .insert(key, BurstCopy { deadline, ..copy });
            } else {
                self.leave_to_ovn(key, now);
                declined.push((key.ip, copy.ofport));
            }
        }
        declined
    }

    fn leave_to_ovn(&mut self, key: Key, now: Now) {
        self.burst_copies.remove(&key);
        self.requests.record_relayed_reply(key, now.at);
    }
}
