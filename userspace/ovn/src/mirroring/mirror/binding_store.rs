//! The one store of `MAC_Binding` rows: of each mirror, of an agent that only observes, and of the commands.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use super::{
    binding_row::{BindingRow, SourceBinding, StoredRow, is_other_datapath},
    binding_write::RowWrite,
    row_key::{Key, Slot},
};
use crate::{ids::Mac, mirroring::writer, ovsdb::Uuid};

/// Maximum number of addresses in [`Deletions`].
const MAX_DELETIONS: usize = 4_096;

/// The latest addresses whose last row was deleted. A reader that polls the table would miss a short-lived row.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deletions {
    /// Newest first.
    latest: VecDeque<IpAddr>,
    total: usize,
}

impl Deletions {
    fn push(&mut self, ip: IpAddr) {
        self.latest.truncate(MAX_DELETIONS - 1);
        self.latest.push_front(ip);
        self.total = self.total.wrapping_add(1);
    }

    /// The addresses that were added since the last call with this cursor.
    pub(crate) fn since(&self, cursor: &mut usize) -> impl Iterator<Item = IpAddr> + use<'_> {
        // If the cursor is ahead, it is that of a former table, and all addresses are new.
        let new = self.total.wrapping_sub(*cursor);
        *cursor = self.total;
        self.latest.iter().copied().take(new)
    }
}

/// `MAC_Binding` rows, by neighbour and by UUID. A port has one row for a neighbour, unless its rows spell the address
/// in several ways.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    rows: writer::Table<Slot, StoredRow>,
    /// The number that stands for each router port, by name. `tidy` removes the ports that are no longer needed.
    ports: HashMap<Arc<str>, Slot>,
    next_slot: Slot,
    /// The column `ip` of the rows that do not spell their address canonically, by the row's UUID.
    texts: BTreeMap<Uuid, Arc<str>>,
    /// The slot of the source's port, and the source's datapath.
    pub(super) source: Option<(Slot, Uuid)>,
    pub(crate) deletions: Deletions,
}

impl Table {
    /// The number that stands for a router port in this table. An unknown port gets a new one.
    pub(super) fn slot(&mut self, port: &Arc<str>) -> Slot {
        if let Some(slot) = self.slot_of(port) {
            return slot;
        }
        let slot = self.next_slot;
        self.next_slot = slot.next();
        self.ports.insert(Arc::clone(port), slot);
        slot
    }

    /// The number that stands for a router port in this table; `None` if the port is unknown.
    pub(super) fn slot_of(&self, port: &str) -> Option<Slot> {
        self.ports.get(port).copied()
    }

    /// Forgets the ports without rows, except those for which `is_member` is true.
    pub(super) fn tidy(&mut self, is_member: impl Fn(Slot) -> bool) {
        let with_rows: BTreeSet<Slot> = self.slots().collect();
        self.ports
            .retain(|_, slot| with_rows.contains(slot) || is_member(*slot));
    }

    /// A port's newest row with a readable MAC. If `datapath` is given, rows of another datapath are ignored.
    pub(super) fn binding(&self, key: Key, datapath: Option<Uuid>) -> Option<(&StoredRow, Mac)> {
        self.rows
            .rows_at(key.slot, key.ip)
            .filter(|row| datapath.is_none_or(|own| !is_other_datapath(row.datapath, own)))
            .filter_map(|row| Some((row, row.mac?)))
            .max_by_key(|(row, _)| (row.timestamp, row.uuid))
    }

    /// The source's binding for a neighbour: its newest row with a readable MAC, even one that is never mirrored.
    pub(super) fn source_binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let (slot, datapath) = self.source?;
        let (row, mac) = self.binding(Key { ip, slot }, Some(datapath))?;
        Some(SourceBinding {
            row: row.uuid,
            mac,
            timestamp: row.timestamp,
            text: self.spelling(row.uuid, ip),
        })
    }

    /// The port and the address of the row with this UUID.
    pub(super) fn find(&self, uuid: Uuid) -> Option<(Slot, IpAddr)> {
        let (slot, ip, _) = self.rows.find(uuid)?;
        Some((slot, ip))
    }

    /// A follower's row for a neighbour. Of several, it is one with another MAC than `mac`, or else the oldest.
    pub(super) fn follower_row(&self, key: Key, mac: Mac) -> Option<&StoredRow> {
        let rows = self.rows.rows_at(key.slot, key.ip);
        rows.min_by_key(|row| (row.mac == Some(mac), row.timestamp, row.uuid))
    }

    /// Whether the stored rows make a write redundant. For an insert, any row at `key` does; for an update, the row is
    /// gone, or has the MAC and at least the timestamp.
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

    /// The newest timestamp of a port's rows for a neighbour, in ms since the epoch; `None` without a row.
    pub(super) fn timestamp(&self, key: Key) -> Option<i64> {
        self.rows
            .rows_at(key.slot, key.ip)
            .map(|row| row.timestamp)
            .max()
    }

    /// The first slot, starting at `from`, whose port has a row for a neighbour.
    pub(super) fn next_slot(&self, ip: IpAddr, from: Slot) -> Option<Slot> {
        let rows = self.rows.rows_for(ip);
        let first = rows.partition_point(|(slot, _)| *slot < from);
        rows.get(first).map(|(slot, _)| *slot)
    }

    /// The slot and the MAC of each row for a neighbour. The MAC is `None` if it cannot be parsed.
    pub(super) fn rows_for(&self, ip: IpAddr) -> impl Iterator<Item = (Slot, Option<Mac>)> {
        self.rows
            .rows_for(ip)
            .iter()
            .map(|(slot, row)| (*slot, row.mac))
    }

    /// The distinct MACs in the rows for a neighbour.
    pub(crate) fn macs(&self, ip: IpAddr) -> std::collections::BTreeSet<Mac> {
        self.rows_for(ip).filter_map(|(_, mac)| mac).collect()
    }

    /// The neighbours for which any port has a row.
    pub(crate) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.rows.ips()
    }

    /// The MACs that other ports than the source's have for a neighbour.
    pub(super) fn others(&self, ip: IpAddr) -> impl Iterator<Item = Option<Mac>> {
        let source = self.source.map(|(slot, _)| slot);
        self.rows_for(ip)
            .filter(move |(slot, _)| Some(*slot) != source)
            .map(|(_, mac)| mac)
    }

    /// The slot of each row's port, once for each row.
    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.ips()
            .flat_map(|ip| self.rows.rows_for(ip))
            .map(|(slot, _)| *slot)
    }

    /// How many rows each port has. This takes a pass over all rows.
    pub(crate) fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
        let mut counts = HashMap::<Slot, usize>::new();
        for slot in self.slots() {
            *counts.entry(slot).or_default() += 1;
        }
        self.ports
            .iter()
            .filter_map(|(port, slot)| Some((Arc::clone(port), *counts.get(slot)?)))
            .collect()
    }

    /// The number of the source's bindings.
    pub(super) fn source_bindings(&self) -> usize {
        self.ips()
            .filter(|ip| self.source_binding(*ip).is_some())
            .count()
    }

    /// The number of rows.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Inserts or replaces a row of the port with this slot.
    pub(super) fn put(&mut self, slot: Slot, row: &BindingRow) {
        if row.ip.to_string() == *row.ip_text {
            self.texts.remove(&row.uuid);
        } else {
            self.texts.insert(row.uuid, Arc::clone(&row.ip_text));
        }
        self.rows.put(slot, row.ip, row.into());
    }

    /// Inserts or replaces a row. Only for a table outside a mirror, because it may forget the slots of ports without
    /// rows.
    pub(crate) fn upsert(&mut self, row: &BindingRow) {
        // The pass over all rows is amortised over at least as many removed ports.
        if self.ports.len() > 2 * self.len() {
            self.tidy(|_| false);
        }
        let slot = self.slot(&row.port);
        self.put(slot, row);
    }

    /// Removes and returns the rows of the ports for which `is_taken` is true. Without such a port, it visits no row.
    pub(super) fn take_rows(&mut self, is_taken: impl Fn(&str) -> bool) -> Vec<BindingRow> {
        let ports: HashMap<Slot, &Arc<str>> = self
            .ports
            .iter()
            .filter(|(port, _)| is_taken(port))
            .map(|(port, slot)| (*slot, port))
            .collect();
        if ports.is_empty() {
            return Vec::new();
        }
        let mut taken = Vec::new();
        for ip in self.ips() {
            taken.extend(self.rows.rows_for(ip).iter().filter_map(|(slot, row)| {
                Some(BindingRow {
                    uuid: row.uuid,
                    port: Arc::clone(ports.get(slot)?),
                    datapath: row.datapath,
                    ip,
                    ip_text: self.spelling(row.uuid, ip),
                    mac: row.mac,
                    timestamp: row.timestamp,
                })
            }));
        }
        for row in &taken {
            self.remove(row.uuid);
        }
        taken
    }

    /// An address as the row with this UUID spells it.
    fn spelling(&self, row: Uuid, ip: IpAddr) -> Arc<str> {
        let text = self.texts.get(&row).cloned();
        text.unwrap_or_else(|| ip.to_string().into())
    }

    /// Removes the row with this UUID, if the table has it.
    pub(crate) fn remove(&mut self, uuid: Uuid) {
        self.texts.remove(&uuid);
        if let Some((_, ip)) = self.rows.remove(uuid)
            && self.rows.rows_for(ip).is_empty()
        {
            self.deletions.push(ip);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_the_latest_deletions_are_kept_and_each_is_read_once() {
        let ip = |bits| IpAddr::from(Ipv4Addr::from_bits(bits));
        let mut deletions = Deletions::default();
        let mut cursor = 0;
        for bits in 0..5_000 {
            deletions.push(ip(bits));
        }
        let latest = (0..5_000).rev().take(MAX_DELETIONS).map(ip);
        assert!(deletions.since(&mut cursor).eq(latest));
        assert_eq!(deletions.since(&mut cursor).count(), 0);

        let mut after_reset = Deletions::default();
        after_reset.push(ip(7));
        assert_eq!(after_reset.since(&mut cursor).collect::<Vec<_>>(), [ip(7)]);
    }
}
