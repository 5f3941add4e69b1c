//! The bindings and the pending requests of each router.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::Mirror;
use crate::{
    base::time::Now,
    ids::Mac,
    mirroring::mirror::{RouterRows, Table, members::Recipients, reasons::Skip, row_key::Slot},
    model::gateway::known_macs::Bindings,
};

impl Mirror {
    /// The `MAC_Binding` rows that this mirror stores.
    pub(crate) const fn table(&self) -> &Table {
        &self.table
    }

    /// A lookup of the source's and the followers' MAC bindings by address; empty if the group has no source.
    pub(crate) fn router_rows(&self) -> RouterRows<'_> {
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

    /// The MACs in the members' `MAC_Binding` rows for a neighbour. `is_static` is always false: the caller sets it.
    #[must_use]
    pub fn bindings(&self, ip: IpAddr) -> Bindings {
        let source = self.table.source_binding(ip).map(|binding| binding.mac);
        // Nearly every row has the source's MAC, and needs no lookup.
        let others = self
            .table
            .rows_for(ip)
            .filter(|(_, mac)| *mac != source)
            .filter(|(slot, _)| self.group.followers.contains_key(slot));
        Bindings {
            source,
            macs: others.filter_map(|(_, mac)| mac).chain(source).collect(),
            is_static: false,
        }
    }

    /// The neighbours for which any router has a row.
    pub fn known(&self) -> impl Iterator<Item = IpAddr> {
        self.table.ips()
    }

    /// The MAC that each router has for a neighbour, by its external port.
    pub fn macs_by_router(&self, ip: IpAddr) -> impl Iterator<Item = (&Arc<str>, Mac)> {
        self.table
            .rows_for(ip)
            .filter_map(|(slot, mac)| Some((self.member(slot)?, mac?)))
    }

    /// The timestamp of the source's row for a neighbour, ms since the epoch.
    #[must_use]
    pub fn source_learnt(&self, ip: IpAddr) -> Option<i64> {
        self.table
            .source_binding(ip)
            .map(|source_binding| source_binding.timestamp)
    }

    /// Why the mirror does not correct the followers' rows for a neighbour; `None` if it does.
    #[must_use]
    pub fn refuses(&self, ip: IpAddr, now: Now) -> Option<Skip> {
        match self.view(ip, now) {
            Err(skip) => Some(skip),
            Ok(_) if self.macs.is_disputed(ip) => Some(Skip::HeldBack),
            Ok(_) => None,
        }
    }

    /// The neighbours that routers wait for, with each router's external port and how long it has waited, ms.
    #[must_use]
    pub fn unanswered(&self, now: Now) -> Vec<(IpAddr, Arc<str>, u64)> {
        self.requests
            .waiting(now.at)
            .filter_map(|(key, waited)| Some((key.ip, Arc::clone(self.member(key.slot)?), waited)))
            .collect()
    }

    /// By external port, the number of a router's ARP requests and NS that the mirror did not track, because the router
    /// requested too many new addresses.
    #[must_use]
    pub fn ignored_requests(&self) -> BTreeMap<Arc<str>, u64> {
        let excess = self.requests.excess();
        excess
            .filter_map(|(slot, excess)| Some((Arc::clone(self.member(slot)?), excess)))
            .collect()
    }

    /// The number of neighbours not copied because of `Settings::neighbours` (only in mode `all`), and that limit.
    #[must_use]
    pub fn left_out(&self) -> (usize, usize) {
        let waiting = match self.group.members.recipients {
            Recipients::Askers => 0,
            _ => self.admission.waiting(),
        };
        (waiting, self.admission.max)
    }

    /// The external port of a member.
    fn member(&self, slot: Slot) -> Option<&Arc<str>> {
        let member = if self.group.source == Some(slot) {
            self.group.members.source.as_ref()
        } else {
            self.group.followers.get(&slot)
        };
        member.map(|member| &member.port)
    }
}
