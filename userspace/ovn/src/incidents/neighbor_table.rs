//! What hosts on the wire say of themselves.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter::repeat_n,
    net::IpAddr,
    ops::Deref,
    sync::Arc,
};

use super::FdbKey;
use crate::{ids::Mac, time::Millis};

/// How many neighbours a book has room for. Of more, those that were here for the shortest time go.
pub(super) const MAX_NEIGHBOURS: usize = 10_000;
/// How many MAC addresses of one neighbour are kept.
const MAX_CLAIMS: usize = 4;
/// Two hosts have one address where it changes hands so often within [`DISPUTE_MS`].
const TURNS: usize = 5;
const DISPUTE_MS: u64 = 60_000;
/// A host of this node whose frames leave was not heard on another port for so long.
const FORWARDED_MS: u64 = 2_000;
/// A host that was heard within this time is there.
const HEARD_MS: u64 = 10_000;
/// Less than two looks at the forwarding table: a host that moves once is at two ports for no more of them.
const BOTH_MS: u64 = 4_000;
/// Hosts that answer one question do so within this time.
const TOGETHER_MS: u64 = 200;
/// A question is repeated within this time. A reading may fall between the two.
const REPEAT_MS: u64 = 1_000;
/// A dispute is over when the address has stayed with one host for so long.
const PEACE_MS: u64 = 12_000;

/// An address on a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VlanAddress {
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The address.
    pub address: IpAddr,
}

/// What a MAC address has sent for an address, as the eBPF program has counted it so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderCounts {
    /// The address that it claims.
    pub place: VlanAddress,
    /// The MAC address.
    pub mac: Mac,
    /// Whether its frames come from another MAC address, which is what a bridge learns.
    pub is_proxied: bool,
    /// The port that the frames came in by; `None` where they left by the uplink.
    pub port: Option<Arc<str>>,
    /// Frames that asked for a neighbour, answered one host, and announced the address to all.
    pub frames: [u64; 3],
    /// The first frame.
    pub first: Millis,
    /// The last frame.
    pub last: Millis,
    /// The last frame that answered one host.
    pub last_answer: Option<Millis>,
}

/// A MAC address that claims a neighbour's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// All readings together: the frames go on where the program has counted from zero again.
    total: SenderCounts,
    /// What the program had counted at the last reading.
    counted: [u64; 3],
    /// What it has counted since then.
    new: [u64; 3],
}

/// A neighbour on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The MAC addresses that claim it, the one that did so last in front.
    pub claims: Vec<Claim>,
    /// When the address last changed hands.
    pub changed: Option<Millis>,
    /// Which MAC address last asked, answered and announced. A host with several ports may do one by this port and one
    /// by that (`balance-alb` bonds do).
    speakers: [Option<Mac>; 3],
    /// When one of them changed lately.
    turns: VecDeque<Millis>,
}

/// How many frames came in since the last reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// ARP and NDP frames a second.
    pub frames: u64,
    /// The MAC address that sent most of them, and how many.
    pub most: Option<(Mac, u64)>,
}

/// The neighbours on one bridge's external network. Its size is bounded, whatever hosts send.
#[derive(Clone, Debug, Default)]
pub struct NeighborTable {
    neighbours: BTreeMap<VlanAddress, Neighbour>,
    read_at: Option<Millis>,
    rate: Rate,
    solicited: u64,
}

impl Deref for Claim {
    type Target = SenderCounts;

    fn deref(&self) -> &SenderCounts {
        &self.total
    }
}

impl Claim {
    fn of(claimed: &SenderCounts) -> Self {
        Self {
            total: claimed.clone(),
            counted: claimed.frames,
            new: claimed.frames,
        }
    }

    /// Takes a later reading. Returns the frames since the one before. The program may have forgotten the sender
    /// in between, and counted from zero.
    fn update(&mut self, claimed: &SenderCounts) -> [u64; 3] {
        let mut new = claimed.frames;
        let before = std::mem::replace(&mut self.counted, new);
        if new.iter().zip(&before).all(|(new, before)| new >= before) {
            new.iter_mut()
                .zip(before)
                .for_each(|(new, before)| *new -= before);
        }
        for (total, new) in self.total.frames.iter_mut().zip(new) {
            *total += new;
        }
        self.total.last = claimed.last;
        self.total.last_answer = claimed.last_answer.or(self.last_answer);
        self.new = new;
        new
    }
}

impl Neighbour {
    /// The MAC address that claimed the address last.
    #[must_use]
    pub fn mac(&self) -> Option<Mac> {
        self.claims.first().map(|claim| claim.mac)
    }

    /// Whether several hosts have the address: they claim it in turn.
    #[must_use]
    pub fn is_disputed(&self, now: Millis) -> bool {
        let last = self.turns.back();
        self.turns.len() >= TURNS && last.is_some_and(|last| now.since(*last) < PEACE_MS)
    }

    /// Whether a host that was first heard around `before` or later answers, and one that was there already answers the
    /// same question. One that gave the address away is silent.
    fn has_two_answers(&self, before: Millis) -> bool {
        let new = self
            .claims
            .iter()
            .filter(|it| before.since(it.first) < REPEAT_MS);
        let mut answers = new.filter_map(|new| Some((new, new.last_answer?)));
        answers.any(|(new, answer)| {
            let is_same =
                |at: Millis| at > new.first && at.since(answer).max(answer.since(at)) < TOGETHER_MS;
            let mut others = self.claims.iter().filter(|it| it.mac != new.mac);
            others.any(|it| it.first <= new.first && it.last_answer.is_some_and(is_same))
        })
    }

    /// Takes in who has claimed the address since the last reading, `before`.
    fn follow(&mut self, before: Option<Millis>, now: Millis) {
        let former = self.mac();
        self.claims.sort_by_key(|claim| Reverse(claim.last));
        let mut has_changed = former != self.mac();
        // How often the address went from one host to another.
        let mut turns = 0;
        for (way, speaker) in self.speakers.iter_mut().enumerate() {
            let spoke = |it: &&Claim| it.new.get(way).is_some_and(|frames| *frames > 0);
            let mut macs = self.claims.iter().filter(spoke).map(|it| it.mac);
            let Some(last) = macs.next() else { continue };
            let are_several = macs.any(|mac| mac != last);
            has_changed |= are_several;
            turns = turns.max(match speaker.replace(last) {
                Some(former) if former != last => 1,
                // There and back.
                _ => 2 * usize::from(are_several),
            });
        }
        self.claims.iter_mut().for_each(|claim| claim.new = [0; 3]);
        // The first reading has frames of unknown order.
        let Some(before) = before else { return };
        if has_changed {
            self.changed = Some(now);
        }
        if self.has_two_answers(before) {
            turns = TURNS;
        }
        self.turns.extend(repeat_n(now, turns));
        let is_old = |it: &Millis| now.since(*it) > DISPUTE_MS;
        while self.turns.len() > TURNS || self.turns.front().is_some_and(is_old) {
            self.turns.pop_front();
        }
    }

    fn last(&self) -> Millis {
        self.claims.first().map_or(Millis(0), |claim| claim.last)
    }

    /// For how long it has been seen, ms.
    fn lifetime(&self) -> u64 {
        let first = self.claims.iter().map(|claim| claim.first).min();
        first.map_or(0, |first| self.last().since(first))
    }
}

impl NeighborTable {
    /// Takes everything that the program had counted at an instant. `frames` are the ARP and NDP frames since the
    /// last reading.
    pub fn read(
        &mut self,
        claimed: impl IntoIterator<Item = SenderCounts>,
        frames: u64,
        now: Millis,
    ) {
        let before = self.read_at.replace(now);
        let mut by_mac = BTreeMap::<Mac, u64>::new();
        let mut active = BTreeSet::new();
        let (mut requests_out, mut replies_in) = (0, 0);
        // What was silent since then is known, or was given up.
        let claimed = claimed.into_iter();
        for claimed in claimed.filter(|it| before.is_none_or(|before| it.last >= before)) {
            let [requests, replies, announcements] = self.note(&claimed);
            match claimed.port {
                Some(_) => replies_in += replies,
                None => requests_out += requests,
            }
            let new = requests + replies + announcements;
            if new > 0 {
                active.insert(claimed.place);
                if claimed.port.is_some() {
                    *by_mac.entry(claimed.mac).or_default() += new;
                }
            }
        }
        for place in active {
            if let Some(neighbour) = self.neighbours.get_mut(&place) {
                // Hosts without an address ask under the same one.
                let before = before.filter(|_| !place.address.is_unspecified());
                neighbour.follow(before, now);
            }
        }
        let per_second = |frames: u64| {
            let ms = before.map_or(u64::MAX, |before| now.since(before).max(1));
            frames.saturating_mul(1_000) / ms
        };
        let most = by_mac.into_iter().max_by_key(|(_, frames)| *frames);
        self.rate = Rate {
            frames: per_second(frames),
            most: most.map(|(mac, frames)| (mac, per_second(frames))),
        };
        self.solicited = per_second(requests_out.min(replies_in));
        self.make_room();
    }

    /// Takes one claim. Returns the frames since the last reading.
    fn note(&mut self, claimed: &SenderCounts) -> [u64; 3] {
        let neighbour = self.neighbours.entry(claimed.place).or_default();
        // What came in by one port goes out by another: it is the same frame.
        let is_forwarded = |claim: &Claim| {
            claim.mac == claimed.mac
                && claim.port.is_some()
                && claimed.last.since(claim.last) < FORWARDED_MS
        };
        if claimed.port.is_none() && neighbour.claims.iter().any(is_forwarded) {
            return [0; 3];
        }
        let mut claims = neighbour.claims.iter_mut();
        let is_same = |it: &&mut Claim| {
            (it.mac, it.is_proxied) == (claimed.mac, claimed.is_proxied) && it.port == claimed.port
        };
        if let Some(claim) = claims.find(is_same) {
            return claim.update(claimed);
        }
        if neighbour.claims.len() < MAX_CLAIMS {
            neighbour.claims.push(Claim::of(claimed));
        } else if let Some(oldest) = neighbour.claims.iter_mut().min_by_key(|it| it.last)
            && oldest.last <= claimed.last
        {
            *oldest = Claim::of(claimed);
        }
        claimed.frames
    }

    /// Forgets neighbours beyond the bound: a flood of forged ones goes before those that have been here long.
    fn make_room(&mut self) {
        if self.neighbours.len() <= MAX_NEIGHBOURS {
            return;
        }
        let places = self.neighbours.iter();
        let mut places = Vec::from_iter(places.map(|(at, it)| (it.lifetime(), it.last(), *at)));
        places.sort_unstable();
        // A tenth more, so that not every reading sorts.
        let excess = places.len() - MAX_NEIGHBOURS * 9 / 10;
        for (_, _, place) in places.iter().take(excess) {
            self.neighbours.remove(place);
        }
    }

    /// The neighbours by VLAN and address.
    pub fn neighbours(&self) -> impl Iterator<Item = (&VlanAddress, &Neighbour)> {
        self.neighbours.iter()
    }

    /// One neighbour.
    #[must_use]
    pub fn get(&self, place: VlanAddress) -> Option<&Neighbour> {
        self.neighbours.get(&place)
    }

    /// The hosts outside this node that were heard within the last seconds, each with the last time.
    pub fn heard(&self, now: Millis) -> impl Iterator<Item = (FdbKey, Millis)> {
        let claims = self.neighbours.values().flat_map(|it| &it.claims);
        claims
            .filter(move |it| !it.is_proxied && it.port.is_some() && now.since(it.last) < HEARD_MS)
            .map(|claim| ((claim.place.vlan, claim.mac), claim.last))
    }

    /// The hosts outside this node that one address was heard of at two ports just now, these ports, and when it was
    /// last heard at the former one.
    pub fn at_two_ports(
        &self,
        now: Millis,
    ) -> impl Iterator<Item = (FdbKey, [&Arc<str>; 2], Millis)> {
        self.neighbours.iter().filter_map(move |(place, it)| {
            let claims = it.claims.iter().filter(|it| !it.is_proxied);
            let mut recent = claims
                .filter(|it| now.since(it.last) < BOTH_MS)
                .filter_map(|it| Some((it.mac, it.port.as_ref()?, it.last)));
            let (mac, port, last) = recent.next()?;
            let (_, other, former) = recent.find(|(it, other, _)| *it == mac && *other != port)?;
            Some(((place.vlan, mac), [port, other], last.min(former)))
        })
    }

    /// How many frames came in lately.
    #[must_use]
    pub const fn rate(&self) -> Rate {
        self.rate
    }

    /// How many of these frames a second are replies for which a request left by the uplink.
    pub(super) const fn solicited(&self) -> u64 {
        self.solicited
    }
}
