//! Decides which unanswered TCP SYNs and echo requests indicate that a host has gone silent.
//!
//! A firewall answers ARP while dropping traffic for certain ports or senders, and a switch may
//! likewise answer ARP on behalf of a dead host. The only way to distinguish a firewall from a dead
//! host is to check whether the same port previously answered the same sender.
//!
//! Each such SYN or echo request is called an "attempt".

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    model::gateway::{Gateway, Role},
};

use super::RequestTable;

/// A next hop is only considered to be forwarding if an attempt through it succeeded more than this
/// long after the first failed one, in ms.
const IN_FLIGHT_MS: u64 = 1_000;

/// The TCP SYNs and echo requests this node has sent to an address since last receiving a packet
/// from it.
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
    /// Whether the address has answered before.
    ///
    /// * In `Destination::all`: it has sent any packet to this node.
    /// * In the unanswered entries from `Destinations::evidence`: it has answered the same sender
    ///   on the same TCP port, or has answered that sender's pings.
    pub has_answered: bool,
    /// When the MAC that last answered went silent, or `None` if it is still active.
    pub silent_since: Option<Millis>,
}

/// The TCP SYNs and echo requests (attempts) that this node has sent to one address, as counted by
/// the eBPF program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    /// All attempts since the last packet from the address. The count is 0 if the last attempt was
    /// answered.
    pub all: Attempts,
    /// Unanswered attempts that were expected to succeed, as `(count, first, last)`. An answer is
    /// expected if the sender previously received one on the same TCP port or by ping.
    pub expected: (u64, Millis, Millis),
    /// Whether any of the attempts in `all` is an echo request.
    pub has_echoes: bool,
    /// The source MAC of the last packet received from the address, if any.
    pub answered_by: Option<Mac>,
}

/// The latest answers to this node's TCP SYNs and pings, which are the only proof of IP
/// connectivity.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// Answers from on-link hosts, keyed by address.
    direct: BTreeMap<IpAddr, Answer>,
    /// Answers from remote hosts, keyed by `(next hop MAC, is_ipv4)`.
    forwarded: BTreeMap<(Mac, bool), Answer>,
}

/// The answers to this node's TCP SYNs and pings that one neighbour has sent or forwarded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    /// The time of the latest attempt that was answered.
    pub(crate) last: Millis,
    /// The MACs the answers came from. VRRP routers and switch pairs use different MACs for sending
    /// and receiving.
    pub(crate) from: BTreeSet<Mac>,
}

impl Answers {
    /// Returns answers from the neighbour itself, plus answers from remote hosts reached through
    /// any of `macs`.
    pub(crate) fn for_neighbour<'a>(
        &'a self,
        address: IpAddr,
        macs: impl IntoIterator<Item = Mac> + 'a,
    ) -> impl Iterator<Item = &'a Answer> {
        let forwarded = macs
            .into_iter()
            .filter_map(move |mac| self.forwarded.get(&(mac, address.is_ipv4())));
        self.direct.get(&address).into_iter().chain(forwarded)
    }
}

/// The outgoing TCP SYNs and pings on one uplink, by destination. The eBPF program bounds the
/// number of destinations.
#[derive(Clone, Debug, Default)]
pub struct Destinations {
    entries: Vec<Destination>,
    /// The last time the uplink was seen without carrier.
    ignored_until: Millis,
    /// A snapshot of the attempts as of `ignored_until`.
    ignored: BTreeMap<IpAddr, Destination>,
}

impl Destinations {
    /// Replaces the destinations with a fresh reading from the eBPF maps.
    pub fn update(&mut self, destinations: Vec<Destination>) {
        self.entries = destinations;
    }

    /// Excludes all attempts up to `now` from future evidence.
    pub fn ignore_until(&mut self, now: Millis) {
        let snapshot = self.entries.iter().map(|entry| (entry.all.address, *entry));
        self.ignored = snapshot.collect();
        self.ignored_until = now;
    }

    /// Returns the time of the latest attempt to a destination that is currently answering, if any.
    #[must_use]
    pub fn last_answered(&self) -> Option<Millis> {
        self.answering_destinations()
            .map(|entry| entry.all.last)
            .max()
    }

    /// Whether any attempt made to `address` or through `mac` at or after `since` received a
    /// response.
    pub(crate) fn has_answered_since(&self, address: IpAddr, mac: Mac, since: Millis) -> bool {
        self.entries.iter().any(|entry| {
            let all = &entry.all;
            let involves_neighbour = all.address == address || all.mac == mac;
            let is_still_sending = all.has_answered && all.silent_since.is_none();
            all.last >= since && involves_neighbour && (entry.is_answering() || is_still_sending)
        })
    }

    pub(super) fn answering_destinations(&self) -> impl Iterator<Item = &Destination> {
        self.entries.iter().filter(|entry| entry.is_answering())
    }

    /// Groups the currently answering destinations by the neighbour that sent or forwarded the
    /// answer.
    pub(crate) fn answers(&self, gateway: &Gateway) -> Answers {
        let mut answers = Answers::default();
        for Destination {
            all, answered_by, ..
        } in self.answering_destinations()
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
            if let Some(mac) = answered_by {
                answer.from.insert(*mac);
            }
        }
        answers
    }

    /// Returns the unanswered attempts that may indicate a silent host. An address can appear
    /// twice: once for attempts that used to succeed ([`Attempts::has_answered`]), and once for all
    /// attempts.
    ///
    /// The result also has an entry with a count of 0 for each address whose last attempt was
    /// answered from the MAC it was sent to. Such an entry proves that the MAC is alive.
    #[must_use]
    pub fn evidence(
        &self,
        gateway: &Gateway,
        requests: Option<&RequestTable>,
        now: Millis,
    ) -> Vec<Attempts> {
        let forwarded = self.answers(gateway).forwarded;
        let mut evidence: Vec<_> = self
            .answering_destinations()
            .filter(|entry| entry.answered_by == Some(entry.all.mac))
            .map(|entry| entry.all)
            .collect();
        for entry in self.entries.iter().filter(|entry| !entry.is_answering()) {
            let address = entry.all.address;
            let role = gateway.role(address);
            let ignored = self.ignored.get(&address);
            let previously_working = self.without_ignored(
                entry.previously_working_attempts(),
                ignored.map(Destination::previously_working_attempts),
            );
            let all = self.without_ignored(entry.all, ignored.map(|ignored| ignored.all));

            // Attempts that never succeeded before only count if ARP or NDP for the address may be
            // failing too. For a remote address, the requests for its next hop are checked later.
            let may_be_unresolved = role == Role::Remote
                || (!gateway.is_service(address)
                    && requests.is_some_and(|requests| requests.is_unanswered(address, now)));
            let unresolved = match all {
                Some(attempts) if may_be_unresolved => Some(Attempts {
                    has_answered: false,
                    ..attempts
                }),
                _ => None,
            };

            // A next hop that still forwards other answers is not silent.
            let is_forwarding = |attempts: &Attempts| {
                let answer = forwarded.get(&(attempts.mac, address.is_ipv4()));
                matches!(role, Role::Remote | Role::NextHop)
                    && answer.is_some_and(|answer| answer.last.since(attempts.first) > IN_FLIGHT_MS)
            };
            let candidates = previously_working.into_iter().chain(unresolved);
            evidence.extend(candidates.filter(|attempts| !is_forwarding(attempts)));
        }
        evidence
    }

    /// Subtracts the attempts in `ignored`, which were sent while the carrier was down. Returns
    /// `None` if none are left.
    fn without_ignored(&self, attempts: Attempts, ignored: Option<Attempts>) -> Option<Attempts> {
        let since = self.ignored_until;
        // A different start time means that the count has restarted since the snapshot.
        let ignored = ignored.filter(|ignored| ignored.first == attempts.first);
        let count = attempts
            .count
            .saturating_sub(ignored.map_or(0, |ignored| ignored.count));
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
    /// Whether the last attempt was answered.
    const fn is_answering(&self) -> bool {
        self.all.count == 0
    }

    /// The unanswered attempts of a kind that this address has answered before.
    const fn previously_working_attempts(&self) -> Attempts {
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
