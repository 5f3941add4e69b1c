//! Followers that resolve a neighbour themselves.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::Mirror;
use crate::{base::time::Now, ids::Mac, mirroring::mirror::row_key::Key};

/// An ARP request or NS counts as OVN's probe of a known neighbour if the router's row is older than this, ms.
const PROBE_AFTER_MS: i64 = 1_000;

impl Mirror {
    /// Records an ARP request or NS of the follower with this external port. The resolver hands it
    /// the reply and OVN makes the row, so the mirror inserts none meanwhile. For a new request,
    /// returns the source's MAC for the neighbour, if it has one.
    ///
    /// A probe is only counted. It checks a neighbour that the router knows: by unicast (`is_probe`), or by broadcast
    /// up to OVN 26.03.2.
    pub fn request(&mut self, port: &str, ip: IpAddr, is_probe: bool, now: Now) -> Option<Mac> {
        let slot = self.table.slot_of(port);
        let slot = slot.filter(|slot| self.group.followers.contains_key(slot))?;
        let key = Key { ip, slot };
        let timestamp = self.table.timestamp(key);
        if is_probe || timestamp.is_some_and(|at| now.wall_ms.saturating_sub(at) > PROBE_AFTER_MS) {
            self.counters.probes += 1;
            return None;
        }

        self.counters.questions += 1;
        if timestamp.is_some() {
            // The row has overtaken the packet-in.
            self.counters.answer.record(0);
            return None;
        }

        let known = self.view(ip, now).ok().map(|view| view.source_binding.mac);
        let is_new = self.requests.learns_until(key, now.at).is_none();
        let until = self.requests.request(key, now.at)?;
        // Past its deadline, an unanswered request delays no writes.
        if now.at < until {
            self.wakes.schedule(ip, until);
        }
        if is_new { known } else { None }
    }

    /// Notes a follower's broadcast request for a neighbour that the source knows. Without steering, the follower would
    /// have had a row, so no router would have seen the replies. That does not hold if its row was deleted.
    pub(crate) fn expect_replies(&mut self, port: &str, ip: IpAddr, now: Now) {
        if let Some(key) = self.table.slot_of(port).map(|slot| Key { ip, slot })
            && self.table.source_binding(ip).is_some()
            && !self.table.has(key)
            && !self.holds.is_deleted(key)
        {
            self.macs.expect_replies(ip, now.at);
        }
    }

    /// Takes up to 64 neighbours that got a new binding or MAC at the source while a follower waited for them.
    pub fn take_resolved(&mut self) -> BTreeMap<IpAddr, Mac> {
        std::mem::take(&mut self.resolved)
    }

    /// The external ports of the followers whose row for `ip` has another MAC than `mac`, if the
    /// source has no row for it. The source ignores an announcement then, so these followers need
    /// the frame itself.
    pub fn contradicted(&self, ip: IpAddr, mac: Mac) -> impl Iterator<Item = &Arc<str>> {
        let is_ignored = self.table.source_binding(ip).is_none();
        let rows = is_ignored.then(|| self.table.rows_for(ip)).into_iter();
        rows.flatten()
            .filter(move |(_, known)| *known != Some(mac))
            .filter_map(|(slot, _)| Some(&self.group.followers.get(&slot)?.port))
    }

    /// The neighbours that only followers have rows for, each with the newest timestamp of those rows, ms since the
    /// epoch.
    pub fn unknown_to_source(&self) -> impl Iterator<Item = (IpAddr, i64)> {
        let ips = self
            .table
            .ips()
            .filter(|ip| self.table.source_binding(*ip).is_none());
        ips.filter_map(|ip| {
            let slots = self.table.rows_for(ip).map(|(slot, _)| slot);
            let newest = slots
                .filter_map(|slot| self.table.timestamp(Key { ip, slot }))
                .max()?;
            Some((ip, newest))
        })
    }

    /// Whether every follower is to have a row for a neighbour. Other rows are OVN's to make and to refresh.
    pub(super) fn is_for_all(&self, ip: IpAddr) -> bool {
        self.group.members.is_for_all(ip) && self.admission.has(ip)
    }
}
