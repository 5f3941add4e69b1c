//! The bindings of some routers in a [`Table`], which may have rows of other bridges too.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use super::{
    binding_store::Table,
    row_key::{Key, Slot},
};
use crate::{ids::Mac, ovsdb::Uuid};

/// Looks up the MAC bindings of some routers by address. Build it once for many lookups: that takes a pass over the
/// routers.
#[derive(Debug)]
pub(crate) struct RouterRows<'a> {
    table: &'a Table,
    routers: HashMap<Slot, Router<'a>>,
}

#[derive(Debug)]
struct Router<'a> {
    position: usize,
    port: &'a Arc<str>,
    datapath: Option<Uuid>,
}

impl<'a> RouterRows<'a> {
    /// A lookup in `table` for these routers, each given as its external port and its datapath. The source must be
    /// first.
    pub(crate) fn new(
        table: &'a Table,
        routers: impl IntoIterator<Item = (&'a Arc<str>, Option<Uuid>)>,
    ) -> Self {
        let routers = routers.into_iter().enumerate();
        let routers = routers.filter_map(|(position, (port, datapath))| {
            let router = Router {
                position,
                port,
                datapath,
            };
            Some((table.slot_of(port)?, router))
        });
        Self {
            table,
            routers: routers.collect(),
        }
    }

    /// The routers that have a binding for an address, each with its MAC and timestamp.
    fn bindings(&self, ip: IpAddr) -> impl Iterator<Item = (&Router<'a>, Mac, i64)> {
        // A port's rows are adjacent.
        let mut last = None;
        let slots = self
            .table
            .rows_for(ip)
            .map(|(slot, _)| slot)
            .filter(move |slot| last.replace(*slot) != Some(*slot));
        slots.filter_map(move |slot| {
            let router = self.routers.get(&slot)?;
            let (row, mac) = self.table.binding(Key { ip, slot }, router.datapath)?;
            Some((router, mac, row.timestamp))
        })
    }

    /// The addresses for which at least one of the routers has a binding, sorted.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.table
            .ips()
            .filter(|ip| self.bindings(*ip).next().is_some())
    }

    /// The MAC that each router has for an address, by its external port and in the order of the routers.
    pub(crate) fn macs(&self, ip: IpAddr) -> Vec<(&'a Arc<str>, Mac)> {
        let mut bindings: Vec<_> = self.bindings(ip).collect();
        bindings.sort_unstable_by_key(|(router, ..)| router.position);
        bindings
            .into_iter()
            .map(|(router, mac, _)| (router.port, mac))
            .collect()
    }

    /// The MAC and the timestamp (ms since the epoch) of the source's row for an address.
    pub(crate) fn of_source(&self, ip: IpAddr) -> Option<(Mac, i64)> {
        let (_, mac, timestamp) = self
            .bindings(ip)
            .find(|(router, ..)| router.position == 0)?;
        Some((mac, timestamp))
    }
}
