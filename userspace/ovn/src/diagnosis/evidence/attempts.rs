//! Which unanswered TCP SYNs and echo requests are evidence of a silent host.
//!
//! A firewall drops some ports and some senders, and answers ARP; so does a switch for a host that has stopped. The two
//! differ only in whether the same port answered the same sender before.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::RequestTable;
use crate::{
    base::time::Millis,
    ids::Mac,
    model::gateway::{Gateway, Role},
};

/// A next hop counts as forwarding only if an answered attempt through it came more than this long after the first
/// unanswered attempt, in ms.
const IN_FLIGHT_MS: u64 = 1_000;

/// This node's TCP SYNs and echo requests to one address since the last packet from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempts {
    /// The destination address.
    pub address: IpAddr,
    /// The MAC that the packets were sent to.
    pub mac: Mac,
    /// The number of packets.
    pub count: u64,
    /// The time of the first packet.
    pub first: Millis,
    /// The time of the last packet.
    pub last: Millis,
    /// In `Destination::all`: whether any packet from the address was seen. From `Destinations::evidence`: whether the
    /// same sender got an answer before, from the same TCP port or to a ping.
    pub has_answered: bool,
    /// Since when the MAC that sent the last answer has sent no packet; `None` if it still sends.
    pub silent_since: Option<Millis>,
}

/// The TCP SYNs and echo requests (attempts) that this node has sent to one address, as counted by the eBPF program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    /// All attempts since the last packet from the address. The count is 0 if the last attempt was answered.
    pub all: Attempts,
    /// The unanswered SYNs and pings whose sender got an answer before, from the same TCP port or to a ping: their
    /// number, and the times of the first and the last.
    pub expected: (u64, Millis, Millis),
    /// Whether any of the attempts in `all` is an echo request.
    pub has_echoes: bool,
    /// The source MAC of the last packet from the address; `None` if none has come.
    pub answered_by: Option<Mac>,
}

/// The latest answers to this node's TCP SYNs and pings. Only such an answer shows that IP traffic works.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// The answers of hosts on the bridge's network, by their address.
    direct: BTreeMap<IpAddr, Answer>,
    /// The answers of remote hosts, by the MAC that the attempts were sent to, and by whether they are IPv4.
    forwarded: BTreeMap<(Mac, bool), Answer>,
}

/// The answers to this node's TCP SYNs and pings that one neighbour has sent or forwarded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    /// The time of the latest attempt that was answered.
    pub(crate) last: Millis,
    /// The answers' source MACs. VRRP routers and pairs of switches send from other MACs than they receive on.
    pub(crate) from: BTreeSet<Mac>,
}

impl Answers {
    /// The answers of a neighbour itself, and those of remote hosts to attempts that were sent to one of `macs`.
    pub(crate) fn of<'a>(
        &'a self,
        address: IpAddr,
        macs: impl IntoIterator<Item = Mac> + 'a,
    ) -> impl Iterator<Item = &'a Answer> {
        let macs = macs.into_iter();
        let forwarded = macs.filter_map(move |mac| self.forwarded.get(&(mac, address.is_ipv4())));
        self.direct.get(&address).into_iter().chain(forwarded)
    }
}

/// The outgoing TCP SYNs and pings on one uplink, by destination. The eBPF program bounds the number of destinations.
#[derive(Clone, Debug, Default)]
pub struct Destinations {
    entries: Vec<Destination>,
    /// When the uplink last lacked a carrier.
    ignored_until: Millis,
    /// The attempts that had been counted by `ignored_until`.
    ignored: BTreeMap<IpAddr, Destination>,
}

impl Destinations {
    /// Replaces the destinations by a new reading of the eBPF maps.
    pub fn read(&mut self, destinations: Vec<Destination>) {
        self.entries = destinations;
    }

    /// Excludes the attempts until `now` from all later evidence.
    pub fn ignore_until(&mut self, now: Millis) {
        let counted = self.entries.iter().map(|entry| (entry.all.address, *entry));
        self.ignored = counted.collect();
        self.ignored_until = now;
    }

    /// The time of the latest attempt among the destinations that have no unanswered attempt; `None` if there is none.
    #[must_use]
    pub fn last_answered(&self) -> Option<Millis> {
        self.answered().map(|entry| entry.all.last).max()
    }

    /// Whether an attempt since `since`, to this address or through this MAC, was followed by a packet from there.
    pub(crate) fn has_answered(&self, address: IpAddr, mac: Mac, since: Millis) -> bool {
        self.entries.iter().any(|Destination { all, .. }| {
            all.last >= since
                && (all.address == address || all.mac == mac)
                && (all.count == 0 || all.has_answered && all.silent_since.is_none())
        })
    }

    fn answered(&self) -> impl Iterator<Item = &Destination> {
        self.entries.iter().filter(|entry| entry.all.count == 0)
    }

    /// The answers of the destinations that have no unanswered attempt, grouped by the neighbour that sent or forwarded
    /// them.
    pub(crate) fn answers(&self, gateway: &Gateway) -> Answers {
        let mut answers = Answers::default();
        for Destination {
            all, answered_by, ..
        } in self.answered()
        {
            let answer = if gateway.role(all.address) == Role::Remote {
                answers
                    .forwarded
                    .entry((all.mac, all.address.is_ipv4()))
                    .or_default()
            } else {
                answers.direct.entry(all.address).or_default()
            };
            answer.last = answer.last.max(all.last);
            answer.from.extend(*answered_by);
        }
        answers
    }

    /// The unanswered attempts that may show a silent host. An address can appear twice: with the attempts of a kind
    /// that was answered before ([`Attempts::has_answered`]), and with all attempts.
    ///
    /// An entry with the count 0 shows that a MAC is alive: the answer to the last attempt came from that attempt's MAC.
    #[must_use]
    pub fn evidence(
        &self,
        gateway: &Gateway,
        requests: Option<&RequestTable>,
        now: Millis,
    ) -> Vec<Attempts> {
        let forwarded = self.answers(gateway).forwarded;
        let alive = self
            .answered()
            .filter(|entry| entry.answered_by == Some(entry.all.mac));
        let mut evidence: Vec<_> = alive.map(|entry| entry.all).collect();
        for entry in self.entries.iter().filter(|entry| entry.all.count > 0) {
            let address = entry.all.address;
            let role = gateway.role(address);
            let before = self.ignored.get(&address);
            let expected =
                self.without_ignored(entry.expected(), before.map(Destination::expected));
            let all = self.without_ignored(entry.all, before.map(|before| before.all));

            // For a remote address, the requests for its next hop are checked later.
            let may_be_unresolved = role == Role::Remote
                || !gateway.is_service(address)
                    && requests.is_some_and(|requests| requests.is_unanswered(address, now));
            let others = match all {
                Some(attempts) if may_be_unresolved => Some(Attempts {
                    has_answered: false,
                    ..attempts
                }),
                _ => None,
            };

            let is_forwarding = |attempts: &Attempts| {
                let answer = forwarded.get(&(attempts.mac, address.is_ipv4()));
                matches!(role, Role::Remote | Role::NextHop)
                    && answer.is_some_and(|answer| answer.last.since(attempts.first) > IN_FLIGHT_MS)
            };
            let candidates = expected.into_iter().chain(others);
            evidence.extend(candidates.filter(|attempts| !is_forwarding(attempts)));
        }
        evidence
    }

    /// `attempts` minus those in `before`, which were sent without a carrier; `None` if none remains.
    fn without_ignored(&self, attempts: Attempts, before: Option<Attempts>) -> Option<Attempts> {
        let since = self.ignored_until;
        let before = before.filter(|before| before.first == attempts.first);
        let count = attempts
            .count
            .saturating_sub(before.map_or(0, |before| before.count));
        if count == 0 {
            return None;
        }
        Some(Attempts {
            count,
            first: attempts.first.max(since),
            silent_since: attempts.silent_since.map(|silent| silent.max(since)),
            ..attempts
        })
    }
}

impl Destination {
    const fn expected(&self) -> Attempts {
        let (count, first, last) = self.expected;
        Attempts {
            count,
            first,
            last,
            has_answered: true,
            ..self.all
        }
    }
}
