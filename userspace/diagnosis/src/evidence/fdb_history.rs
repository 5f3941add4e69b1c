//! Compares successive snapshots of a bridge's forwarding table (FDB) to detect MACs that flap
//! between ports or are never learnt.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::base::time::Millis;

use super::{FdbKey, NeighborTable};

/// How many FDB reads must show a MAC on two ports before `mac-moves` is reported. A single move
/// appears in at most two.
const MIN_READS: usize = 3;
/// Maximum gap between FDB reads in the same series of moves, in ms.
const MOVE_TIMEOUT_MS: u64 = 8_000;
/// How many MACs to track. Applies separately to moving and missing MACs.
const MAX_TRACKED: usize = 64;

/// A bridge's forwarding table (FDB) as `fdb/stats-show` and `fdb/show` report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FdbSnapshot {
    /// The number of entries.
    pub entries: u64,
    /// The maximum number of entries.
    pub capacity: u64,
    /// Maps each MAC to its port. `None` if only the size was read, for example because the table
    /// is too large to list.
    pub ports: Option<BTreeMap<FdbKey, Arc<str>>>,
}

impl FdbSnapshot {
    /// Describes a table that can hold `capacity` entries.
    #[must_use]
    pub const fn new(
        entries: u64,
        capacity: u64,
        ports: Option<BTreeMap<FdbKey, Arc<str>>>,
    ) -> Self {
        Self {
            entries,
            capacity,
            ports,
        }
    }
}

/// A bridge's forwarding table over time: which MACs move between ports, and which are never
/// learnt.
#[derive(Clone, Debug, Default)]
pub struct FdbHistory {
    last: FdbSnapshot,
    /// Whether the latest FDB read listed the entries. If not, `last.ports` is carried over from an
    /// earlier read.
    is_listed: bool,
    /// Active MACs that are absent from the table.
    missing: BTreeMap<FdbKey, Absence>,
    moving: BTreeMap<FdbKey, Moves>,
}

/// Tracks one MAC that is missing from the table.
#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Millis,
    /// Whether the MAC has sent a frame since it went missing.
    has_sent: bool,
    /// The value of `has_sent` at the previous listing.
    had_sent_at_previous_listing: bool,
}

/// Tracks how one MAC moves between ports.
#[derive(Clone, Debug, Default)]
struct Moves {
    ports: BTreeSet<Arc<str>>,
    /// The number of FDB reads that showed a move.
    reads: usize,
    last_move: Millis,
    /// When the eBPF programs last saw the MAC on two ports.
    seen_on_two_ports_at: Millis,
}

impl FdbHistory {
    /// Stores a new FDB snapshot and updates the sets of moving and missing MACs.
    pub fn update(&mut self, mut snapshot: FdbSnapshot, neighbors: &NeighborTable, now: Millis) {
        self.moving
            .retain(|_, moves| now.since(moves.last_move) <= MOVE_TIMEOUT_MS);
        // Because of flow caching, Open vSwitch rarely or never updates the entry for a host that
        // sends on two ports, so use the eBPF data as well.
        for (key, ports, seen_at) in neighbors.macs_on_two_ports(now).take(MAX_TRACKED) {
            // Record each move only once, even if several reads observe it.
            let tracked = self.moving.get(&key);
            if tracked.is_none_or(|moves| seen_at > moves.seen_on_two_ports_at) {
                self.record_move(key, ports, now);
            }
            if let Some(moves) = self.moving.get_mut(&key) {
                moves.seen_on_two_ports_at = seen_at;
            }
        }

        let previous = self.last.ports.take();
        self.is_listed = snapshot.ports.is_some();
        if let Some(ports) = &snapshot.ports {
            self.missing = self.find_missing(ports, neighbors, now);

            // Find MACs whose port has changed since the previous listing.
            for (key, port) in ports {
                let old_port = previous.as_ref().and_then(|listing| listing.get(key));
                if let Some(old_port) = old_port
                    && old_port != port
                {
                    self.record_move(*key, [old_port, port], now);
                }
            }
        } else {
            snapshot.ports = previous;
        }
        self.last = snapshot;
    }

    /// Finds the active MACs that `listing` lacks, and carries over what is known about them.
    fn find_missing(
        &self,
        listing: &BTreeMap<FdbKey, Arc<str>>,
        neighbors: &NeighborTable,
        now: Millis,
    ) -> BTreeMap<FdbKey, Absence> {
        let mut missing = BTreeMap::new();
        for (key, last_frame) in neighbors.learnable_macs(now) {
            if listing.contains_key(&key) || missing.len() >= MAX_TRACKED {
                continue;
            }
            let tracked = self.missing.get(&key);
            let since = tracked.map_or(now, |tracked| tracked.since);
            let absence = missing.entry(key).or_insert(Absence {
                since,
                has_sent: false,
                had_sent_at_previous_listing: tracked.is_some_and(|tracked| tracked.has_sent),
            });
            // After a table flush, a MAC is expected to be missing until it next sends a frame.
            absence.has_sent |= last_frame > since;
        }
        missing
    }

    /// Records that a MAC was seen on both ports.
    fn record_move(&mut self, key: FdbKey, ports: [&Arc<str>; 2], now: Millis) {
        if self.moving.len() < MAX_TRACKED || self.moving.contains_key(&key) {
            let moves = self.moving.entry(key).or_default();
            moves.ports.extend(ports.map(Arc::clone));
            if moves.last_move != now {
                moves.reads += 1;
            }
            moves.last_move = now;
        }
    }

    /// Whether a MAC has moved or is missing, or the table is nearly full.
    #[must_use]
    pub fn may_have_fault(&self) -> bool {
        !self.moving.is_empty() || !self.missing.is_empty() || self.last.is_nearly_full()
    }

    /// Returns `(entries, capacity)`.
    #[must_use]
    pub(crate) const fn size(&self) -> (u64, u64) {
        (self.last.entries, self.last.capacity)
    }

    /// The latest snapshot. Its `ports` come from the last full listing, which may be older.
    pub(crate) const fn latest_snapshot(&self) -> &FdbSnapshot {
        &self.last
    }

    /// Returns the port with the most entries and its entry count, or `None` if the table is too
    /// large to list.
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

    /// Looks up a MAC's port in the latest FDB listing. The result is stale while the FDB is too
    /// large to list.
    #[must_use]
    pub(crate) fn port(&self, key: FdbKey) -> Option<&Arc<str>> {
        self.last.ports.as_ref()?.get(&key)
    }

    /// Whether the latest listing has an entry in this VLAN.
    pub(crate) fn has_vlan(&self, vlan: u16) -> bool {
        let Some(ports) = &self.last.ports else {
            return false;
        };
        let vlan_keys = (vlan, Mac([0; 6]))..=(vlan, Mac([0xff; 6]));
        let first_in_vlan = ports.range(vlan_keys).next();
        first_in_vlan.is_some()
    }

    /// Returns the MACs that the bridge fails to learn. A missing MAC qualifies if it sends a frame
    /// and is still absent from two more listings. One is not enough, because the frame may have
    /// arrived just after that listing.
    pub(crate) fn not_learnt(&self) -> impl Iterator<Item = FdbKey> {
        self.missing
            .iter()
            .filter(|(_, absence)| absence.had_sent_at_previous_listing)
            .map(|(key, _)| *key)
    }

    /// Returns each flapping MAC and the ports it moves between.
    pub(crate) fn flapping_macs(&self) -> impl Iterator<Item = (FdbKey, &BTreeSet<Arc<str>>)> {
        self.moving
            .iter()
            .filter(|(_, moves)| moves.reads >= MIN_READS)
            .map(|(key, moves)| (*key, &moves.ports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::{SenderCounts, VlanAddress};

    const FRAMES_PER_READING: u64 = 1;
    const MAC_A: FdbKey = (0, Mac([2, 0, 0, 0, 0, 1]));
    const MAC_B: FdbKey = (0, Mac([2, 0, 0, 0, 0, 2]));

    /// Builds a snapshot with `MAC_A` on `port`, or without a listing if `port` is `None`.
    fn snapshot(port: Option<&str>) -> FdbSnapshot {
        FdbSnapshot::new(1, 8192, port.map(|port| [(MAC_A, port.into())].into()))
    }

    #[test]
    fn mac_is_reported_only_after_repeated_moves() {
        let mut history = FdbHistory::default();
        // Reads the FDB with `MAC_A` on `port`, and returns each flapping MAC with its port count.
        let flapping_after = |history: &mut FdbHistory, port, second: u64| {
            history.update(
                snapshot(Some(port)),
                &NeighborTable::default(),
                Millis(second * 1_000),
            );
            history
                .flapping_macs()
                .map(|(key, ports)| (key, ports.len()))
                .collect::<Vec<_>>()
        };
        assert_eq!(flapping_after(&mut history, "eth1", 0), []);
        // A virtual machine migrates, or a bond fails over.
        for second in [2, 4, 6, 8] {
            assert_eq!(flapping_after(&mut history, "veth2", second), []);
        }
        assert_eq!(flapping_after(&mut history, "eth1", 20), []);
        assert_eq!(flapping_after(&mut history, "veth2", 22), []);
        assert_eq!(flapping_after(&mut history, "eth1", 24), [(MAC_A, 2)]);
        assert_eq!(flapping_after(&mut history, "eth1", 37), []);
    }

    /// Builds a neighbour table from `(MAC, port, last seen in seconds)` tuples.
    fn neighbor_table(hosts: &[(FdbKey, &str, u64)]) -> NeighborTable {
        let mut neighbors = NeighborTable::default();
        let one_reply = [0, 1, 0];
        let senders = hosts
            .iter()
            .map(|((vlan, mac), port, second)| SenderCounts {
                port: Some((*port).into()),
                frames: one_reply,
                last_answer: Some(Millis(second * 1_000)),
                first: Millis(second * 1_000),
                last: Millis(second * 1_000),
                ..SenderCounts::new(
                    VlanAddress {
                        vlan: *vlan,
                        address: [172, 18, 0, mac.0[5]].into(),
                    },
                    *mac,
                )
            });
        neighbors.update(senders, FRAMES_PER_READING, Millis(0));
        neighbors
    }

    #[test]
    fn flapping_is_detected_even_if_fdb_is_unchanged() {
        let mut history = FdbHistory::default();
        // Takes the times of the last frame on each port and of the FDB read, in seconds.
        let mut is_flapping = |at_eth1, at_veth2, second: u64| {
            let neighbors = neighbor_table(&[(MAC_A, "eth1", at_eth1), (MAC_A, "veth2", at_veth2)]);
            history.update(snapshot(Some("eth1")), &neighbors, Millis(second * 1_000));
            history.flapping_macs().count() > 0
        };
        // A virtual machine migrates.
        for second in [2, 4, 6, 8] {
            assert!(!is_flapping(1, second, second), "at {second} s");
        }
        // The MAC now sends on both ports, which is reported at the third read.
        assert!(!is_flapping(20, 20, 20));
        assert!(!is_flapping(22, 22, 22));
        assert!(is_flapping(24, 24, 24));
    }

    #[test]
    fn consecutive_moves_by_different_hosts_are_not_flapping() {
        let mut history = FdbHistory::default();
        for second in [2, 4, 6, 8, 10] {
            let mut hosts = vec![(MAC_A, "eth1", 1), (MAC_A, "veth2", second)];
            if second > 5 {
                hosts.extend([(MAC_B, "eth1", 5), (MAC_B, "veth2", second)]);
            }
            history.update(
                snapshot(Some("eth1")),
                &neighbor_table(&hosts),
                Millis(second * 1_000),
            );
            assert_eq!(history.flapping_macs().count(), 0);
        }
    }

    #[test]
    fn single_move_is_not_flapping_when_fdb_read_is_delayed() {
        let mut history = FdbHistory::default();
        for ms in [3_900, 4_050, 6_050] {
            let neighbors = neighbor_table(&[(MAC_A, "eth1", 3), (MAC_A, "veth2", ms / 1_000)]);
            history.update(snapshot(Some("eth1")), &neighbors, Millis(ms));
            assert_eq!(history.flapping_macs().count(), 0, "{ms}");
        }
    }

    #[test]
    fn frame_just_after_listing_is_not_reported_as_unlearnt() {
        let mut history = FdbHistory::default();
        let mut not_learnt = |port, last_frame_s: u64, now: u64| {
            let neighbors = neighbor_table(&[(MAC_B, "eth1", last_frame_s)]);
            history.update(snapshot(Some(port)), &neighbors, Millis(now * 1_000));
            history.not_learnt().count()
        };
        // The table was flushed, and the host sends a frame between the FDB listing and the eBPF
        // reading.
        assert_eq!(not_learnt("eth1", 1, 2), 0);
        assert_eq!(not_learnt("eth1", 4, 4), 0);
    }

    #[test]
    fn unicast_ndp_sender_is_not_expected_in_fdb() {
        let request_and_reply = [1, 1, 0];
        let announcement = [0, 0, 1];
        for (frames, missing) in [(request_and_reply, 0), (announcement, 1)] {
            let mut history = FdbHistory::default();
            for now in [2_000, 4_000, 6_000].map(Millis) {
                let sender = SenderCounts {
                    port: Some("eth1".into()),
                    frames,
                    first: now,
                    last: now,
                    ..SenderCounts::new(
                        VlanAddress {
                            vlan: 0,
                            address: "fd00::2".parse().unwrap(),
                        },
                        MAC_B.1,
                    )
                };
                let mut neighbors = NeighborTable::default();
                neighbors.update([sender], FRAMES_PER_READING, now);
                history.update(snapshot(Some("eth1")), &neighbors, now);
            }
            assert_eq!(history.not_learnt().count(), missing, "{frames:?}");
        }
    }

    #[test]
    fn active_host_missing_from_fdb_is_reported() {
        let mut history = FdbHistory::default();
        let mut not_learnt = |port, last_frame_s: u64, now: u64| {
            let neighbors = neighbor_table(&[MAC_A, MAC_B].map(|key| (key, "eth1", last_frame_s)));
            history.update(snapshot(port), &neighbors, Millis(now * 1_000));
            history.not_learnt().collect::<Vec<_>>()
        };
        assert_eq!(not_learnt(Some("eth1"), 1, 2), []);
        // The host has been silent since it went missing, so the table may just have been flushed.
        assert_eq!(not_learnt(Some("eth1"), 1, 4), []);
        // The listing may predate the host's frame.
        assert_eq!(not_learnt(Some("eth1"), 5, 6), []);
        assert_eq!(not_learnt(Some("eth1"), 5, 8), [MAC_B]);
        // A table with too many entries is not listed.
        assert_eq!(not_learnt(None, 9, 10), [MAC_B]);
    }
}
