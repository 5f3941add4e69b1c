//! Applies the neighbour limit to the source's bindings, and records MAC changes so that moved next
//! hops can be reported.

use std::{cmp::Reverse, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::Mirror;
use crate::{
    base::time::Now,
    mirroring::mirror::{
        flaps::{FlappingNeighbour, NextHopMoved},
        queue::Cause,
        reasons::Skip,
        row_key::Slot,
    },
};

/// How long a neighbour keeps counting towards the limit after its source row is deleted, when
/// ageing is disabled.
const LIFETIME_WITHOUT_AGING_MS: u64 = 300_000;
/// Maximum number of neighbours returned by [`Mirror::flapping_neighbours`].
const MAX_LISTED_FLAPPING: usize = 10;
/// Maximum number of moves buffered for [`Mirror::take_next_hop_moves`].
const MAX_NEXT_HOP_MOVES: usize = 64;

impl Mirror {
    /// Returns the first 64 next-hop MAC changes since the last call, excluding flapping next hops.
    pub fn take_next_hop_moves(&mut self) -> Vec<NextHopMoved> {
        std::mem::take(&mut self.next_hop_moves)
    }

    /// Admits a neighbour for mirroring if the neighbour limit allows.
    ///
    /// Returns `false` only if the neighbour must never be mirrored. Exceeding the limit still
    /// returns `true`, because existing rows are corrected regardless.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, now: Now) -> bool {
        let is_next_hop = self.group.members.on_link.is_next_hop(ip);
        if let Some(reason) = self.group.members.exclusion_reason(ip, mac) {
            self.schedule_admission_expiry(ip, now);
            self.count_skip_per_follower(reason);
            return false;
        }
        let is_admitted = self.admission.admit(ip, mac, is_next_hop);
        // Exceeding the limit only counts as a skip if the row would have been copied.
        if !is_admitted && self.group.members.is_for_all(ip) {
            let limit_reached = Skip::NoPlace;
            self.count_skip_per_follower(limit_reached);
        }
        true
    }

    fn count_skip_per_follower(&mut self, reason: Skip) {
        let skipped_rows = u64::try_from(self.group.followers.len()).unwrap_or(u64::MAX);
        self.counters.skips.add(reason, skipped_rows);
    }

    /// Stops counting a neighbour towards the limit once a row's lifetime has passed. Called when its
    /// source row is deleted or it is no longer mirrored.
    pub(super) fn schedule_admission_expiry(&mut self, ip: IpAddr, now: Now) {
        let until = now.at.after(self.row_lifetime_ms(ip));
        self.admission.on_source_row_gone(ip, until);
    }

    /// Re-runs admission for all of the source's rows, starting with the neighbours that already
    /// have the most follower rows.
    pub(super) fn admit_all(&mut self, now: Now) {
        let tracked_ips: Vec<IpAddr> = self.admission.ips().collect();
        for ip in tracked_ips {
            if self.table.source_binding(ip).is_none() {
                self.schedule_admission_expiry(ip, now);
            }
        }
        let mut ips: Vec<IpAddr> = self.table.ips().collect();
        ips.sort_by_cached_key(|ip| Reverse(self.table.non_source_macs(*ip).count()));
        for ip in ips {
            if let Some(source_binding) = self.table.source_binding(ip) {
                self.admit(ip, source_binding.mac, now);
            }
        }
    }

    /// Admits waiting neighbours in place of expired ones, and queues their rows.
    pub(super) fn admit_waiting_neighbours(&mut self, now: Now) {
        let on_link = &self.group.members.on_link;
        let admitted = self
            .admission
            .expire_and_admit(|ip| on_link.is_next_hop(ip), now.at);
        for ip in admitted {
            // Starting at the first slot covers every follower.
            self.queue.push(ip, Cause::Repair, Slot::FIRST);
        }
    }

    /// Records a MAC change. If the neighbour is a next hop and is not
    /// flapping, the change is also queued for `take_next_hop_moves`.
    pub(super) fn record_move(&mut self, ip: IpAddr, old_mac: Mac, new_mac: Mac, now: Now) {
        let macs = [old_mac, new_mac];
        let is_next_hop = self.group.members.on_link.is_next_hop(ip);
        let flap_backoff = self.settings.flap_backoff;
        let starts_backoff = self.flaps.record_move(ip, macs, flap_backoff, now.at);
        if starts_backoff || !is_next_hop {
            return;
        }
        let is_flapping = self.flaps.backoff_until(ip, now.at).is_some();
        if !is_flapping && self.next_hop_moves.len() < MAX_NEXT_HOP_MOVES {
            self.next_hop_moves.push(NextHopMoved { ip, macs });
        }
    }

    /// The first ten neighbours whose MAC keeps changing.
    #[must_use]
    pub fn flapping_neighbours(&self, now: Now) -> Vec<FlappingNeighbour> {
        self.flaps
            .flapping_neighbours(now.at)
            .take(MAX_LISTED_FLAPPING)
            .collect()
    }

    /// The source's age threshold for a neighbour in ms, or `LIFETIME_WITHOUT_AGING_MS` if there is
    /// none.
    fn row_lifetime_ms(&self, ip: IpAddr) -> u64 {
        self.group
            .members
            .source
            .as_ref()
            .and_then(|source| source.age_threshold_ms(ip))
            .unwrap_or(LIFETIME_WITHOUT_AGING_MS)
    }
}
