//! A view of a [`Table`] restricted to a given set of routers. The table itself may also hold rows
//! from other bridges.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::{
    binding_store::Table,
    row_key::{Key, Slot},
};

/// Looks up MAC bindings by address for a set of routers. Construction iterates over all routers,
/// so reuse it across lookups.
#[derive(Debug)]
pub struct RouterRows<'a> {
    table: &'a Table,
    routers: HashMap<Slot, Router<'a>>,
}

#[derive(Debug)]
struct Router<'a> {
    /// The index in the list passed to `RouterRows::new`. The source has index 0.
    position: usize,
    port: &'a Arc<str>,
    datapath: Option<Uuid>,
}

impl<'a> RouterRows<'a> {
    /// Creates a view of `table` from `(external port, datapath)` pairs. The source must come
    /// first.
    pub fn new(
        table: &'a Table,
        routers: impl IntoIterator<Item = (&'a Arc<str>, Option<Uuid>)>,
    ) -> Self {
        let routers = routers
            .into_iter()
            .enumerate()
            .filter_map(|(position, (port, datapath))| {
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
        // A port's rows are adjacent, so skipping repeated slots visits each port once.
        let mut previous_slot = None;
        self.table
            .rows_for(ip)
            .map(|(slot, _)| slot)
            .filter(move |slot| {
                let is_new_slot = previous_slot != Some(*slot);
                previous_slot = Some(*slot);
                is_new_slot
            })
            .filter_map(move |slot| {
                let router = self.routers.get(&slot)?;
                let (row, mac) = self.table.binding(Key { ip, slot }, router.datapath)?;
                Some((router, mac, row.timestamp))
            })
    }

    /// The addresses for which at least one of the routers has a binding, sorted.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.table.ips().filter(|ip| self.has_binding(*ip))
    }

    fn has_binding(&self, ip: IpAddr) -> bool {
        let first_binding = self.bindings(ip).next();
        first_binding.is_some()
    }

    /// Returns each router's external port and its MAC for `ip`, in router order.
    pub fn macs(&self, ip: IpAddr) -> Vec<(&'a Arc<str>, Mac)> {
        let mut bindings: Vec<_> = self.bindings(ip).collect();
        bindings.sort_unstable_by_key(|(router, ..)| router.position);
        bindings
            .into_iter()
            .map(|(router, mac, _)| (router.port, mac))
            .collect()
    }

    /// The MAC and the timestamp (ms since the epoch) of each router's row for an address.
    pub fn macs_and_timestamps(&self, ip: IpAddr) -> impl Iterator<Item = (Mac, i64)> {
        self.bindings(ip)
            .map(|(_, mac, timestamp)| (mac, timestamp))
    }

    /// The MAC and the timestamp (ms since the epoch) of the source's row for an address.
    pub fn source_mac_and_timestamp(&self, ip: IpAddr) -> Option<(Mac, i64)> {
        let (_, mac, timestamp) = self
            .bindings(ip)
            .find(|(router, ..)| router.position == 0)?;
        Some((mac, timestamp))
    }
}
