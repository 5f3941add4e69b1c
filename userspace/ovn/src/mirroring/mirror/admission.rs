//! Chooses the neighbours for which every follower gets a row. Followers resolve the others themselves.
//!
//! A host on the wire can announce any number of addresses under any number of MACs, and each costs a
//! row on every follower. So the number of admitted neighbours is bounded:
//!
//! * A next hop is always admitted, and does not count.
//! * A neighbour stays admitted as long as the source knows it, and then as long as its followers' rows live.
//! * A quarter of the limit is reserved for MACs with few addresses. A flood under one MAC cannot take it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{base::time::Millis, ids::Mac};

#[derive(Clone, Copy, Debug)]
struct Admitted {
    mac: Mac,
    /// When the neighbour stops counting against the limit; `None` while the source has a row that is mirrored.
    until: Option<Millis>,
}

/// Limits the number of mirrored neighbours. Those within the limit are *admitted*; the others wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Admission {
    /// The limit for admitted neighbours. Next hops are admitted beyond it.
    pub(super) max: usize,
    admitted: BTreeMap<IpAddr, Admitted>,
    by_mac: BTreeMap<Mac, usize>,
    waiting: BTreeMap<IpAddr, Mac>,
    /// The next hops among `admitted`.
    next_hops: BTreeSet<IpAddr>,
}

impl Admission {
    /// Whether a neighbour is admitted, so that the mirror may give every follower a row for it.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.admitted.contains_key(&ip)
    }

    /// The neighbours that the source knows, admitted or not.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.admitted
            .iter()
            .filter(|(_, entry)| entry.until.is_none())
            .map(|(ip, _)| ip)
            .chain(self.waiting.keys())
            .copied()
    }

    /// How many neighbours are admitted.
    pub(super) fn len(&self) -> usize {
        self.admitted.len()
    }

    /// How many neighbours are not mirrored because of the limit `max`.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Admits a neighbour for mirroring if the limit `max` allows, or else lets it wait. Returns whether it is
    /// admitted. A next hop always is.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, is_next_hop: bool) -> bool {
        let is_admitted = is_next_hop || self.has(ip) || self.has_room_for(mac);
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

    /// Records that the source has lost its row for a neighbour. A waiting one is removed. An admitted one counts
    /// against the limit until `until`, which a repeated call does not extend.
    pub(super) fn forget(&mut self, ip: IpAddr, until: Millis) {
        self.waiting.remove(&ip);
        if let Some(entry) = self.admitted.get_mut(&ip) {
            entry.until.get_or_insert(until);
        }
    }

    /// Removes the entries that have expired, and makes those beyond a lowered limit wait. Then admits waiting
    /// neighbours up to the limit, and returns them.
    pub(super) fn expire_and_admit(
        &mut self,
        is_next_hop: impl Fn(IpAddr) -> bool,
        now: Millis,
    ) -> Vec<IpAddr> {
        let mut kept = 0;
        for (ip, entry) in self.admitted.clone() {
            if entry.until.is_some_and(|until| until <= now) {
                self.remove(ip);
            } else if kept < self.max || is_next_hop(ip) {
                kept += usize::from(!is_next_hop(ip));
            } else {
                self.remove(ip);
                if entry.until.is_none() {
                    self.waiting.insert(ip, entry.mac);
                }
            }
        }

        let mut admitted = Vec::new();
        for (ip, mac) in self.waiting.clone() {
            if self.admit(ip, mac, false) {
                admitted.push(ip);
            }
        }
        admitted
    }

    /// Whether the total limit allows one more address with this MAC. The last quarter of `max` is reserved for MACs
    /// that have few addresses.
    fn has_room_for(&self, mac: Mac) -> bool {
        let address_count = self.by_mac.get(&mac).copied().unwrap_or(0);
        let max = if address_count < (self.max / 32).max(8) {
            self.max
        } else {
            self.max - self.max / 4
        };
        self.admitted.len() - self.next_hops.len() < max
    }

    fn insert(&mut self, ip: IpAddr, mac: Mac) {
        self.waiting.remove(&ip);
        self.remove(ip);
        self.admitted.insert(ip, Admitted { mac, until: None });
        *self.by_mac.entry(mac).or_default() += 1;
    }

    fn remove(&mut self, ip: IpAddr) {
        self.next_hops.remove(&ip);
        let Some(Admitted { mac, .. }) = self.admitted.remove(&ip) else {
            return;
        };
        if let Some(address_count) = self.by_mac.get_mut(&mac) {
            *address_count -= 1;
            if *address_count == 0 {
                self.by_mac.remove(&mac);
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

    /// A limit of 100, and a minute between two expiries.
    struct Bench {
        admission: Admission,
        now: Millis,
        next_hop: Option<IpAddr>,
    }

    impl Bench {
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

        fn pass_a_minute(&mut self) -> Vec<IpAddr> {
            self.now = self.now.after(60_000);
            let next_hop = self.next_hop;
            let admitted = self
                .admission
                .expire_and_admit(|ip| next_hop == Some(ip), self.now);
            assert!(self.admission.admitted.len() <= 100 + usize::from(next_hop.is_some()));
            let counted: usize = self.admission.by_mac.values().sum();
            assert_eq!(counted, self.admission.admitted.len());
            admitted
        }
    }

    #[test]
    fn a_flood_under_one_mac_leaves_room_for_others_at_once() {
        let mut bench = Bench::new();
        let flood = (1_000..16_000).filter(|number| bench.admit(ip(*number), mac(0)));
        assert_eq!(flood.count(), 75);
        assert_eq!(bench.admission.waiting(), 14_925);
        assert!((1..=25).all(|number| bench.admit(ip(number), mac(number))));
        assert!(!bench.admit(ip(26), mac(26)));
    }

    #[test]
    fn a_flood_under_many_macs_displaces_no_earlier_neighbour() {
        let mut bench = Bench::new();
        assert!((1..=50).all(|number| bench.admit(ip(number), mac(number))));
        for _ in 0..20 {
            for number in 1_000..1_500 {
                bench.admit(ip(number), mac(number));
            }
            assert_eq!(bench.pass_a_minute(), [] as [IpAddr; 0]);
            assert!((1..=50).all(|number| bench.admission.has(ip(number))));
        }
    }

    #[test]
    fn a_next_hop_is_admitted_beyond_the_limit_and_stays() {
        let mut bench = Bench::new();
        for number in 0..200 {
            bench.admit(ip(number), mac(number));
        }
        bench.next_hop = Some(ip(500));
        assert!(bench.admit(ip(500), mac(500)));
        for _ in 0..20 {
            bench.pass_a_minute();
            assert!(bench.admission.has(ip(500)));
        }
    }

    #[test]
    fn a_neighbour_that_the_source_forgets_can_come_back_until_its_followers_rows_are_gone() {
        let mut bench = Bench::new();
        bench.admit(ip(1), mac(1));
        bench
            .admission
            .forget(ip(1), bench.now.after(ROW_LIFETIME_MS));
        for number in 100..300 {
            bench.admit(ip(number), mac(number));
        }
        bench.pass_a_minute();
        assert!(bench.admit(ip(1), mac(1)));
        bench
            .admission
            .forget(ip(1), bench.now.after(ROW_LIFETIME_MS));
        for _ in 0..5 {
            bench.pass_a_minute();
        }
        assert!(!bench.admission.has(ip(1)));
    }

    #[test]
    fn with_a_lower_limit_the_first_neighbours_stay() {
        let mut bench = Bench::new();
        for number in 0..60 {
            bench.now = bench.now.after(1);
            bench.admit(ip(number), mac(number));
        }
        bench.admission.max = 20;
        bench.pass_a_minute();
        let left: Vec<IpAddr> = bench.admission.admitted.keys().copied().collect();
        assert_eq!(left, (0..20).map(ip).collect::<Vec<_>>());
    }
}
