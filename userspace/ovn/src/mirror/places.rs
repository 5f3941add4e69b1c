//! Chooses the neighbours to mirror when the source knows more than followers can have rows for.
//!
//! A host on the wire can announce any number of addresses under any number of MACs, and each costs a
//! row on every follower. So the number of places is bounded:
//!
//! * A next hop always has one.
//! * A neighbour keeps its place as long as the source knows it, and then as long as its followers' rows
//!   live: a neighbour in use is learnt again within that time.
//! * A quarter of the places is for MACs that have few. A flood under one MAC cannot take it. They also
//!   get places of neighbours that the source has forgotten, but for those that were known longest.
//! * While neighbours wait, only half of the places are kept for good, by those that have them longest.
//!   The others are given up after one life of a row, and go round among the neighbours that wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
};

use super::clock::Millis;
use crate::ids::Mac;

#[derive(Clone, Copy, Debug)]
struct Place {
    mac: Mac,
    since: Millis,
    stay: Stay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stay {
    /// The neighbour is mirrored.
    Held,
    /// The source does not know it any more. It can come back until then.
    Forgotten(Millis),
    /// Its time is over. Followers may have rows until then.
    Over(Millis),
}

/// The neighbours that are mirrored, and those that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Places {
    /// How many places there are.
    pub(super) most: usize,
    held: BTreeMap<IpAddr, Place>,
    by_mac: BTreeMap<Mac, usize>,
    waiting: BTreeMap<IpAddr, Mac>,
    /// The neighbours that the source has forgotten, by since when they have their places.
    forgotten: BTreeSet<(Millis, IpAddr)>,
    /// The last of those waiting that got a place in turn.
    last: Option<IpAddr>,
}

impl Places {
    /// Whether a neighbour is mirrored.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        let place = self.held.get(&ip);
        place.is_some_and(|place| !matches!(place.stay, Stay::Over(_)))
    }

    /// The neighbours that are mirrored.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        let held = self.held.iter();
        held.filter(|(_, place)| place.stay == Stay::Held)
            .map(|(ip, _)| *ip)
    }

    /// How many places are taken.
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    /// How many wait for a place.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The source knows a neighbour; whether it has a place now. A next hop has one in any case.
    pub(super) fn ask(&mut self, ip: IpAddr, mac: Mac, is_next_hop: bool, now: Millis) -> bool {
        let known = self.held.get(&ip).copied();
        let has = match known {
            Some(place) => is_next_hop || !matches!(place.stay, Stay::Over(_)),
            None => is_next_hop || self.has_room_for(mac) || self.takes_over(mac),
        };
        if has {
            self.waiting.remove(&ip);
            self.put(ip, mac, known.map_or(now, |place| place.since));
        } else {
            self.waiting.insert(ip, mac);
        }
        has
    }

    /// The source does not know a neighbour any more. Its place is kept until then.
    pub(super) fn forget(&mut self, ip: IpAddr, until: Millis) {
        self.waiting.remove(&ip);
        if let Some(place) = self.held.get_mut(&ip)
            && place.stay == Stay::Held
        {
            place.stay = Stay::Forgotten(until);
            self.forgotten.insert((place.since, ip));
        }
    }

    /// Hands places on, as time has passed; the neighbours that got one. `life` is how long a neighbour's rows
    /// live, ms.
    pub(super) fn hand_on(
        &mut self,
        life: impl Fn(IpAddr) -> u64,
        is_next_hop: impl Fn(IpAddr) -> bool,
        now: Millis,
    ) -> Vec<IpAddr> {
        let ended = |place: &Place| match place.stay {
            Stay::Held => false,
            Stay::Forgotten(until) | Stay::Over(until) => until <= now,
        };
        let held = self.held.iter().filter(|(_, place)| ended(place));
        let gone: Vec<IpAddr> = held.map(|(ip, _)| *ip).collect();
        for ip in gone {
            self.take(ip);
        }
        let for_good = if self.waiting.is_empty() {
            self.most
        } else {
            self.most / 2
        };
        if self.held.len() > for_good {
            let held = self.held.iter_mut();
            let held = held.filter(|(ip, place)| place.stay == Stay::Held && !is_next_hop(**ip));
            let mut held: Vec<(&IpAddr, &mut Place)> = held.collect();
            held.sort_by_key(|(ip, place)| (place.since, **ip));
            for (position, (ip, place)) in held.into_iter().enumerate().skip(for_good) {
                let life = life(*ip);
                if position >= self.most || now.since(place.since) >= life {
                    place.stay = Stay::Over(now.after(life));
                    self.waiting.insert(*ip, place.mac);
                }
            }
        }
        self.fill(now)
    }

    /// Gives free places to neighbours that wait, in turn.
    fn fill(&mut self, now: Millis) -> Vec<IpAddr> {
        let after = self.last.map_or(Unbounded, Excluded);
        let next = self.waiting.range((after, Unbounded));
        let next = next.chain(self.waiting.iter()).take(self.waiting.len());
        let next: Vec<(IpAddr, Mac)> = next.map(|(ip, mac)| (*ip, *mac)).collect();
        let mut placed = Vec::new();
        for (ip, mac) in next {
            if self.held.len() >= self.most {
                break;
            }
            if !self.held.contains_key(&ip) && self.has_room_for(mac) {
                self.waiting.remove(&ip);
                self.put(ip, mac, now);
                self.last = Some(ip);
                placed.push(ip);
            }
        }
        placed
    }

    /// Frees the place of a neighbour that the source has forgotten, for an address of a MAC that has few.
    /// After a flood has ended, no neighbour waits until the rows of forged ones have aged.
    fn takes_over(&mut self, mac: Mac) -> bool {
        let Some((since, ip)) = self.forgotten.last().copied() else {
            return false;
        };
        let before = self.held.values().filter(|place| place.since < since);
        let takes = self.has_few(mac) && before.count() >= self.most / 2;
        if takes {
            self.take(ip);
        }
        takes && self.has_room_for(mac)
    }

    fn has_few(&self, mac: Mac) -> bool {
        let of_mac = self.by_mac.get(&mac).copied().unwrap_or(0);
        of_mac < (self.most / 32).max(8)
    }

    /// Whether there is a place for one more address of a MAC.
    fn has_room_for(&self, mac: Mac) -> bool {
        let most = if self.has_few(mac) {
            self.most
        } else {
            self.most - self.most / 4
        };
        self.held.len() < most
    }

    fn put(&mut self, ip: IpAddr, mac: Mac, since: Millis) {
        self.take(ip);
        let stay = Stay::Held;
        self.held.insert(ip, Place { mac, since, stay });
        *self.by_mac.entry(mac).or_default() += 1;
    }

    fn take(&mut self, ip: IpAddr) {
        let Some(Place { mac, since, .. }) = self.held.remove(&ip) else {
            return;
        };
        self.forgotten.remove(&(since, ip));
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
        places: Places,
        now: Millis,
        next_hop: Option<IpAddr>,
    }

    impl Bench {
        fn new() -> Self {
            let places = Places {
                most: 100,
                ..Places::default()
            };
            Self {
                places,
                now: Millis(1),
                next_hop: None,
            }
        }

        fn ask(&mut self, ip: IpAddr, mac: Mac) -> bool {
            let is_next_hop = self.next_hop == Some(ip);
            self.places.ask(ip, mac, is_next_hop, self.now)
        }

        fn pass_a_minute(&mut self) -> Vec<IpAddr> {
            self.now = self.now.after(60_000);
            let next_hop = self.next_hop;
            let placed = self
                .places
                .hand_on(|_| LIFE, |ip| next_hop == Some(ip), self.now);
            assert!(self.places.held.len() <= 100 + usize::from(next_hop.is_some()));
            let counted: usize = self.places.by_mac.values().sum();
            assert_eq!(counted, self.places.held.len());
            placed
        }
    }

    #[test]
    fn a_flood_under_one_mac_leaves_places_to_others_at_once() {
        let mut bench = Bench::new();
        let flood = (1_000..16_000).filter(|number| bench.ask(ip(*number), mac(0)));
        assert_eq!(flood.count(), 75);
        assert_eq!(bench.places.waiting(), 14_925);
        assert!((1..=25).all(|number| bench.ask(ip(number), mac(number))));
        assert!(!bench.ask(ip(26), mac(26)));
    }

    #[test]
    fn a_flood_under_many_macs_takes_no_place_from_those_known_before_nor_keeps_others_out_for_ever()
     {
        let mut bench = Bench::new();
        assert!((1..=50).all(|number| bench.ask(ip(number), mac(number))));
        let flood: Vec<usize> = (1_000..1_500).collect();
        let announce = |bench: &mut Bench| {
            for number in &flood {
                bench.ask(ip(*number), mac(*number));
            }
        };
        announce(&mut bench);
        let late = ip(999_999);
        assert!(!bench.ask(late, mac(999_999)));
        let mut minutes = 0;
        while !bench.places.has(late) {
            bench.pass_a_minute();
            announce(&mut bench);
            minutes += 1;
            assert!(minutes < 200, "it waits for ever");
            assert!((1..=50).all(|number| bench.places.has(ip(number))));
        }
    }

    #[test]
    fn a_new_neighbour_does_not_wait_for_the_places_of_a_flood_that_has_ended() {
        let mut bench = Bench::new();
        assert!((1..=50).all(|number| bench.ask(ip(number), mac(number))));
        bench.now = bench.now.after(1);
        for number in 1_000..1_500 {
            bench.ask(ip(number), mac(number));
        }
        for number in (1..=50).chain(1_000..1_500) {
            let until = bench.now.after(LIFE);
            bench.places.forget(ip(number), until);
        }
        let late = (2_000..2_100).filter(|number| bench.ask(ip(*number), mac(*number)));
        assert_eq!(late.count(), 50);
        assert!((1..=50).all(|number| bench.ask(ip(number), mac(number))));
    }

    #[test]
    fn a_next_hop_has_a_place_when_there_is_none_and_never_loses_it() {
        let mut bench = Bench::new();
        for number in 0..200 {
            bench.ask(ip(number), mac(number));
        }
        bench.next_hop = Some(ip(500));
        assert!(bench.ask(ip(500), mac(500)));
        for _ in 0..20 {
            bench.pass_a_minute();
            assert!(bench.places.has(ip(500)));
        }
    }

    #[test]
    fn a_neighbour_that_the_source_forgets_can_come_back_until_its_followers_rows_are_gone() {
        let mut bench = Bench::new();
        bench.ask(ip(1), mac(1));
        bench.places.forget(ip(1), bench.now.after(LIFE));
        for number in 100..300 {
            bench.ask(ip(number), mac(number));
        }
        bench.pass_a_minute();
        assert!(bench.ask(ip(1), mac(1)));
        bench.places.forget(ip(1), bench.now.after(LIFE));
        (0..5).for_each(|_| drop(bench.pass_a_minute()));
        assert!(!bench.places.has(ip(1)));
    }

    #[test]
    fn with_fewer_places_than_before_the_first_neighbours_stay() {
        let mut bench = Bench::new();
        for number in 0..60 {
            bench.now = bench.now.after(1);
            bench.ask(ip(number), mac(number));
        }
        bench.places.most = 20;
        bench.pass_a_minute();
        let left: Vec<IpAddr> = bench.places.ips().collect();
        assert_eq!(left, (0..20).map(ip).collect::<Vec<_>>());
    }
}
