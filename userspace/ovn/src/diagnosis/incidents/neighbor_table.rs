//! Which MACs claim which addresses on the wire.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{FdbKey, Neighbour, RequestCounts, neighbour::RECENT_MS, replies::OpenRequests};
use crate::{base::time::Millis, ids::Mac};

/// How many neighbours the table has room for. Of more, those that were here for the shortest time go.
pub(super) const MAX_NEIGHBOURS: usize = 10_000;
/// Less than two reads of the forwarding table: a host that moves once is at two ports for no more of them.
const BOTH_MS: u64 = 4_000;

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
    requests: OpenRequests,
    read_at: Option<Millis>,
    rate: Rate,
    solicited: u64,
    /// The solicited rates of the last readings.
    solicited_before: [u64; 2],
    /// The VLANs that frames have come in on: no more than there are IDs.
    vlans: BTreeSet<u16>,
}

impl NeighborTable {
    /// Takes the requests that the program had counted just before the next [`read`](Self::read); `None` if it does not
    /// see them. Without them, replies from changing MACs count as a dispute.
    #[doc(hidden)]
    pub fn read_requests(&mut self, counts: Option<&[RequestCounts]>) {
        self.requests.read(counts, self.read_at);
    }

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
        let mut active = BTreeSet::from_iter(self.requests.undecided());
        let (mut requests_out, mut replies_in) = (0, 0);
        // What was silent since then is known, or was given up.
        let claimed = claimed.into_iter();
        for claimed in claimed.filter(|it| before.is_none_or(|before| it.last >= before)) {
            self.vlans.insert(claimed.place.vlan);
            let neighbour = self.neighbours.entry(claimed.place).or_default();
            let [requests, replies, announcements] = neighbour.note(&claimed, before);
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
                let replies = self.requests.settle(place, &neighbour.claims, now);
                neighbour.follow(replies, before, now);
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

    /// The same for the frames that a bridge learns from. OVN-Kubernetes' flows pass unicast NDP without the action
    /// `NORMAL`, so of NDP only announcements count.
    pub(super) fn switched(&self, now: Millis) -> impl Iterator<Item = (FdbKey, Millis)> {
        let claims = self
            .neighbours
            .values()
            .flat_map(|neighbour| &neighbour.claims);
        let outside = claims.filter(|claim| !claim.is_proxied && claim.port.is_some());
        outside.filter_map(move |claim| {
            let last = if claim.place.address.is_ipv4() {
                claim.last
            } else {
                claim.last_announcement()?
            };
            (now.since(last) < RECENT_MS).then_some(((claim.place.vlan, claim.mac), last))
        })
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
