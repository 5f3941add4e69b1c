//! A compact in-memory index of MAC binding rows. A node with many networks can have hundreds of
//! thousands of them, so each is kept to about 50 bytes.
//!
//! Every follower has a row for every address, so each address is stored once, along with its rows
//! sorted by port. The UUID index costs eight bytes per row.

use std::{collections::BTreeMap, net::IpAddr};

use hashbrown::HashTable;
use neighsteer_ovsdb::value::Uuid;

/// A row that can be identified by UUID.
pub(crate) trait HasUuid {
    fn uuid(&self) -> Uuid;
}

type AddressId = u32;

/// An address and its rows, sorted by port.
#[derive(Clone, Debug)]
struct Address<P, R> {
    ip: IpAddr,
    rows: Vec<(P, R)>,
}

/// MAC binding rows, indexed by IP address and by UUID. `P` identifies a router port, `R` holds a
/// row's stored columns.
#[derive(Clone, Debug)]
pub(crate) struct Table<P, R> {
    by_ip: BTreeMap<IpAddr, AddressId>,
    addresses: BTreeMap<AddressId, Address<P, R>>,
    /// The IDs of removed addresses, for reuse.
    free_ids: Vec<AddressId>,
    /// One entry per row, holding a 32-bit hash of its UUID and its address ID.
    by_uuid: HashTable<(u32, AddressId)>,
}

impl<P, R> Default for Table<P, R> {
    fn default() -> Self {
        Self {
            by_ip: BTreeMap::new(),
            addresses: BTreeMap::new(),
            free_ids: Vec::new(),
            by_uuid: HashTable::new(),
        }
    }
}

impl<P: Copy + Ord, R: HasUuid> Table<P, R> {
    /// The number of rows.
    pub(crate) fn len(&self) -> usize {
        self.by_uuid.len()
    }

    /// The addresses that have rows, in order.
    pub(crate) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.by_ip.keys().copied()
    }

    /// Looks up a row by UUID, returning its port and address as well.
    pub(crate) fn find(&self, uuid: Uuid) -> Option<(P, IpAddr, &R)> {
        let (id, index) = self.locate(uuid)?;
        let address = self.addresses.get(&id)?;
        let (port, row) = address.rows.get(index)?;
        Some((*port, address.ip, row))
    }

    /// Returns the rows for an address, sorted by port.
    pub(crate) fn rows_for(&self, ip: IpAddr) -> &[(P, R)] {
        let id = self.by_ip.get(&ip);
        let address = id.and_then(|id| self.addresses.get(id));
        address.map_or(&[], |address| &address.rows)
    }

    /// Returns the rows for a port and address. There can be more than one if the address is
    /// formatted differently in each.
    pub(crate) fn rows_at(&self, port: P, ip: IpAddr) -> impl Iterator<Item = &R> + Clone {
        let rows = self.rows_for(ip);
        let first = rows.partition_point(|(other, _)| *other < port);
        rows.iter()
            .skip(first)
            .take_while(move |(other, _)| *other == port)
            .map(|(_, row)| row)
    }

    /// Inserts or replaces a row. Returns its previous port and address if either changed.
    pub(crate) fn put(&mut self, port: P, ip: IpAddr, row: R) -> Option<(P, IpAddr)> {
        let uuid = row.uuid();
        let previous = self.remove(uuid);
        let id = *self.by_ip.entry(ip).or_insert_with(|| {
            // With no free IDs, those in use are exactly `0..len`.
            let next = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
            self.free_ids.pop().unwrap_or(next)
        });

        let new_address = || Address {
            ip,
            rows: Vec::with_capacity(1),
        };
        let rows = &mut self.addresses.entry(id).or_insert_with(new_address).rows;
        let index = rows.partition_point(|(other, row)| (*other, row.uuid()) < (port, uuid));
        rows.insert(index, (port, row));
        let uuid_hash = hash(uuid);
        let entry = (uuid_hash, id);
        self.by_uuid
            .insert_unique(mix_bits(uuid_hash), entry, |(hash, _)| mix_bits(*hash));
        previous.filter(|previous| *previous != (port, ip))
    }

    /// Removes a row, and returns its port and address.
    pub(crate) fn remove(&mut self, uuid: Uuid) -> Option<(P, IpAddr)> {
        let (id, index) = self.locate(uuid)?;
        let uuid_hash = hash(uuid);
        let entry = (uuid_hash, id);
        self.by_uuid
            .find_entry(mix_bits(uuid_hash), |other| *other == entry)
            .ok()?
            .remove();

        let address = self.addresses.get_mut(&id)?;
        let (port, _) = address.rows.remove(index);
        let ip = address.ip;
        if address.rows.is_empty() {
            self.addresses.remove(&id);
            self.by_ip.remove(&ip);
            self.free_ids.push(id);
        }
        Some((port, ip))
    }

    /// Releases excess capacity after a bulk insert.
    pub(crate) fn shrink(&mut self) {
        for address in self.addresses.values_mut() {
            address.rows.shrink_to_fit();
        }
    }

    /// Returns a row's address ID and its index within that address's rows.
    fn locate(&self, uuid: Uuid) -> Option<(AddressId, usize)> {
        let hash = hash(uuid);
        self.by_uuid
            .iter_hash(mix_bits(hash))
            .filter(|(entry_hash, _)| *entry_hash == hash)
            .find_map(|(_, id)| {
                let mut rows = self.addresses.get(id)?.rows.iter();
                Some((*id, rows.position(|(_, row)| row.uuid() == uuid)?))
            })
    }
}

/// A cheap hash of a UUID. Most UUIDs are random already; the mixing is for those that are not.
fn hash(uuid: Uuid) -> u32 {
    let (high, low) = uuid.0.as_u64_pair();
    u32::try_from(mix_bits(high ^ low) >> 32).unwrap_or(0)
}

/// Mixes bits by Fibonacci hashing: the factor is 2^64 divided by the golden ratio.
/// This also widens a stored 32-bit hash to the 64 bits that `HashTable` expects.
fn mix_bits(bits: impl Into<u64>) -> u64 {
    bits.into().wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use neighsteer_common::ids::Mac;

    use super::*;
    use crate::mirroring::statics::StoredRow;

    fn uuid(number: u128) -> Uuid {
        Uuid(uuid::Uuid::from_u128(number))
    }

    fn row(number: u128) -> StoredRow {
        StoredRow {
            uuid: uuid(number),
            mac: Some(Mac([2, 0, 0, 0, 0, 1])),
            owner: crate::mirroring::statics::Owner::Ours,
        }
    }

    fn ip(number: u32) -> IpAddr {
        IpAddr::from(number.to_be_bytes())
    }

    #[test]
    fn row_entry_is_28_bytes() {
        assert_eq!(size_of::<(u32, StoredRow)>(), 28);
    }

    #[test]
    fn large_table_uses_at_most_50_bytes_per_row() {
        let mut table = Table::default();
        for number in 0..250_000_u32 {
            // 500 ports, each with a row for 500 addresses.
            table.put(number % 500, ip(number / 500), row(number.into()));
        }
        table.shrink();
        let index_bytes = table.by_uuid.allocation_size();
        let row_bytes = table
            .addresses
            .values()
            .map(|address| address.rows.capacity() * size_of::<(u32, StoredRow)>());
        let overhead_per_address = 100;
        let bytes =
            index_bytes + row_bytes.sum::<usize>() + table.addresses.len() * overhead_per_address;
        assert!(bytes / 250_000 <= 50, "{bytes}");
    }

    #[test]
    fn rows_are_indexed_by_uuid_and_address() {
        let mut table = Table::default();
        for (port, number) in [(3, 30), (1, 10), (2, 20), (2, 21)] {
            assert_eq!(table.put(port, ip(1), row(number)), None);
        }
        let ports: Vec<u32> = table
            .rows_for(ip(1))
            .iter()
            .map(|(port, _)| *port)
            .collect();
        assert_eq!(ports, [1, 2, 2, 3]);
        let uuids_at = |table: &Table<u32, StoredRow>, port| -> Vec<Uuid> {
            table.rows_at(port, ip(1)).map(|row| row.uuid).collect()
        };
        assert_eq!(uuids_at(&table, 2), [uuid(20), uuid(21)]);
        assert_eq!(table.find(uuid(30)), Some((3, ip(1), &row(30))));
        assert_eq!(table.remove(uuid(20)), Some((2, ip(1))));
        assert_eq!(uuids_at(&table, 2), [uuid(21)]);
        assert_eq!(table.remove(uuid(20)), None);
        assert_eq!(table.len(), 3);
    }

    #[test]
    fn moving_row_removes_old_entry() {
        let mut table = Table::default();
        table.put(1, ip(1), row(1));
        assert_eq!(table.put(2, ip(9), row(1)), Some((1, ip(1))));
        assert_eq!(table.rows_for(ip(1)), []);
        assert_eq!(table.ips().collect::<Vec<_>>(), [ip(9)]);
        assert_eq!(table.len(), 1);
    }

    #[test]
    fn row_churn_does_not_grow_table() {
        let mut table = Table::default();
        for number in 0..100_000_u32 {
            table.put(1, ip(number % 7), row(number.into()));
            table.remove(uuid(number.into()));
        }
        assert_eq!(table.len(), 0);
        assert!(table.by_uuid.allocation_size() < 1_000);
        assert!(table.free_ids.len() <= 7 && table.by_ip.is_empty() && table.addresses.is_empty());
    }
}
