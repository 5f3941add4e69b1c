//! Applies a reading of OVN's flow counters: ranks the neighbours by their use, and plans the timestamps of unused copies.

use std::{collections::BTreeMap, mem, net::IpAddr};

use super::{Mirror, evaluate::View};
use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        admission::Demand,
        binding_row::is_elsewhere,
        binding_write::{EXPIRED, RowOperation, RowWrite},
        reasons::Reason,
        row_key::Key,
        row_usage::{BindingFlows, cookie},
        unused_copies::{CopyState, Renewed, Restamp},
    },
    openflow::Cookie,
};

/// How many rows are tried to find the table of their flows. A new row has no flows yet.
const SAMPLES: usize = 8;

impl Mirror {
    /// When the flows' counters are to be read; `None` while there are no rows or no followers.
    #[doc(hidden)]
    #[must_use]
    pub fn next_reading(&self) -> Option<Millis> {
        let has_rows = self.table.len() > 0 && !self.group.followers.is_empty();
        (self.synced && has_rows).then_some(self.usage.read_at)
    }

    /// Schedules the reading after the one that starts now. Returns the cookies of some rows, for [`BindingFlows::table`].
    #[doc(hidden)]
    pub fn start_reading(&mut self, now: Now) -> Vec<Cookie> {
        let age = self.table.ips().map(|ip| self.life(ip)).min();
        self.usage.schedule(age.unwrap_or_default(), now.at);
        let rows = self
            .table
            .ips()
            .filter_map(|ip| self.table.stored(ip).first());
        rows.take(SAMPLES)
            .map(|(_, row)| cookie(row.uuid))
            .collect()
    }

    /// Applies a reading. Without readings, no copy is renewed, and only requests show which neighbours pods use.
    #[doc(hidden)]
    pub fn apply_reading(&mut self, flows: &BindingFlows, now: Now) {
        // ovn-controller runs on this node, so it stamps and judges rows by this node's clock.
        self.clock.observe(now.wall_ms, false, now);
        let packets = mem::take(&mut self.usage.packets);
        let mut renewed = mem::take(&mut self.copies).renewed;
        let mut demands = Vec::new();
        for ip in Vec::from_iter(self.table.ips()) {
            let demand = self.count_packets(ip, flows, &packets);
            demands.extend(demand.map(|demand| (self.admission.has(ip), demand, ip)));
            self.plan_restamps(ip, flows, &renewed.remove(&ip).unwrap_or_default(), now);
        }
        // Admitted neighbours come first, or one that is in use could be displaced.
        demands.sort_unstable();
        for (_, demand, ip) in demands.into_iter().rev() {
            self.demand(ip, demand, now);
        }
    }

    /// Stores the counters of a neighbour's rows. Returns the demand if one has changed.
    fn count_packets(
        &mut self,
        ip: IpAddr,
        flows: &BindingFlows,
        before: &BTreeMap<Key, u64>,
    ) -> Option<Demand> {
        let (mut routers, mut sum, mut is_active) = (0, 0_u64, false);
        for (slot, row) in self.table.stored(ip) {
            let (key, packets) = (Key { ip, slot: *slot }, flows.of(row.uuid).packets);
            if packets > 0 {
                (routers, sum) = (routers + 1, sum.saturating_add(packets));
                is_active |= before.get(&key) != Some(&packets);
                self.usage.packets.insert(key, packets);
            }
        }
        Demand::of(routers, sum).filter(|_| is_active)
    }

    fn plan_restamps(&mut self, ip: IpAddr, flows: &BindingFlows, before: &Renewed, now: Now) {
        let view = self.view(ip, now).ok();
        let view = view.filter(|view| view.has_source_row && self.is_for_all(ip));
        let confirmed = view.as_ref().map_or(before.confirmed, View::confirmed);
        for (slot, row) in self.table.stored(ip) {
            let follower = self.group.followers.get(slot);
            let follower =
                follower.filter(|follower| !is_elsewhere(row.datapath, follower.datapath));
            let Some(age) = follower.and_then(|follower| follower.age_ms(ip)) else {
                continue;
            };
            let copy = CopyState {
                timestamp: row.timestamp,
                confirmed,
                is_copied: view.is_some(),
                age,
                flow: flows.of(row.uuid),
            };
            let (is_unused, restamp) = (copy.flow.packets == 0, copy.restamp(now));
            let is_ours = before.slots.contains(slot);
            let is_renewed = if is_ours {
                is_unused || restamp.is_some()
            } else {
                copy.is_copied && is_unused && restamp.is_some()
            };
            if !is_renewed {
                continue;
            }
            let renewed = self.copies.renewed.entry(ip).or_default();
            renewed.confirmed = confirmed;
            renewed.slots.extend(is_ours.then_some(*slot));
            if let Some((at, to)) = restamp {
                let restamp = Restamp {
                    row: row.uuid,
                    from: row.timestamp,
                    to,
                };
                self.copies
                    .due
                    .insert((at, Key { ip, slot: *slot }), restamp);
            }
        }
    }

    /// Takes the timestamps that are due, as many as fit into a transaction. The next reading plans a skipped one again.
    pub(super) fn take_restamps(&mut self, now: Now) -> Vec<(Key, RowOperation)> {
        let mut rows = Vec::new();
        while rows.len() < self.settings.rows.max(1)
            && self.copies.next().is_some_and(|at| at <= now.at)
            && let Some(((_, key), restamp)) = self.copies.due.pop_first()
        {
            let is_back = restamp.to == Some(EXPIRED)
                && self.is_for_all(key.ip)
                && self.table.source_binding(key.ip).is_some();
            if let Some(follower) = self.group.followers.get(&key.slot)
                && !is_back
                && self.table.timestamp(key) == Some(restamp.from)
                && !self.writer.is_busy(key, now.at)
                && self.writer.refused.until(&key, now.at).is_none()
            {
                let write = RowWrite::Update {
                    uuid: restamp.row,
                    mac: None,
                    timestamp: restamp.to.unwrap_or(now.wall_ms),
                };
                if let Some(renewed) = self.copies.renewed.get_mut(&key.ip) {
                    renewed.slots.insert(key.slot);
                }
                self.writer.take(key);
                rows.push((
                    key,
                    RowOperation::new(&follower.port, key.ip, write, Reason::Refresh),
                ));
            }
        }
        rows
    }
}
