//! A read-only view of the routers' MAC bindings, backed by either a mirror's table or a standalone
//! copy.
//!
//! The "source" is the gateway router that learns the bindings. A mirror copies them to the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_ovn::{
    mirroring::{
        mirror::{BindingRow, Mirror, RouterRows, Table},
        statics::StaticRow,
    },
    model::topology::{BridgeGroup, GatewayRouter},
    steering::redirect::Redirect,
};
use neighsteer_ovsdb::value::Uuid;

use super::StaticTable;

/// `MAC_Binding` rows, indexed by IP address. The caller is responsible for bounding its size.
#[derive(Clone, Debug, Default)]
pub struct BindingTable {
    table: Table,
    /// The external router ports whose rows are fully loaded.
    pub ports: BTreeSet<Arc<str>>,
}

impl BindingTable {
    /// Builds a table from `rows`.
    #[must_use]
    pub fn from_rows(rows: impl IntoIterator<Item = BindingRow>) -> Self {
        let mut table = Self::default();
        for row in rows {
            table.upsert(row);
        }
        table
    }

    /// Adds or replaces a row. A row without a readable MAC is removed instead.
    pub fn upsert(&mut self, row: BindingRow) {
        match row.mac {
            Some(_) => self.table.upsert(&row),
            None => self.table.remove(row.uuid),
        }
    }

    /// Removes a row if it is present.
    pub fn remove(&mut self, uuid: Uuid) {
        self.table.remove(uuid);
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.table.row_count()
    }

    /// The number of distinct IP addresses in the rows.
    #[must_use]
    pub fn addresses(&self) -> usize {
        self.table.ips().count()
    }

    /// Returns the number of rows per port.
    #[must_use]
    pub fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
        self.table.rows_by_port()
    }

    /// Looks up `address` in the router's bindings.
    #[must_use]
    pub fn mac(&self, router: &GatewayRouter, address: IpAddr) -> Option<Mac> {
        let with_router_as_source = self.for_routers([router]);
        let (mac, _) = with_router_as_source.source_mac_and_timestamp(address)?;
        Some(mac)
    }

    /// Returns the bindings for a group's routers, or `None` if the source's rows are not loaded.
    #[must_use]
    pub fn for_group<'a>(&'a self, group: &'a BridgeGroup) -> Option<Bindings<'a>> {
        let has_source = self.ports.contains(&group.source.external_port);
        if has_source {
            Some(Bindings::new(Origin::Table(self, group)))
        } else {
            None
        }
    }

    /// Returns the rows of `routers`, treating the first one as the source.
    pub(crate) fn for_routers<'a>(
        &'a self,
        routers: impl IntoIterator<Item = &'a GatewayRouter>,
    ) -> RouterRows<'a> {
        let routers = routers.into_iter();
        RouterRows::new(
            &self.table,
            routers.map(|router| (&router.external_port, router.datapath)),
        )
    }
}

/// The MAC bindings of one bridge's routers.
#[derive(Clone, Copy, Debug)]
pub struct Bindings<'a> {
    origin: Origin<'a>,
    redirects: &'a [Redirect],
    statics: Option<(&'a StaticTable, &'a BridgeGroup)>,
}

#[derive(Clone, Copy, Debug)]
enum Origin<'a> {
    Mirror(&'a Mirror),
    Table(&'a BindingTable, &'a BridgeGroup),
}

impl<'a> From<&'a Mirror> for Bindings<'a> {
    fn from(mirror: &'a Mirror) -> Self {
        Self::new(Origin::Mirror(mirror))
    }
}

impl<'a> Bindings<'a> {
    const fn new(origin: Origin<'a>) -> Self {
        Self {
            origin,
            redirects: &[],
            statics: None,
        }
    }

    /// Attaches the bridge's redirects, which rewrite packets that routers send to an old MAC.
    #[must_use]
    pub const fn with_redirects(self, redirects: &'a [Redirect]) -> Self {
        Self { redirects, ..self }
    }

    /// Attaches the static bindings, which the routers of `group` may use instead of these rows.
    #[must_use]
    pub fn with_statics(self, table: Option<&'a StaticTable>, group: &'a BridgeGroup) -> Self {
        let statics = table.map(|table| (table, group));
        Self { statics, ..self }
    }

    /// Whether the router's rows were read. Some are skipped to keep the table small.
    pub(crate) fn has_read(self, router: &GatewayRouter) -> bool {
        match self.origin {
            Origin::Mirror(_) => true,
            Origin::Table(table, _) => table.ports.contains(&router.external_port),
        }
    }

    /// The number of routers whose rows were skipped.
    #[must_use]
    pub fn routers_not_read(self) -> usize {
        let Origin::Table(_, group) = self.origin else {
            return 0;
        };
        group.routers().filter(|it| !self.has_read(it)).count()
    }

    /// Returns the number of rows per port, including ports on other bridges. This scans every row.
    #[must_use]
    pub fn rows_by_port(self) -> BTreeMap<Arc<str>, usize> {
        self.table().rows_by_port()
    }

    /// The underlying table, which may also contain rows for other bridges.
    pub(super) const fn table(self) -> &'a Table {
        match self.origin {
            Origin::Mirror(mirror) => mirror.table(),
            Origin::Table(table, _) => &table.table,
        }
    }

    /// Returns the distinct MACs bound to an address, possibly including bindings on other bridges.
    #[must_use]
    pub fn macs(self, address: IpAddr) -> BTreeSet<Mac> {
        self.table().macs(address)
    }

    /// Returns each address with each of its [MACs](Self::macs). This scans every row.
    pub fn all(self) -> impl Iterator<Item = (IpAddr, Mac)> {
        let with_macs = move |ip| self.macs(ip).into_iter().map(move |mac| (ip, mac));
        self.table().ips().flat_map(with_macs)
    }

    /// Returns the addresses whose rows have several MACs. This scans every row.
    pub fn addresses_with_several_macs(self) -> impl Iterator<Item = IpAddr> {
        self.table()
            .ips()
            .filter(move |ip| self.macs(*ip).len() > 1)
    }

    /// Returns each router's MAC for `address`, keyed by its port on the bridge.
    #[must_use]
    pub fn macs_by_port(self, group: &BridgeGroup, address: IpAddr) -> BTreeMap<OfPort, Mac> {
        let macs: BTreeMap<_, _> = self.index().macs(address).into_iter().collect();
        group
            .routers()
            .filter_map(|router| Some((router.ofport, *macs.get(&router.external_port)?)))
            .collect()
    }

    /// Builds an index for lookups by address. This iterates over all routers, so reuse it across
    /// lookups.
    pub(crate) fn index(self) -> BindingIndex<'a> {
        let rows = match self.origin {
            Origin::Mirror(mirror) => mirror.router_rows(),
            Origin::Table(table, group) => table.for_routers(group.routers()),
        };
        BindingIndex {
            rows,
            redirects: self.redirects,
            statics: self.statics,
        }
    }
}

/// One bridge's bindings, prepared for repeated lookups by address.
pub(crate) struct BindingIndex<'a> {
    rows: RouterRows<'a>,
    redirects: &'a [Redirect],
    statics: Option<(&'a StaticTable, &'a BridgeGroup)>,
}

impl<'a> BindingIndex<'a> {
    /// The first `max` addresses that a router has a binding for.
    pub(crate) fn addresses(&self, max: usize) -> Vec<IpAddr> {
        let only_static = self
            .static_addresses()
            .filter(|ip| self.learnt_mac(*ip).is_none());
        let addresses = self.rows.addresses().chain(only_static);
        addresses.take(max).collect()
    }

    /// The addresses with a static binding, except OVN-Kubernetes' masquerade addresses.
    pub(crate) fn static_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.statics.into_iter().flat_map(|(table, group)| {
            let on_link = &group.on_link;
            let addresses = table.by_address.keys().copied();
            addresses.filter(|ip| on_link.contains(*ip) && !on_link.is_masquerade(*ip))
        })
    }

    /// Returns the static bindings that routers use for `address`, in router order.
    pub(crate) fn static_rows(&self, address: IpAddr) -> Vec<&'a StaticRow> {
        let Some((table, group)) = self.statics else {
            return Vec::new();
        };
        let Some(rows) = table.by_address.get(&address) else {
            return Vec::new();
        };
        let learnt: BTreeMap<_, _> = self.rows.macs(address).into_iter().collect();
        group
            .routers()
            .filter_map(|router| rows.get(&router.external_port))
            .filter(|row| row.mac_in_use(learnt.get(&row.port).copied()).is_some())
            .collect()
    }

    /// Returns the MAC in the first `MAC_Binding` row for `address`, even if no router uses it.
    pub(crate) fn learnt_mac(&self, address: IpAddr) -> Option<Mac> {
        self.rows.macs(address).first().map(|(_, mac)| *mac)
    }

    /// Returns each router's external port, and the MAC in the row that it uses for `address`.
    pub(crate) fn macs(&self, address: IpAddr) -> Vec<(&'a Arc<str>, Mac)> {
        let statics = self.static_rows(address).into_iter();
        let statics: BTreeMap<_, _> = statics
            .filter_map(|row| Some((&row.port, row.mac?)))
            .collect();
        let mut macs = self.rows.macs(address);
        macs.retain(|(port, _)| !statics.contains_key(port));
        macs.extend(statics);
        macs
    }

    /// Returns the destination MAC that each router's packets carry on the wire, after applying
    /// redirects. For a next hop, a redirect only applies if it also covers routed traffic.
    pub(crate) fn macs_after_redirects(
        &self,
        address: IpAddr,
        is_next_hop: bool,
    ) -> Vec<(&'a Arc<str>, Mac)> {
        let mut macs = self.macs(address);
        if let Some(redirect) = self
            .redirects
            .iter()
            .find(|redirect| redirect.ip == address)
        {
            let redirected_macs = if is_next_hop {
                &redirect.routed
            } else {
                &redirect.from
            };
            for (_, mac) in macs
                .iter_mut()
                .filter(|(_, mac)| redirected_macs.contains(mac))
            {
                *mac = redirect.to;
            }
        }
        macs
    }

    /// Returns the MAC to which `address` is redirected, if any.
    pub(crate) fn redirect_target(&self, address: IpAddr) -> Option<Mac> {
        self.redirects
            .iter()
            .find(|redirect| redirect.ip == address)
            .map(|redirect| redirect.to)
    }

    /// Returns the MACs of the rows for `address` that were written in `period`, which is in ms
    /// since the epoch.
    pub(crate) fn macs_written_in(
        &self,
        address: IpAddr,
        period: RangeInclusive<i64>,
    ) -> impl Iterator<Item = Mac> {
        self.rows
            .macs_and_timestamps(address)
            .filter(move |(_, timestamp)| period.contains(timestamp))
            .map(|(mac, _)| mac)
    }

    /// Returns the timestamp of the source row for `address`, if any, in ms since the epoch.
    pub(crate) fn source_timestamp(&self, address: IpAddr) -> Option<i64> {
        self.rows
            .source_mac_and_timestamp(address)
            .map(|(_, timestamp)| timestamp)
    }
}
