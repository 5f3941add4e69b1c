//! Read-only queries for each router's bindings and pending requests.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;

use super::Mirror;
use crate::{
    base::time::Now,
    mirroring::mirror::{RouterRows, Table, members::Recipients, reasons::Skip, row_key::Slot},
    model::gateway::known_macs::Bindings,
};

impl Mirror {
    /// The `MAC_Binding` rows that this mirror stores.
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// A lookup of the source's and the followers' MAC bindings by address; empty if the group has
    /// no source.
    pub fn router_rows(&self) -> RouterRows<'_> {
        let members = &self.group.members;
        let routers = members
            .source
            .iter()
            .flat_map(|source| std::iter::once(source).chain(&members.followers));
        RouterRows::new(
            &self.table,
            routers.map(|member| (&member.port, Some(member.datapath))),
        )
    }

    /// Returns the MACs that the group's routers have for `ip`. `is_static` is left `false` for the
    /// caller to fill in.
    #[must_use]
    pub fn bindings(&self, ip: IpAddr) -> Bindings {
        let source = self.table.source_binding(ip).map(|binding| binding.mac);
        // Compare MACs first: nearly every row matches the source, which saves the follower lookup.
        let differing_rows = self
            .table
            .rows_for(ip)
            .filter(|(_, mac)| *mac != source)
            .filter(|(slot, _)| self.group.followers.contains_key(slot));
        Bindings {
            source,
            macs: differing_rows
                .filter_map(|(_, mac)| mac)
                .chain(source)
                .collect(),
            is_static: false,
        }
    }

    /// The neighbours for which any router has a row.
    pub fn known_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.table.ips()
    }

    /// Returns each router's external port and its MAC for `ip`.
    pub fn macs_by_router(&self, ip: IpAddr) -> impl Iterator<Item = (&Arc<str>, Mac)> {
        self.table
            .rows_for(ip)
            .filter_map(|(slot, mac)| Some((self.port_name(slot)?, mac?)))
    }

    /// The timestamp of the source's row for a neighbour, ms since the epoch.
    #[must_use]
    pub fn source_row_timestamp(&self, ip: IpAddr) -> Option<i64> {
        self.table
            .source_binding(ip)
            .map(|source_binding| source_binding.timestamp)
    }

    /// Returns the reason that follower rows for `ip` are not being corrected, if any.
    #[must_use]
    pub fn skip_reason(&self, ip: IpAddr, now: Now) -> Option<Skip> {
        match self.neighbour_view(ip, now) {
            Err(skip) => Some(skip),
            Ok(_) if self.is_disputed(ip) => Some(Skip::HeldBack),
            Ok(_) => None,
        }
    }

    /// Returns the pending requests as `(neighbour, external port, wait time in ms)`.
    #[must_use]
    pub fn pending_requests(&self, now: Now) -> Vec<(IpAddr, Arc<str>, u64)> {
        self.requests
            .waiting(now.at)
            .filter_map(|(key, wait_ms)| {
                Some((key.ip, Arc::clone(self.port_name(key.slot)?), wait_ms))
            })
            .collect()
    }

    /// Counts the ARP requests and NS that went untracked because a router requested too many new
    /// addresses, keyed by external port.
    #[must_use]
    pub fn ignored_requests(&self) -> BTreeMap<Arc<str>, u64> {
        self.requests
            .untracked_counts()
            .filter_map(|(slot, count)| Some((Arc::clone(self.port_name(slot)?), count)))
            .collect()
    }

    /// The mirror copies at most `Settings::neighbours` neighbours. Returns how many are left out
    /// because of that limit, and the limit.
    #[must_use]
    pub fn excluded_count_and_limit(&self) -> (usize, usize) {
        let excluded_count = match self.group.members.recipients {
            // Each follower resolves the neighbours that it needs, so none is left out.
            Recipients::Askers => 0,
            Recipients::All | Recipients::AskersFirst => self.admission.waiting_count(),
        };
        (excluded_count, self.admission.max)
    }

    /// Returns the external port of the router whose rows are stored under `slot`.
    fn port_name(&self, slot: Slot) -> Option<&Arc<str>> {
        let member = if self.group.source == Some(slot) {
            self.group.members.source.as_ref()
        } else {
            self.group.followers.get(&slot)
        };
        member.map(|member| &member.port)
    }
}
