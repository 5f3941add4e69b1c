//! Indexes `Static_MAC_Binding` rows by address and router port.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_ovn::mirroring::statics::StaticRow;
use neighsteer_ovsdb::value::Uuid;

/// `Static_MAC_Binding` rows of any program. The caller is responsible for bounding its size.
#[derive(Clone, Debug, Default)]
pub struct StaticTable {
    pub(super) by_address: BTreeMap<IpAddr, BTreeMap<Arc<str>, StaticRow>>,
    keys: HashMap<Uuid, (Option<IpAddr>, Arc<str>)>,
}

impl StaticTable {
    /// Adds or replaces a row.
    pub fn upsert(&mut self, row: StaticRow) {
        self.remove(row.uuid);
        self.keys.insert(row.uuid, (row.ip, Arc::clone(&row.port)));
        if let Some(ip) = row.ip {
            let rows = self.by_address.entry(ip).or_default();
            rows.insert(Arc::clone(&row.port), row);
        }
    }

    /// Removes a row if it is present.
    pub fn remove(&mut self, uuid: Uuid) {
        if let Some((Some(ip), port)) = self.keys.remove(&uuid)
            && let Some(rows) = self.by_address.get_mut(&ip)
            // One update may bring a row's successor before its deletion.
            && rows.get(&port).is_some_and(|row| row.uuid == uuid)
        {
            rows.remove(&port);
            if rows.is_empty() {
                self.by_address.remove(&ip);
            }
        }
    }

    /// Returns the number of rows, and of distinct addresses.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.keys.len(), self.by_address.len())
    }

    /// Returns the number of rows per port.
    #[must_use]
    pub fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
        let mut counts = BTreeMap::new();
        for (_, port) in self.keys.values() {
            *counts.entry(Arc::clone(port)).or_default() += 1;
        }
        counts
    }
}
