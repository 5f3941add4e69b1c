//! Decides which neighbours are mirrored to every follower. Followers resolve all other neighbours
//! themselves.
//!
//! A host on the wire can announce any number of addresses under any number of MACs, and each costs
//! a row on every follower. So the number of admitted neighbours is bounded:
//!
//! * Next hops are always admitted and do not count towards the limit.
//! * A neighbour stays admitted until its source row and follower rows are gone.
//! * A quarter of the limit is reserved for MACs with few addresses, out of reach of a flood from a
//!   single MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;

use crate::base::time::Millis;

#[derive(Clone, Copy, Debug)]
struct AdmittedNeighbour {
    mac: Mac,
    /// When the neighbour stops counting against the limit; `None` while the source has a row that
    /// is mirrored.
    expires_at: Option<Millis>,
}

/// Limits the number of mirrored neighbours. Those within the limit are *admitted*; the others
/// wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Admission {
    /// The limit for admitted neighbours. Next hops are admitted beyond it.
    pub(super) max: usize,
    admitted: BTreeMap<IpAddr, AdmittedNeighbour>,
    address_count_by_mac: BTreeMap<Mac, usize>,
    waiting: BTreeMap<IpAddr, Mac>,
    /// The next hops among `admitted`.
    next_hops: BTreeSet<IpAddr>,
}

impl Admission {
    /// Returns whether `ip` is admitted and may be mirrored to every follower.
    pub(super) fn is_admitted(&self, ip: IpAddr) -> bool {
        self.admitted.contains_key(&ip)
    }

    /// Returns all neighbours that the source has learnt, whether admitted or waiting.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.admitted
            .iter()
            .filter(|(_, entry)| entry.expires_at.is_none())
            .map(|(ip, _)| ip)
            .chain(self.waiting.keys())
            .copied()
    }

    /// How many neighbours are not mirrored because of the limit `max`.
    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// Admits a neighbour if there is room, and puts it on the waiting list otherwise. Returns
    /// `true` if it was admitted. Next hops always are.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, is_next_hop: bool) -> bool {
        let is_admitted = is_next_hop || self.is_admitted(ip) || self.has_room_for(mac);
        if is_admitted {
            self.insert(ip, mac);
            if is_next_hop {
                self.next_hops.insert(ip);
            }
        } else {
            self.waiting.insert(ip, mac);
        }
        is_admitted
    }

    /// Records that the source has lost its row for a neighbour. A waiting one is removed. An
    /// admitted one counts against the limit until `expires_at`, which a repeated call does not
    /// extend.
    pub(super) fn on_source_row_gone(&mut self, ip: IpAddr, expires_at: Millis) {
        self.waiting.remove(&ip);
        if let Some(entry) = self.admitted.get_mut(&ip) {
            entry.expires_at.get_or_insert(expires_at);
        }
    }

    /// Removes expired entries and, if the limit was lowered, moves the excess to the waiting list.
    /// Then fills any free capacity from that list and returns the newly admitted neighbours.
    pub(super) fn expire_and_admit(
        &mut self,
        is_next_hop: impl Fn(IpAddr) -> bool,
        now: Millis,
    ) -> Vec<IpAddr> {
        let mut kept_count = 0;
        for (ip, entry) in self.admitted.clone() {
            if entry.expires_at.is_some_and(|expires_at| expires_at <= now) {
                self.remove(ip);
            } else if is_next_hop(ip) {
                // Next hops stay, and do not count towards the limit.
            } else if kept_count < self.max {
                kept_count += 1;
            } else {
                self.remove(ip);
                if entry.expires_at.is_none() {
                    self.waiting.insert(ip, entry.mac);
                }
            }
        }

        let mut admitted = Vec::new();
        // `admit` never puts a next hop on the waiting list.
        let admit_as_next_hop = false;
        for (ip, mac) in self.waiting.clone() {
            if self.admit(ip, mac, admit_as_next_hop) {
                admitted.push(ip);
            }
        }
        admitted
    }

    /// Whether the total limit allows one more address with this MAC. The last quarter of `max` is
    /// reserved for MACs that have few addresses.
    fn has_room_for(&self, mac: Mac) -> bool {
        let address_count = self.address_count_by_mac.get(&mac).copied().unwrap_or(0);
        // "Few" scales with the limit, but a small limit must still allow for ordinary hosts.
        let few_addresses_limit = (self.max / 32).max(8);
        let has_few_addresses = address_count < few_addresses_limit;
        let max = if has_few_addresses {
            self.max
        } else {
            self.max - self.max / 4
        };
        self.admitted.len() - self.next_hops.len() < max
    }

    fn insert(&mut self, ip: IpAddr, mac: Mac) {
        self.waiting.remove(&ip);
        self.remove(ip);
        self.admitted.insert(
            ip,
            AdmittedNeighbour {
                mac,
                expires_at: None,
            },
        );
        *self.address_count_by_mac.entry(mac).or_default() += 1;
    }

    fn remove(&mut self, ip: IpAddr) {
        self.next_hops.remove(&ip);
        let Some(AdmittedNeighbour { mac, .. }) = self.admitted.remove(&ip) else {
            return;
        };
        if let Some(address_count) = self.address_count_by_mac.get_mut(&mac) {
            *address_count -= 1;
            if *address_count == 0 {
                self.address_count_by_mac.remove(&mac);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW_LIFETIME_MS: u64 = 300_000;

    fn ip(number: usize) -> IpAddr {
        let number = u32::try_from(number).unwrap();
        IpAddr::V4(std::net::Ipv4Addr::from_bits(0x0a00_0000 + number))
    }

    fn mac(number: usize) -> Mac {
        let [.., a, b, c, d] = number.to_be_bytes();
        Mac([2, 0, a, b, c, d])
    }

    /// An `Admission` with a limit of 100 that expires entries once a minute.
    struct Fixture {
        admission: Admission,
        now: Millis,
        next_hop: Option<IpAddr>,
    }

    impl Fixture {
        fn new() -> Self {
            let admission = Admission {
                max: 100,
                ..Admission::default()
            };
            Self {
                admission,
                now: Millis(1),
                next_hop: None,
            }
        }

        fn admit(&mut self, ip: IpAddr, mac: Mac) -> bool {
            let is_next_hop = self.next_hop == Some(ip);
            self.admission.admit(ip, mac, is_next_hop)
        }

        fn advance_one_minute(&mut self) -> Vec<IpAddr> {
            self.now = self.now.after(60_000);
            let next_hop = self.next_hop;
            let admitted = self
                .admission
                .expire_and_admit(|ip| next_hop == Some(ip), self.now);
            let limit = if next_hop.is_some() { 101 } else { 100 };
            assert!(self.admission.admitted.len() <= limit);
            let total: usize = self.admission.address_count_by_mac.values().sum();
            assert_eq!(total, self.admission.admitted.len());
            admitted
        }
    }

    #[test]
    fn single_mac_flood_leaves_room_for_others() {
        let mut fixture = Fixture::new();
        let admitted = (1_000..16_000).filter(|number| fixture.admit(ip(*number), mac(0)));
        // One MAC may fill three quarters of the limit.
        assert_eq!(admitted.count(), 75);
        assert_eq!(fixture.admission.waiting_count(), 15_000 - 75);
        assert!((1..=25).all(|number| fixture.admit(ip(number), mac(number))));
        assert!(!fixture.admit(ip(26), mac(26)));
    }

    #[test]
    fn multi_mac_flood_does_not_evict_existing_neighbours() {
        let mut fixture = Fixture::new();
        assert!((1..=50).all(|number| fixture.admit(ip(number), mac(number))));
        for _ in 0..20 {
            for number in 1_000..1_500 {
                fixture.admit(ip(number), mac(number));
            }
            assert_eq!(fixture.advance_one_minute(), [] as [IpAddr; 0]);
            assert!((1..=50).all(|number| fixture.admission.is_admitted(ip(number))));
        }
    }

    #[test]
    fn next_hop_is_exempt_from_limit() {
        let mut fixture = Fixture::new();
        for number in 0..200 {
            fixture.admit(ip(number), mac(number));
        }
        fixture.next_hop = Some(ip(500));
        assert!(fixture.admit(ip(500), mac(500)));
        for _ in 0..20 {
            fixture.advance_one_minute();
            assert!(fixture.admission.is_admitted(ip(500)));
        }
    }

    #[test]
    fn forgotten_neighbour_stays_admitted_until_follower_rows_expire() {
        let mut fixture = Fixture::new();
        fixture.admit(ip(1), mac(1));
        fixture
            .admission
            .on_source_row_gone(ip(1), fixture.now.after(ROW_LIFETIME_MS));
        for number in 100..300 {
            fixture.admit(ip(number), mac(number));
        }
        fixture.advance_one_minute();
        assert!(fixture.admit(ip(1), mac(1)));
        fixture
            .admission
            .on_source_row_gone(ip(1), fixture.now.after(ROW_LIFETIME_MS));
        for _ in 0..5 {
            fixture.advance_one_minute();
        }
        assert!(!fixture.admission.is_admitted(ip(1)));
    }

    #[test]
    fn lowering_limit_keeps_first_neighbours() {
        let mut fixture = Fixture::new();
        for number in 0..60 {
            fixture.now = fixture.now.after(1);
            fixture.admit(ip(number), mac(number));
        }
        fixture.admission.max = 20;
        fixture.advance_one_minute();
        let remaining: Vec<IpAddr> = fixture.admission.admitted.keys().copied().collect();
        assert_eq!(remaining, (0..20).map(ip).collect::<Vec<_>>());
    }
}
