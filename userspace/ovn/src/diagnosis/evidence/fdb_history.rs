//! A bridge's forwarding table: by which port Open vSwitch sends to a MAC address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{FdbKey, NeighborTable};
use crate::{base::time::Millis, ids::Mac};

/// Number of FDB reads that must show a MAC at two ports for `mac-moves`. A single move shows in two at most.
const MIN_READS: usize = 3;
/// Maximum time between two FDB reads that count for the same series of moves, in ms.
const MOVE_TIMEOUT_MS: u64 = 8_000;
/// Maximum number of moving MACs, and of missing MACs, that are tracked.
const MAX_TRACKED: usize = 64;

/// A bridge's forwarding table (FDB) as `fdb/stats-show` and `fdb/show` report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FdbSnapshot {
    /// The number of entries.
    pub entries: u64,
    /// The maximum number of entries.
    pub most: u64,
    /// The port of each MAC; `None` if only the size was read, as for a table that is too large to list.
    pub ports: Option<BTreeMap<FdbKey, Arc<str>>>,
}

/// A bridge's forwarding table over time: which MACs move between ports, and which are never learnt.
#[derive(Clone, Debug, Default)]
pub struct Forwarding {
    last: FdbSnapshot,
    /// Whether the latest FDB read listed the entries. If not, `last.ports` is left from an earlier read.
    is_listed: bool,
    /// The MACs that have sent frames and are not in the table. Each has the time at which it was first missing, and
    /// whether it had sent since then, as of the last listing and of the one before.
    missing: BTreeMap<FdbKey, (Millis, [bool; 2])>,
    moving: BTreeMap<FdbKey, Moves>,
}

/// The moves of one MAC between ports.
#[derive(Clone, Debug, Default)]
struct Moves {
    ports: BTreeSet<Arc<str>>,
    /// The number of FDB reads that showed a move.
    reads: usize,
    last: Millis,
    /// The latest time at which the eBPF programs saw the MAC at two ports.
    last_at_two_ports: Millis,
}

impl Forwarding {
    /// Stores a new FDB snapshot, and updates which MACs move between ports, and which send frames but have no entry.
    pub fn take(&mut self, mut snapshot: FdbSnapshot, neighbors: &NeighborTable, now: Millis) {
        self.moving
            .retain(|_, moves| now.since(moves.last) <= MOVE_TIMEOUT_MS);
        // Open vSwitch follows a host that sends at two ports seldom or never: its flows are cached.
        for (key, ports, seen_at_both) in neighbors.at_two_ports(now).take(MAX_TRACKED) {
            // One move counts once, however many reads fall into this time.
            let known = self.moving.get(&key);
            if known.is_none_or(|moves| seen_at_both > moves.last_at_two_ports) {
                self.record_move(key, ports, now);
            }
            if let Some(moves) = self.moving.get_mut(&key) {
                moves.last_at_two_ports = seen_at_both;
            }
        }

        let previous = self.last.ports.take();
        self.is_listed = snapshot.ports.is_some();
        if let Some(ports) = &snapshot.ports {
            let mut missing = BTreeMap::new();
            let switched = neighbors.switched(now);
            for (key, last) in switched.filter(|(key, _)| !ports.contains_key(key)) {
                if missing.len() < MAX_TRACKED {
                    let known = self.missing.get(&key);
                    let (since, [had_sent, _]) = known.copied().unwrap_or((now, [false; 2]));
                    let (_, [has_sent, _]) =
                        missing.entry(key).or_insert((since, [false, had_sent]));
                    // After a flush of the table, a MAC is missing until its next frame.
                    *has_sent |= last > since;
                }
            }
            self.missing = missing;

            for (key, port) in ports {
                let previous = previous.as_ref().and_then(|previous| previous.get(key));
                if let Some(previous) = previous.filter(|previous| *previous != port) {
                    self.record_move(*key, [previous, port], now);
                }
            }
        } else {
            snapshot.ports = previous;
        }
        self.last = snapshot;
    }

    /// Records that a MAC was seen at both ports.
    fn record_move(&mut self, key: FdbKey, ports: [&Arc<str>; 2], now: Millis) {
        if self.moving.len() < MAX_TRACKED || self.moving.contains_key(&key) {
            let moves = self.moving.entry(key).or_default();
            moves.ports.extend(ports.map(Arc::clone));
            moves.reads += usize::from(moves.last != now);
            moves.last = now;
        }
    }

    /// Whether a MAC has moved or is missing, or the table is nearly full.
    #[doc(hidden)]
    #[must_use]
    pub fn may_have_fault(&self) -> bool {
        !self.moving.is_empty() || !self.missing.is_empty() || self.last.is_nearly_full()
    }

    /// The number of entries, and the maximum.
    #[must_use]
    pub const fn size(&self) -> (u64, u64) {
        (self.last.entries, self.last.most)
    }

    /// The latest snapshot of the table. Its `ports` are those of the latest listing, which may be older.
    pub(crate) const fn last(&self) -> &FdbSnapshot {
        &self.last
    }

    /// The port with most entries, and their number; `None` if the table has grown too large to be listed.
    pub(crate) fn busiest_port(&self) -> Option<(&Arc<str>, usize)> {
        if !self.is_listed {
            return None;
        }
        let mut counts = BTreeMap::<&Arc<str>, usize>::new();
        for port in self.last.ports.as_ref()?.values() {
            *counts.entry(port).or_default() += 1;
        }
        counts.into_iter().max_by_key(|(_, count)| *count)
    }

    /// The port of a MAC in the latest listing of the FDB. That listing is outdated while the FDB is too large to list.
    #[must_use]
    pub fn port(&self, key: FdbKey) -> Option<&Arc<str>> {
        self.last.ports.as_ref()?.get(&key)
    }

    /// Whether the latest listing has an entry in this VLAN.
    pub(crate) fn has_vlan(&self, vlan: u16) -> bool {
        let all = (vlan, Mac([0; 6]))..=(vlan, Mac([0xff; 6]));
        self.last
            .ports
            .as_ref()
            .is_some_and(|ports| ports.range(all).next().is_some())
    }

    /// The MACs that the bridge does not learn: they were missing, have sent a frame since, and are missing in two more
    /// listings. Two, because the frame may be newer than the first of them.
    pub fn not_learnt(&self) -> impl Iterator<Item = FdbKey> {
        let missing = self
            .missing
            .iter()
            .filter(|(_, (_, [_, had_sent]))| *had_sent);
        missing.map(|(key, _)| *key)
    }

    /// The MACs that go back and forth between ports, with these ports.
    pub fn moving(&self) -> impl Iterator<Item = (FdbKey, &BTreeSet<Arc<str>>)> {
        let moving = self.moving.iter();
        let moving = moving.filter(|(_, moves)| moves.reads >= MIN_READS);
        moving.map(|(key, moves)| (*key, &moves.ports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::diagnosis::evidence::{SenderCounts, VlanAddress};

    const ONE: FdbKey = (0, Mac([2, 0, 0, 0, 0, 1]));
    const OTHER: FdbKey = (0, Mac([2, 0, 0, 0, 0, 2]));

    /// A snapshot, with a list if there is a port.
    fn snapshot(port: Option<&str>) -> FdbSnapshot {
        FdbSnapshot {
            entries: 1,
            most: 8192,
            ports: port.map(|port| [(ONE, port.into())].into()),
        }
    }

    #[test]
    fn a_mac_is_reported_only_if_it_keeps_moving() {
        let mut table = Forwarding::default();
        let moving = |table: &mut Forwarding, port, second: u64| {
            table.take(
                snapshot(Some(port)),
                &NeighborTable::default(),
                Millis(second * 1_000),
            );
            let moving = table.moving().map(|(key, ports)| (key, ports.len()));
            moving.collect::<Vec<_>>()
        };
        assert_eq!(moving(&mut table, "eth1", 0), []);
        // A virtual machine migrates, or a bond fails over.
        for second in [2, 4, 6, 8] {
            assert_eq!(moving(&mut table, "veth2", second), []);
        }
        assert_eq!(moving(&mut table, "eth1", 20), []);
        assert_eq!(moving(&mut table, "veth2", 22), []);
        assert_eq!(moving(&mut table, "eth1", 24), [(ONE, 2)]);
        assert_eq!(moving(&mut table, "eth1", 37), []);
    }

    /// A table in which hosts were last seen at ports at these seconds.
    fn table_of(hosts: &[(FdbKey, &str, u64)]) -> NeighborTable {
        let mut neighbors = NeighborTable::default();
        let claimed = hosts
            .iter()
            .map(|((vlan, mac), port, second)| SenderCounts {
                place: VlanAddress {
                    vlan: *vlan,
                    address: [172, 18, 0, mac.0[5]].into(),
                },
                mac: *mac,
                is_proxied: false,
                port: Some((*port).into()),
                frames: [0, 1, 0],
                first: Millis(second * 1_000),
                last: Millis(second * 1_000),
                last_answer: None,
            });
        neighbors.read(claimed, 1, Millis(0));
        neighbors
    }

    #[test]
    fn a_host_that_sends_at_two_ports_moves_also_if_open_vswitch_does_not_follow() {
        let mut table = Forwarding::default();
        let mut is_moving = |at_eth1, at_veth2, second: u64| {
            let neighbors = table_of(&[(ONE, "eth1", at_eth1), (ONE, "veth2", at_veth2)]);
            table.take(snapshot(Some("eth1")), &neighbors, Millis(second * 1_000));
            table.moving().count() > 0
        };
        // A virtual machine migrates.
        assert!([2, 4, 6, 8].map(|second| is_moving(1, second, second)) == [false; 4]);
        assert!(
            [20, 22, 24].map(|second| is_moving(second, second, second)) == [false, false, true]
        );
    }

    #[test]
    fn hosts_that_move_once_one_after_the_other_do_not_go_back_and_forth() {
        let mut table = Forwarding::default();
        for second in [2, 4, 6, 8, 10] {
            let mut hosts = vec![(ONE, "eth1", 1), (ONE, "veth2", second)];
            if second > 5 {
                hosts.extend([(OTHER, "eth1", 5), (OTHER, "veth2", second)]);
            }
            table.take(
                snapshot(Some("eth1")),
                &table_of(&hosts),
                Millis(second * 1_000),
            );
            assert_eq!(table.moving().count(), 0);
        }
    }

    #[test]
    fn a_host_that_moves_once_does_not_go_back_and_forth_if_open_vswitch_answers_late() {
        let mut table = Forwarding::default();
        for ms in [3_900, 4_050, 6_050] {
            let neighbors = table_of(&[(ONE, "eth1", 3), (ONE, "veth2", ms / 1_000)]);
            table.take(snapshot(Some("eth1")), &neighbors, Millis(ms));
            assert_eq!(table.moving().count(), 0, "{ms}");
        }
    }

    #[test]
    fn a_host_that_sends_just_after_the_table_was_listed_is_learnt() {
        let mut table = Forwarding::default();
        let mut not_learnt = |port, seen: u64, now: u64| {
            let neighbors = table_of(&[(OTHER, "eth1", seen)]);
            table.take(snapshot(Some(port)), &neighbors, Millis(now * 1_000));
            table.not_learnt().count()
        };
        // The table was emptied, and the host sends between the list and the reading.
        assert_eq!(
            [(1, 2), (4, 4)].map(|(seen, now)| not_learnt("eth1", seen, now)),
            [0, 0]
        );
    }

    #[test]
    fn a_host_that_sends_only_unicast_ndp_need_not_be_learnt() {
        for (frames, missing) in [([1, 1, 0], 0), ([0, 0, 1], 1)] {
            let mut table = Forwarding::default();
            for now in [2_000, 4_000, 6_000].map(Millis) {
                let sender = SenderCounts {
                    place: VlanAddress {
                        vlan: 0,
                        address: "fd00::2".parse().unwrap(),
                    },
                    mac: OTHER.1,
                    is_proxied: false,
                    port: Some("eth1".into()),
                    frames,
                    first: now,
                    last: now,
                    last_answer: None,
                };
                let mut neighbors = NeighborTable::default();
                neighbors.read([sender], 1, now);
                table.take(snapshot(Some("eth1")), &neighbors, now);
            }
            assert_eq!(table.not_learnt().count(), missing, "{frames:?}");
        }
    }

    #[test]
    fn a_host_that_sends_while_it_is_missing_is_not_learnt() {
        let mut table = Forwarding::default();
        let mut not_learnt = |port, seen: u64, now: u64| {
            let neighbors = table_of(&[ONE, OTHER].map(|key| (key, "eth1", seen)));
            table.take(snapshot(port), &neighbors, Millis(now * 1_000));
            table.not_learnt().collect::<Vec<_>>()
        };
        assert_eq!(not_learnt(Some("eth1"), 1, 2), []);
        // It has been silent since: the table may have been emptied.
        assert_eq!(not_learnt(Some("eth1"), 1, 4), []);
        // The table may have been listed before it sent.
        assert_eq!(not_learnt(Some("eth1"), 5, 6), []);
        assert_eq!(not_learnt(Some("eth1"), 5, 8), [OTHER]);
        // A table with too many entries is not listed.
        assert_eq!(not_learnt(None, 9, 10), [OTHER]);
    }
}
