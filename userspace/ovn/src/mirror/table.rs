//! The rows that the mirror knows, by neighbour.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    batch::RowWrite,
    rows::{BindingRow, is_elsewhere},
    types::{Key, Slot, SourceBinding, StoredRow},
};
use crate::{ids::Mac, ovsdb::Uuid, writer};

impl From<&BindingRow> for StoredRow {
    fn from(row: &BindingRow) -> Self {
        Self {
            uuid: row.uuid,
            timestamp: row.timestamp,
            mac: row.mac,
            datapath: row.datapath,
        }
    }
}

impl writer::Identified for StoredRow {
    fn uuid(&self) -> Uuid {
        self.uuid
    }
}

/// All rows that the monitor shows, of members or not. A port has one about a neighbour, but for a table that
/// spells the same address in two ways.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    rows: writer::Table<Slot, StoredRow>,
    /// Addresses that are not spelt as usual, by row.
    texts: BTreeMap<Uuid, Arc<str>>,
    /// The port of the source, and its datapath.
    pub(super) source: Option<(Slot, Uuid)>,
}

impl Table {
    /// What the source says: its newest row that says anything.
    pub(super) fn source_binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let (slot, datapath) = self.source?;
        let rows = self.rows.rows_at(slot, ip);
        let rows = rows.filter(|row| !is_elsewhere(row.datapath, datapath));
        let (row, mac) = rows
            .filter_map(|row| Some((row, row.mac?)))
            .max_by_key(|(row, _)| (row.timestamp, row.uuid))?;
        let text = self.texts.get(&row.uuid).cloned();
        Some(SourceBinding {
            row: row.uuid,
            mac,
            timestamp: row.timestamp,
            text: text.unwrap_or_else(|| ip.to_string().into()),
        })
    }

    /// Where a row is kept.
    pub(super) fn find(&self, uuid: Uuid) -> Option<(Slot, IpAddr)> {
        let (slot, ip, _) = self.rows.find(uuid)?;
        Some((slot, ip))
    }

    /// The follower's row about a neighbour that needs most: of two, one with a wrong MAC or else the
    /// older one.
    pub(super) fn follower_row(&self, key: Key, mac: Mac) -> Option<&StoredRow> {
        let rows = self.rows.rows_at(key.slot, key.ip);
        rows.min_by_key(|row| (row.mac == Some(mac), row.timestamp, row.uuid))
    }

    /// Whether the rows show a write.
    pub(super) fn shows(&self, key: Key, write: &RowWrite) -> bool {
        match write {
            RowWrite::Insert { .. } => self.has(key),
            RowWrite::Update {
                uuid,
                mac,
                timestamp,
            } => self.rows.find(*uuid).is_none_or(|(_, _, row)| {
                mac.is_none_or(|mac| row.mac == Some(mac)) && row.timestamp >= *timestamp
            }),
        }
    }

    /// Whether a port has a row about a neighbour.
    pub(super) fn has(&self, key: Key) -> bool {
        self.rows.rows_at(key.slot, key.ip).next().is_some()
    }

    /// The timestamp of a port's row about a neighbour.
    pub(super) fn timestamp(&self, key: Key) -> Option<i64> {
        let rows = self.rows.rows_at(key.slot, key.ip);
        rows.map(|row| row.timestamp).max()
    }

    /// The first port from this one on that has a row about a neighbour.
    pub(super) fn next_slot(&self, ip: IpAddr, from: Slot) -> Option<Slot> {
        let rows = self.rows.rows_for(ip);
        let first = rows.partition_point(|(slot, _)| *slot < from);
        rows.get(first).map(|(slot, _)| *slot)
    }

    /// The MAC that each port has for a neighbour.
    pub(super) fn rows_for(&self, ip: IpAddr) -> impl Iterator<Item = (Slot, Option<Mac>)> {
        let rows = self.rows.rows_for(ip).iter();
        rows.map(|(slot, row)| (*slot, row.mac))
    }

    /// The neighbours about which anything is known.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.rows.ips()
    }

    /// The MACs that other ports than the source's have for a neighbour.
    pub(super) fn others(&self, ip: IpAddr) -> impl Iterator<Item = Option<Mac>> {
        let source = self.source.map(|(slot, _)| slot);
        let rows = self.rows_for(ip);
        rows.filter_map(move |(slot, mac)| (Some(slot) != source).then_some(mac))
    }

    /// The ports that have rows.
    pub(super) fn slots(&self) -> BTreeSet<Slot> {
        let rows = self.ips().flat_map(|ip| self.rows.rows_for(ip));
        rows.map(|(slot, _)| *slot).collect()
    }

    /// The number of the source's bindings.
    pub(super) fn source_bindings(&self) -> usize {
        self.ips()
            .filter(|ip| self.source_binding(*ip).is_some())
            .count()
    }

    /// The number of rows.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Puts a row in, or renews it.
    pub(super) fn put(&mut self, slot: Slot, row: &BindingRow) {
        if row.ip.to_string() == *row.ip_text {
            self.texts.remove(&row.uuid);
        } else {
            self.texts.insert(row.uuid, Arc::clone(&row.ip_text));
        }
        self.rows.put(slot, row.ip, row.into());
    }

    /// Takes a row out. Returns its former port and address.
    pub(super) fn remove(&mut self, uuid: Uuid) -> Option<(Slot, IpAddr)> {
        self.texts.remove(&uuid);
        self.rows.remove(uuid)
    }
}
