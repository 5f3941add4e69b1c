//! Which MACs claim which addresses on the wire.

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

/// How many neighbours the table has room for. Of more, those that were here for the shortest time go.
pub(super) const MAX_NEIGHBOURS: usize = 10_000;
/// How many MAC addresses of one neighbour are kept.
const MAX_CLAIMS: usize = 4;
/// Two hosts have one address if it changes hands this often within [`DISPUTE_MS`].
const TURNS: usize = 5;
const DISPUTE_MS: u64 = 60_000;
/// Two hosts have one address also if it changes hands this often within [`RECENT_MS`], while both send.
const QUICK_TURNS: usize = 3;
/// A host of this node whose frames leave was not seen on another port for so long.
const FORWARDED_MS: u64 = 2_000;
/// A host that was seen within this time is there.
const RECENT_MS: u64 = 10_000;
/// Less than two reads of the forwarding table: a host that moves once is at two ports for no more of them.
const BOTH_MS: u64 = 4_000;
/// Hosts that answer one request do so within this time.
const TOGETHER_MS: u64 = 200;
/// A request is repeated within this time. A reading may fall between the two.
const REPEAT_MS: u64 = 1_000;
/// A dispute is over when the address has stayed with one host for so long.
const SETTLED_MS: u64 = 12_000;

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
    /// The port that the frames came in by; `None` if they left by the uplink.
    pub port: Option<Arc<str>>,
    /// Requests, unicast replies and announcements.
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
    /// All readings together: the frames go on if the program has counted from zero again.
    total: SenderCounts,
    /// What the program had counted at the last reading.
    counted: [u64; 3],
    /// What it has counted since then.
    new: [u64; 3],
    /// The time of the last reading's last frame, if that reading had an announcement.
    announced: Option<Millis>,
}

/// A neighbour on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The MAC addresses that claim it, the one that did so last in front.
    pub claims: Vec<Claim>,
    /// When the address last changed hands.
    pub changed: Option<Millis>,
    /// Which MAC last sent a request or an announcement, and which a reply. A host with several ports may use one for
    /// each (`balance-alb` bonds do).
    senders: [Option<Mac>; 2],
    /// When one of them changed lately.
    turns: VecDeque<Millis>,
    /// Those of the last changes that fell into a reading with frames of several MACs.
    overlaps: VecDeque<Millis>,
    /// Until when the address counts as disputed.
    disputed_until: Millis,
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
    /// The solicited rates of the last readings.
    solicited_before: [u64; 2],
    /// The VLANs that frames have come in on: no more than there are IDs.
    vlans: BTreeSet<u16>,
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
            announced: (claimed.frames[2] > 0).then_some(claimed.last),
        }
    }

    pub(super) fn is_recent(&self, now: Millis) -> bool {
        now.since(self.last) < RECENT_MS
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
        if new[2] > 0 {
            self.announced = Some(claimed.last);
        }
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
        now < self.disputed_until
    }

    /// The MACs that have claimed the address within the time that a dispute looks at.
    pub(super) fn rivals(&self, now: Millis) -> BTreeSet<Mac> {
        let recent = self
            .claims
            .iter()
            .filter(|it| now.since(it.last) <= DISPUTE_MS + SETTLED_MS);
        recent.map(|it| it.mac).collect()
    }

    /// How often the MAC has changed lately at least, and within how many seconds.
    pub(super) fn changes(&self, now: Millis) -> (usize, u64) {
        let first = self.turns.front().map_or(0, |first| now.since(*first));
        // A change is noted at the end of its reading.
        (self.turns.len(), first.div_ceil(1_000) + 2)
    }

    /// A recent claim of another MAC than this one.
    pub(super) fn claim_of_another(&self, mac: Mac, now: Millis) -> Option<&Claim> {
        self.claims
            .iter()
            .find(|it| it.mac != mac && it.is_recent(now))
    }

    /// When a host last sent a reply or an announcement for the address.
    pub(super) fn last_reply(&self) -> Option<Millis> {
        let replies = self
            .claims
            .iter()
            .map(|it| it.last_answer.max(it.announced));
        replies.max().flatten()
    }

    /// Whether a host that was first seen around `before` or later answers, and one that was there already answers the
    /// same request. One that gave the address away is silent.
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
        let (mut turns, mut overlaps) = (0, 0);
        for (is_reply, sender) in [false, true].into_iter().zip(&mut self.senders) {
            let mut senders = self.claims.iter().filter(|it| {
                let [requests, replies, announcements] = it.new;
                (if is_reply {
                    replies
                } else {
                    requests + announcements
                }) > 0
            });
            let Some(last) = senders.next() else { continue };
            let other = senders.find(|it| it.mac != last.mac);
            let former = sender.replace(last.mac);
            // In a failover the old host has stopped before the new one begins.
            let is_failover = other.is_some_and(|other| other.last < last.first);
            let is_new = before.is_some_and(|before| last.first >= before);
            let changes = match other {
                // The other one, the new one, the other one again, and the new one again.
                Some(other)
                    if is_new
                        && former == Some(other.mac)
                        && other.last.since(last.first) >= TOGETHER_MS =>
                {
                    3
                }
                _ if is_failover || former.is_some_and(|former| former != last.mac) => 1,
                // There and back.
                Some(_) => 2,
                None => 0,
            };
            has_changed |= other.is_some();
            turns = turns.max(changes);
            overlaps = overlaps.max(changes * usize::from(other.is_some() && !is_failover));
        }
        self.claims.iter_mut().for_each(|claim| claim.new = [0; 3]);
        // The first reading has frames of unknown order.
        let Some(before) = before else { return };
        if has_changed {
            self.changed = Some(now);
        }
        let has_two_answers = self.has_two_answers(before);
        let turns = turns.max(usize::from(has_two_answers));
        self.turns.extend(repeat_n(now, turns));
        self.turns.retain(|at| now.since(*at) <= DISPUTE_MS);
        self.overlaps.extend(repeat_n(now, overlaps));
        self.overlaps.retain(|at| now.since(*at) <= RECENT_MS);
        let is_frequent = self.turns.len() >= TURNS || self.overlaps.len() >= QUICK_TURNS;
        if has_two_answers || turns > 0 && (is_frequent || self.is_disputed(now)) {
            self.disputed_until = now.after(SETTLED_MS);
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
                // Hosts without an address send with the same one.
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
        self.solicited_before = [self.solicited, self.solicited_before[0]];
        self.solicited = per_second(requests_out.min(replies_in));
        self.make_room();
    }

    /// Takes one claim. Returns the frames since the last reading.
    fn note(&mut self, claimed: &SenderCounts) -> [u64; 3] {
        self.vlans.insert(claimed.place.vlan);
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

    /// How many neighbours have a MAC that was first seen at an instant or later.
    pub(super) fn new_since(&self, since: Millis) -> usize {
        let is_new = |it: &&Neighbour| it.claims.iter().any(|claim| claim.first >= since);
        self.neighbours.values().filter(is_new).count()
    }

    /// One neighbour.
    #[must_use]
    pub fn get(&self, place: VlanAddress) -> Option<&Neighbour> {
        self.neighbours.get(&place)
    }

    /// The hosts outside this node that were seen within the last seconds, each with the last time.
    pub fn heard(&self, now: Millis) -> impl Iterator<Item = (FdbKey, Millis)> {
        let claims = self.neighbours.values().flat_map(|it| &it.claims);
        claims
            .filter(move |it| !it.is_proxied && it.port.is_some() && now.since(it.last) < RECENT_MS)
            .map(|claim| ((claim.place.vlan, claim.mac), claim.last))
    }

    /// The hosts outside this node that one address was seen at two ports just now, these ports, and when it was
    /// last seen at the former one.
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

    /// The lowest such rate of the last three readings.
    pub(super) fn solicited_lately(&self) -> u64 {
        self.solicited_before
            .into_iter()
            .fold(self.solicited, u64::min)
    }

    /// The VLANs on which frames of an address have come in lately. It looks at the first few VLANs only, since hosts
    /// can forge thousands.
    pub(super) fn vlans_of(&self, address: IpAddr, now: Millis) -> Vec<u16> {
        let is_there = |vlan: &u16| {
            let neighbour = self.get(VlanAddress {
                vlan: *vlan,
                address,
            });
            neighbour.is_some_and(|it| {
                it.claims
                    .iter()
                    .any(|it| it.port.is_some() && it.is_recent(now))
            })
        };
        self.vlans
            .iter()
            .copied()
            .take(64)
            .filter(is_there)
            .collect()
    }
}
