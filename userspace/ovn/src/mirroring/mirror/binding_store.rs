//! In-memory store for `MAC_Binding` rows. The same type is used by mirrors, observe-only agents
//! and the commands.
//!
//! To keep rows small, each router port name is interned as a numeric [`Slot`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::{
    binding_row::{BindingRow, SourceBinding, StoredRow, is_other_datapath},
    binding_write::RowWrite,
    row_key::{Key, Slot},
};
use crate::mirroring::writer;

/// Maximum number of addresses in [`Deletions`].
const MAX_DELETIONS: usize = 4_096;

/// A log of addresses whose last row was recently deleted. Without it, code that polls the table
/// would miss short-lived rows.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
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
    pub fn since(&self, cursor: &mut usize) -> impl Iterator<Item = IpAddr> + use<'_> {
        // A cursor that is ahead belongs to a previous table, so every address is new to it.
        let unseen_count = self.total.wrapping_sub(*cursor);
        *cursor = self.total;
        self.latest.iter().copied().take(unseen_count)
    }
}

/// `MAC_Binding` rows, indexed by neighbour and by UUID. A port normally has one row per neighbour,
/// but can have several if they format the address differently.
#[derive(Clone, Debug, Default)]
pub struct Table {
    rows: writer::Table<Slot, StoredRow>,
    /// Maps router port names to slots. Pruned by `remove_unused_ports`.
    ports: HashMap<Arc<str>, Slot>,
    next_slot: Slot,
    /// The original `ip` string for rows where it is not in canonical form, keyed by row UUID.
    raw_ips: BTreeMap<Uuid, Arc<str>>,
    /// The source's slot and datapath.
    pub(super) source: Option<(Slot, Uuid)>,
    pub deletions: Deletions,
}

impl Table {
    /// Returns the slot for a router port, allocating one if needed.
    pub(super) fn intern_port(&mut self, port: &Arc<str>) -> Slot {
        if let Some(slot) = self.slot_of(port) {
            return slot;
        }
        let slot = self.next_slot;
        self.next_slot = slot.next();
        self.ports.insert(Arc::clone(port), slot);
        slot
    }

    /// Returns the slot for a router port, if it has one.
    pub(super) fn slot_of(&self, port: &str) -> Option<Slot> {
        self.ports.get(port).copied()
    }

    /// Forgets the ports without rows, except those for which `is_member` is true.
    pub(super) fn remove_unused_ports(&mut self, is_member: impl Fn(Slot) -> bool) {
        let with_rows: BTreeSet<Slot> = self.slots().collect();
        self.ports
            .retain(|_, slot| with_rows.contains(slot) || is_member(*slot));
    }

    /// Returns the port's newest row with a valid MAC. If `datapath` is set, rows from other
    /// datapaths are ignored.
    pub(super) fn binding(&self, key: Key, datapath: Option<Uuid>) -> Option<(&StoredRow, Mac)> {
        self.rows
            .rows_at(key.slot, key.ip)
            .filter(|row| datapath.is_none_or(|own| !is_other_datapath(row.datapath, own)))
            .filter_map(|row| Some((row, row.mac?)))
            .max_by_key(|(row, _)| (row.timestamp, row.uuid))
    }

    /// The source's binding for a neighbour: its newest row with a readable MAC, even one that is
    /// never mirrored.
    pub(super) fn source_binding(&self, ip: IpAddr) -> Option<SourceBinding> {
        let (slot, datapath) = self.source?;
        let (row, mac) = self.binding(Key { ip, slot }, Some(datapath))?;
        Some(SourceBinding {
            row: row.uuid,
            mac,
            timestamp: row.timestamp,
            ip_text: self.raw_ip(row.uuid, ip),
        })
    }

    /// The port and the address of the row with this UUID.
    pub(super) fn find(&self, uuid: Uuid) -> Option<(Slot, IpAddr)> {
        let (slot, ip, _) = self.rows.find(uuid)?;
        Some((slot, ip))
    }

    /// Returns a follower's row for a neighbour. If there are several, prefers one whose MAC
    /// differs from `mac`, then the oldest.
    pub(super) fn follower_row(&self, key: Key, mac: Mac) -> Option<&StoredRow> {
        self.rows
            .rows_at(key.slot, key.ip)
            .min_by_key(|row| (row.mac == Some(mac), row.timestamp, row.uuid))
    }

    /// Returns whether `write` is redundant. An insert is redundant if any row exists at `key`. An
    /// update is redundant if the row is gone, or already has that MAC and an equal or newer
    /// timestamp.
    pub(super) fn is_redundant(&self, key: Key, write: &RowWrite) -> bool {
        match write {
            RowWrite::Insert { .. } => self.contains(key),
            RowWrite::Update {
                uuid,
                mac,
                timestamp,
            } => self.rows.find(*uuid).is_none_or(|(_, _, row)| {
                mac.is_none_or(|mac| row.mac == Some(mac)) && row.timestamp >= *timestamp
            }),
        }
    }

    /// Returns whether a row exists at `key`.
    pub(super) fn contains(&self, key: Key) -> bool {
        let first_row = self.rows.rows_at(key.slot, key.ip).next();
        first_row.is_some()
    }

    /// The newest timestamp of a port's rows for a neighbour, in ms since the epoch; `None` without
    /// a row.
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

    /// Whether any port has a row for a neighbour.
    pub(super) fn has_rows(&self, ip: IpAddr) -> bool {
        !self.rows.rows_for(ip).is_empty()
    }

    /// The distinct MACs in the rows for a neighbour.
    pub fn macs(&self, ip: IpAddr) -> BTreeSet<Mac> {
        self.rows_for(ip).filter_map(|(_, mac)| mac).collect()
    }

    /// The neighbours for which any port has a row.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.rows.ips()
    }

    /// Returns the MACs stored for `ip` on every port except the source.
    pub(super) fn non_source_macs(&self, ip: IpAddr) -> impl Iterator<Item = Option<Mac>> {
        let source = self.source.map(|(slot, _)| slot);
        self.rows_for(ip)
            .filter(move |(slot, _)| Some(*slot) != source)
            .map(|(_, mac)| mac)
    }

    /// Whether any port except the source has a row for a neighbour.
    pub(super) fn has_non_source_rows(&self, ip: IpAddr) -> bool {
        let first_mac = self.non_source_macs(ip).next();
        first_mac.is_some()
    }

    /// Yields the slot of every row, including duplicates.
    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.ips()
            .flat_map(|ip| self.rows.rows_for(ip))
            .map(|(slot, _)| *slot)
    }

    /// Counts the rows on each port. This scans the whole table.
    pub fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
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
    pub(super) fn source_binding_count(&self) -> usize {
        self.ips()
            .filter(|ip| self.source_binding(*ip).is_some())
            .count()
    }

    /// The number of rows.
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Inserts or replaces a row in the given slot.
    pub(super) fn put(&mut self, slot: Slot, row: &BindingRow) {
        if row.ip.to_string() == *row.ip_text {
            self.raw_ips.remove(&row.uuid);
        } else {
            self.raw_ips.insert(row.uuid, Arc::clone(&row.ip_text));
        }
        self.rows.put(slot, row.ip, row.into());
    }

    /// Inserts or replaces a row. Must not be used on a mirror's table, because it may free the
    /// slots of empty ports.
    pub fn upsert(&mut self, row: &BindingRow) {
        // Pruning scans every row, so wait until at least half of the ports are unused.
        if self.ports.len() > 2 * self.row_count() {
            // Only a mirror has member routers whose slots must be kept.
            let is_member = |_| false;
            self.remove_unused_ports(is_member);
        }
        let slot = self.intern_port(&row.port);
        self.put(slot, row);
    }

    /// Removes and returns the rows on all ports matching `should_take`. Skips the scan if no port
    /// matches.
    pub(super) fn take_rows(&mut self, should_take: impl Fn(&str) -> bool) -> Vec<BindingRow> {
        let ports: HashMap<Slot, &Arc<str>> = self
            .ports
            .iter()
            .filter(|(port, _)| should_take(port))
            .map(|(port, slot)| (*slot, port))
            .collect();
        if ports.is_empty() {
            return Vec::new();
        }
        let mut taken = Vec::new();
        for ip in self.ips() {
            for (slot, row) in self.rows.rows_for(ip) {
                let Some(port) = ports.get(slot) else {
                    continue;
                };
                taken.push(BindingRow {
                    uuid: row.uuid,
                    port: Arc::clone(port),
                    datapath: row.datapath,
                    ip,
                    ip_text: self.raw_ip(row.uuid, ip),
                    mac: row.mac,
                    timestamp: row.timestamp,
                });
            }
        }
        for row in &taken {
            self.remove(row.uuid);
        }
        taken
    }

    /// Returns `ip` exactly as written in the given row.
    fn raw_ip(&self, uuid: Uuid, ip: IpAddr) -> Arc<str> {
        self.raw_ips
            .get(&uuid)
            .cloned()
            .unwrap_or_else(|| ip.to_string().into())
    }

    /// Removes the row with this UUID, if the table has it.
    pub fn remove(&mut self, uuid: Uuid) {
        self.raw_ips.remove(&uuid);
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
    fn deletion_log_is_bounded_and_yields_entries_once() {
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
