//! Chooses the neighbours for which every follower gets a row. Followers resolve the others themselves.
//!
//! A host on the wire can announce any number of addresses under any number of MACs, and each costs a
//! row on every follower. So the number of places is bounded:
//!
//! * A next hop always has one.
//! * A neighbour keeps its place as long as the source knows it, and then as long as its followers' rows live.
//! * A quarter of the places is for MACs that have few. A flood under one MAC cannot take it.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{ids::Mac, time::Millis};

#[derive(Clone, Copy, Debug)]
struct Place {
    mac: Mac,
    /// The source does not know the neighbour any more: followers may have rows until then.
    until: Option<Millis>,
}

/// The neighbours that have a place, and those that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Admission {
    /// How many places there are.
    pub(super) most: usize,
    held: BTreeMap<IpAddr, Place>,
    by_mac: BTreeMap<Mac, usize>,
    waiting: BTreeMap<IpAddr, Mac>,
}

impl Admission {
    /// Whether a neighbour has a place.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.held.contains_key(&ip)
    }

    /// The neighbours that the source knows, with a place or not.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        let held = self.held.iter().filter(|(_, place)| place.until.is_none());
        held.map(|(ip, _)| ip).chain(self.waiting.keys()).copied()
    }

    /// How many neighbours have a place or wait for one.
    pub(super) fn len(&self) -> usize {
        self.held.len() + self.waiting.len()
    }

    /// How many wait for a place.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The source knows a neighbour; whether it has a place now. A next hop has one in any case.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, is_next_hop: bool) -> bool {
        let has = is_next_hop || self.has(ip) || self.has_room_for(mac);
        if has {
            self.waiting.remove(&ip);
            self.take(ip);
            self.held.insert(ip, Place { mac, until: None });
            *self.by_mac.entry(mac).or_default() += 1;
        } else {
            self.waiting.insert(ip, mac);
        }
        has
    }

    /// The source does not know a neighbour any more. Its place is kept until then.
    pub(super) fn forget(&mut self, ip: IpAddr, until: Millis) {
        self.waiting.remove(&ip);
        if let Some(place) = self.held.get_mut(&ip) {
            place.until.get_or_insert(until);
        }
    }

    /// Frees the places whose time is over, and those beyond a limit that has fallen. Returns the neighbours that
    /// got one.
    pub(super) fn hand_on(
        &mut self,
        is_next_hop: impl Fn(IpAddr) -> bool,
        now: Millis,
    ) -> Vec<IpAddr> {
        let mut kept = 0;
        for (ip, place) in self.held.clone() {
            if place.until.is_some_and(|until| until <= now) {
                self.take(ip);
            } else if kept < self.most || is_next_hop(ip) {
                kept += usize::from(!is_next_hop(ip));
            } else {
                self.take(ip);
                self.waiting
                    .extend(place.until.is_none().then_some((ip, place.mac)));
            }
        }
        let waiting = self.waiting.clone().into_iter();
        let placed = waiting.filter(|(ip, mac)| self.admit(*ip, *mac, false));
        placed.map(|(ip, _)| ip).collect()
    }

    /// Whether there is a place for one more address of a MAC.
    fn has_room_for(&self, mac: Mac) -> bool {
        let of_mac = self.by_mac.get(&mac).copied().unwrap_or(0);
        let most = if of_mac < (self.most / 32).max(8) {
            self.most
        } else {
            self.most - self.most / 4
        };
        self.held.len() < most
    }

    fn take(&mut self, ip: IpAddr) {
        let Some(Place { mac, .. }) = self.held.remove(&ip) else {
            return;
        };
        if let Some(of_mac) = self.by_mac.get_mut(&mac) {
            *of_mac -= 1;
            if *of_mac == 0 {
                self.by_mac.remove(&mac);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFE: u64 = 300_000;

    fn ip(number: usize) -> IpAddr {
        let number = u32::try_from(number).unwrap();
        IpAddr::V4(std::net::Ipv4Addr::from_bits(0x0a00_0000 + number))
    }

    fn mac(number: usize) -> Mac {
        let [.., a, b, c, d] = number.to_be_bytes();
        Mac([2, 0, a, b, c, d])
    }

    /// 100 places, and a minute between two looks at them.
    struct Bench {
        places: Admission,
        now: Millis,
        next_hop: Option<IpAddr>,
    }

    impl Bench {
        fn new() -> Self {
            let places = Admission {
                most: 100,
                ..Admission::default()
            };
            Self {
                places,
                now: Millis(1),
                next_hop: None,
            }
        }

        fn admit(&mut self, ip: IpAddr, mac: Mac) -> bool {
            let is_next_hop = self.next_hop == Some(ip);
            self.places.admit(ip, mac, is_next_hop)
        }

        fn pass_a_minute(&mut self) -> Vec<IpAddr> {
            self.now = self.now.after(60_000);
            let next_hop = self.next_hop;
            let placed = self.places.hand_on(|ip| next_hop == Some(ip), self.now);
            assert!(self.places.held.len() <= 100 + usize::from(next_hop.is_some()));
            let counted: usize = self.places.by_mac.values().sum();
            assert_eq!(counted, self.places.held.len());
            placed
        }
    }

    #[test]
    fn a_flood_under_one_mac_leaves_places_to_others_at_once() {
        let mut bench = Bench::new();
        let flood = (1_000..16_000).filter(|number| bench.admit(ip(*number), mac(0)));
        assert_eq!(flood.count(), 75);
        assert_eq!(bench.places.waiting(), 14_925);
        assert!((1..=25).all(|number| bench.admit(ip(number), mac(number))));
        assert!(!bench.admit(ip(26), mac(26)));
    }

    #[test]
    fn a_flood_under_many_macs_takes_no_place_from_those_known_before() {
        let mut bench = Bench::new();
        assert!((1..=50).all(|number| bench.admit(ip(number), mac(number))));
        for _ in 0..20 {
            for number in 1_000..1_500 {
                bench.admit(ip(number), mac(number));
            }
            assert_eq!(bench.pass_a_minute(), [] as [IpAddr; 0]);
            assert!((1..=50).all(|number| bench.places.has(ip(number))));
        }
    }

    #[test]
    fn a_next_hop_has_a_place_when_there_is_none_and_never_loses_it() {
        let mut bench = Bench::new();
        for number in 0..200 {
            bench.admit(ip(number), mac(number));
        }
        bench.next_hop = Some(ip(500));
        assert!(bench.admit(ip(500), mac(500)));
        for _ in 0..20 {
            bench.pass_a_minute();
            assert!(bench.places.has(ip(500)));
        }
    }

    #[test]
    fn a_neighbour_that_the_source_forgets_can_come_back_until_its_followers_rows_are_gone() {
        let mut bench = Bench::new();
        bench.admit(ip(1), mac(1));
        bench.places.forget(ip(1), bench.now.after(LIFE));
        for number in 100..300 {
            bench.admit(ip(number), mac(number));
        }
        bench.pass_a_minute();
        assert!(bench.admit(ip(1), mac(1)));
        bench.places.forget(ip(1), bench.now.after(LIFE));
        (0..5).for_each(|_| drop(bench.pass_a_minute()));
        assert!(!bench.places.has(ip(1)));
    }

    #[test]
    fn with_fewer_places_than_before_the_first_neighbours_stay() {
        let mut bench = Bench::new();
        for number in 0..60 {
            bench.now = bench.now.after(1);
            bench.admit(ip(number), mac(number));
        }
        bench.places.most = 20;
        bench.pass_a_minute();
        let left: Vec<IpAddr> = bench.places.held.keys().copied().collect();
        assert_eq!(left, (0..20).map(ip).collect::<Vec<_>>());
    }
}
