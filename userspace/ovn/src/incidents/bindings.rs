//! The routers' MAC bindings: those of the mirror, or a read-only copy of the southbound rows.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    ids::Mac,
    mirror::{BindingRow, Mirror},
    ovsdb::Uuid,
    topology::{BridgeGroup, GatewayRouter},
};

/// Rows of `MAC_Binding` by address. Whoever fills it bounds it.
#[derive(Clone, Debug, Default)]
pub struct BindingTable {
    by_address: BTreeMap<IpAddr, HashMap<Uuid, Binding>>,
    addresses: HashMap<Uuid, IpAddr>,
    /// The external ports of which all rows are here.
    pub ports: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug)]
struct Binding {
    port: Arc<str>,
    mac: Mac,
    timestamp: i64,
}

impl BindingTable {
    /// Adds or replaces a row. One without a readable MAC is no binding.
    pub fn upsert(&mut self, row: BindingRow) {
        self.remove(row.uuid);
        let Some(mac) = row.mac else { return };
        self.addresses.insert(row.uuid, row.ip);
        let binding = Binding {
            port: row.port,
            mac,
            timestamp: row.timestamp,
        };
        self.by_address
            .entry(row.ip)
            .or_default()
            .insert(row.uuid, binding);
    }

    /// Removes a row, if it is here.
    pub fn remove(&mut self, uuid: Uuid) {
        if let Some(address) = self.addresses.remove(&uuid)
            && let Some(rows) = self.by_address.get_mut(&address)
        {
            rows.remove(&uuid);
            if rows.is_empty() {
                self.by_address.remove(&address);
            }
        }
    }

    /// How many rows there are.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.addresses.len()
    }

    /// How many addresses they are for.
    #[must_use]
    pub fn addresses(&self) -> usize {
        self.by_address.len()
    }

    /// The bindings of a group's routers; `None` unless its source's rows are here.
    #[must_use]
    pub fn of_group<'a>(&'a self, group: &'a BridgeGroup) -> Option<Bindings<'a>> {
        let has_source = self.ports.contains(&group.source.external_port);
        has_source.then_some(Bindings(Origin::Table(self, group)))
    }

    fn rows_for(&self, address: IpAddr) -> impl Iterator<Item = &Binding> {
        self.by_address
            .get(&address)
            .into_iter()
            .flat_map(HashMap::values)
    }
}

/// The MAC bindings of one bridge's routers.
#[derive(Clone, Copy, Debug)]
pub struct Bindings<'a>(Origin<'a>);

#[derive(Clone, Copy, Debug)]
enum Origin<'a> {
    Mirror(&'a Mirror),
    Table(&'a BindingTable, &'a BridgeGroup),
}

impl<'a> From<&'a Mirror> for Bindings<'a> {
    fn from(mirror: &'a Mirror) -> Self {
        Self(Origin::Mirror(mirror))
    }
}

impl<'a> Bindings<'a> {
    /// How many of the routers' rows are not read, since there would be too many.
    #[must_use]
    pub fn routers_not_read(self) -> usize {
        let Origin::Table(table, group) = self.0 else {
            return 0;
        };
        let is_left_out = |it: &&GatewayRouter| !table.ports.contains(&it.external_port);
        group.routers().filter(is_left_out).count()
    }

    /// A lookup by address. It is made once for many addresses, since that takes a pass over the routers.
    pub(super) fn index(self) -> BindingIndex<'a> {
        let ports = match self.0 {
            Origin::Mirror(_) => BTreeSet::new(),
            Origin::Table(_, group) => group.routers().map(|it| &*it.external_port).collect(),
        };
        BindingIndex {
            origin: self.0,
            ports,
        }
    }
}

pub(super) struct BindingIndex<'a> {
    origin: Origin<'a>,
    /// The table has the rows of other bridges, too.
    ports: BTreeSet<&'a str>,
}

impl<'a> BindingIndex<'a> {
    /// The first `max` addresses that a router has a binding for.
    pub(super) fn addresses(&self, max: usize) -> Vec<IpAddr> {
        match self.origin {
            Origin::Mirror(mirror) => mirror.known().take(max).collect(),
            Origin::Table(table, _) => {
                let is_here =
                    |ip: &IpAddr| table.rows_for(*ip).any(|it| self.ports.contains(&*it.port));
                table
                    .by_address
                    .keys()
                    .copied()
                    .filter(is_here)
                    .take(max)
                    .collect()
            }
        }
    }

    /// The MAC that each router has for an address, by its external port.
    pub(super) fn macs(&self, address: IpAddr) -> Vec<(&'a Arc<str>, Mac)> {
        match self.origin {
            Origin::Mirror(mirror) => mirror.macs_by_router(address).collect(),
            Origin::Table(table, _) => {
                let rows = table
                    .rows_for(address)
                    .filter(|it| self.ports.contains(&*it.port));
                let mut macs: Vec<_> = rows.map(|it| (&it.port, it.mac)).collect();
                macs.sort_unstable();
                macs
            }
        }
    }

    /// When the source last learnt an address, ms since the epoch.
    pub(super) fn source_learnt(&self, address: IpAddr) -> Option<i64> {
        match self.origin {
            Origin::Mirror(mirror) => mirror.source_learnt(address),
            Origin::Table(table, group) => {
                let row = table
                    .rows_for(address)
                    .find(|it| it.port == group.source.external_port);
                row.map(|it| it.timestamp)
            }
        }
    }
}
