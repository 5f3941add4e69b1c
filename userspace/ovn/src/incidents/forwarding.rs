//! A bridge's forwarding table: by which port Open vSwitch sends to a MAC address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::NeighborTable;
use crate::{ids::Mac, time::Millis};

/// An address goes back and forth where it is at two ports in so many looks. After one move, it is in two at most.
const LOOKS: usize = 3;
/// Between two such looks.
const LATELY_MS: u64 = 8_000;
/// How many moving and how many missing addresses are kept.
const MOST: usize = 64;

/// A VLAN ID, 0 for none, and a MAC address.
pub type FdbKey = (u16, Mac);

/// What ovs-vswitchd says of the table (`fdb/stats-show` and `fdb/show`, ovs-vswitchd(8)).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FdbSnapshot {
    /// Its entries.
    pub entries: u64,
    /// How many it has room for.
    pub most: u64,
    /// The port of each address; `None` where the table was not listed.
    pub ports: Option<BTreeMap<FdbKey, Arc<str>>>,
}

/// The table over time.
#[derive(Clone, Debug, Default)]
pub struct Forwarding {
    last: FdbSnapshot,
    /// Those that were heard and not learnt: since which list, and whether they have talked since then, at this list
    /// and at the one before.
    missing: BTreeMap<FdbKey, (Millis, [bool; 2])>,
    moving: BTreeMap<FdbKey, Moves>,
}

/// What is known of an address that moved.
#[derive(Clone, Debug, Default)]
struct Moves {
    ports: BTreeSet<Arc<str>>,
    /// At how many looks it had moved, and at which one last.
    looks: usize,
    last: Millis,
    /// When it had been heard at two ports by then.
    heard: Millis,
}

impl Forwarding {
    /// Takes the next look at the table, and what hosts have said meanwhile.
    pub fn take(&mut self, mut look: FdbSnapshot, book: &NeighborTable, now: Millis) {
        self.moving
            .retain(|_, moves| now.since(moves.last) <= LATELY_MS);
        // Open vSwitch follows a host that talks at two ports seldom or never: its flows are cached.
        for (station, ports, both) in book.at_two_ports(now).take(MOST) {
            // One move counts once, however many looks fall into this time.
            let known = self.moving.get(&station);
            if known.is_none_or(|moves| both > moves.heard) {
                self.moves(station, ports, now);
            }
            if let Some(moves) = self.moving.get_mut(&station) {
                moves.heard = both;
            }
        }
        let former = self.last.ports.take();
        if let Some(ports) = &look.ports {
            let mut missing = BTreeMap::new();
            let heard = book.heard(now);
            for (station, last) in heard.filter(|(station, _)| !ports.contains_key(station)) {
                if missing.len() < MOST {
                    let known = self.missing.get(&station);
                    let (since, [had_talked, _]) = known.copied().unwrap_or((now, [false; 2]));
                    let (_, [has_talked, _]) =
                        (missing.entry(station)).or_insert((since, [false, had_talked]));
                    // A table that was emptied has it again when it talks.
                    *has_talked |= last > since;
                }
            }
            self.missing = missing;
            for (station, port) in ports {
                let former = former.as_ref().and_then(|former| former.get(station));
                if let Some(former) = former.filter(|former| *former != port) {
                    self.moves(*station, [former, port], now);
                }
            }
        } else {
            look.ports = former;
        }
        self.last = look;
    }

    /// Notes that an address is at both ports.
    fn moves(&mut self, station: FdbKey, ports: [&Arc<str>; 2], now: Millis) {
        if self.moving.len() < MOST || self.moving.contains_key(&station) {
            let moves = self.moving.entry(station).or_default();
            moves.ports.extend(ports.map(Arc::clone));
            moves.looks += usize::from(moves.last != now);
            moves.last = now;
        }
    }

    /// The entries, and how many there is room for.
    #[must_use]
    pub const fn size(&self) -> (u64, u64) {
        (self.last.entries, self.last.most)
    }

    /// The port of an address.
    #[must_use]
    pub fn port(&self, station: FdbKey) -> Option<&Arc<str>> {
        self.last.ports.as_ref()?.get(&station)
    }

    /// The addresses that were missing, have talked since, and are missing still: also in the next list, since the
    /// book may be newer than a list.
    pub fn not_learnt(&self) -> impl Iterator<Item = FdbKey> {
        let missing = (self.missing.iter()).filter(|(_, (_, [_, had_talked]))| *had_talked);
        missing.map(|(station, _)| *station)
    }

    /// The addresses that go back and forth between ports.
    pub fn moving(&self) -> impl Iterator<Item = (FdbKey, &BTreeSet<Arc<str>>)> {
        let moving = self.moving.iter();
        let moving = moving.filter(|(_, moves)| moves.looks >= LOOKS);
        moving.map(|(station, moves)| (*station, &moves.ports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::incidents::{SenderCounts, VlanAddress};

    const ONE: FdbKey = (0, Mac([2, 0, 0, 0, 0, 1]));
    const OTHER: FdbKey = (0, Mac([2, 0, 0, 0, 0, 2]));

    /// A look, with a list where there is a port.
    fn look(port: Option<&str>) -> FdbSnapshot {
        FdbSnapshot {
            entries: 1,
            most: 8192,
            ports: port.map(|port| [(ONE, port.into())].into()),
        }
    }

    #[test]
    fn an_address_that_moves_once_is_at_home_and_one_that_goes_on_moving_is_named() {
        let mut table = Forwarding::default();
        let moving = |table: &mut Forwarding, port, second: u64| {
            table.take(
                look(Some(port)),
                &NeighborTable::default(),
                Millis(second * 1_000),
            );
            let moving = table
                .moving()
                .map(|(station, ports)| (station, ports.len()));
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

    /// A book in which hosts were last heard at ports at these seconds.
    fn book_of(hosts: &[(FdbKey, &str, u64)]) -> NeighborTable {
        let mut book = NeighborTable::default();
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
        book.read(claimed, 1, Millis(0));
        book
    }

    #[test]
    fn a_host_that_talks_at_two_ports_moves_also_where_open_vswitch_does_not_follow() {
        let mut table = Forwarding::default();
        let mut is_moving = |at_eth1, at_veth2, second: u64| {
            let book = book_of(&[(ONE, "eth1", at_eth1), (ONE, "veth2", at_veth2)]);
            table.take(look(Some("eth1")), &book, Millis(second * 1_000));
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
            table.take(look(Some("eth1")), &book_of(&hosts), Millis(second * 1_000));
            assert_eq!(table.moving().count(), 0);
        }
    }

    #[test]
    fn a_host_that_moves_once_does_not_go_back_and_forth_where_open_vswitch_answers_late() {
        let mut table = Forwarding::default();
        for ms in [3_900, 4_050, 6_050] {
            let book = book_of(&[(ONE, "eth1", 3), (ONE, "veth2", ms / 1_000)]);
            table.take(look(Some("eth1")), &book, Millis(ms));
            assert_eq!(table.moving().count(), 0, "{ms}");
        }
    }

    #[test]
    fn a_host_that_talks_just_after_the_table_was_listed_is_learnt() {
        let mut table = Forwarding::default();
        let mut not_learnt = |port, heard: u64, now: u64| {
            let book = book_of(&[(OTHER, "eth1", heard)]);
            table.take(look(Some(port)), &book, Millis(now * 1_000));
            table.not_learnt().count()
        };
        // The table was emptied, and the host talks between the list and the reading.
        assert_eq!(
            [(1, 2), (4, 4)].map(|(heard, now)| not_learnt("eth1", heard, now)),
            [0, 0]
        );
    }

    #[test]
    fn a_host_that_talks_while_it_is_missing_is_not_learnt() {
        let mut table = Forwarding::default();
        let mut not_learnt = |port, heard: u64, now: u64| {
            let book = book_of(&[ONE, OTHER].map(|it| (it, "eth1", heard)));
            table.take(look(port), &book, Millis(now * 1_000));
            table.not_learnt().collect::<Vec<_>>()
        };
        assert_eq!(not_learnt(Some("eth1"), 1, 2), []);
        // It has been silent since: the table may have been emptied.
        assert_eq!(not_learnt(Some("eth1"), 1, 4), []);
        // The table may have been listed before it talked.
        assert_eq!(not_learnt(Some("eth1"), 5, 6), []);
        assert_eq!(not_learnt(Some("eth1"), 5, 8), [OTHER]);
        // A table with too many entries is not listed.
        assert_eq!(not_learnt(None, 9, 10), [OTHER]);
    }
}
