//! Collects the requests and sender MACs that the resolver sees, and hands them to the neighbour
//! table, the mirror and the scan detector in batches.
//!
//! A claim is a frame whose sender IP and MAC every router would have learnt without steering. A
//! stray is a request that would not reach the followers even without steering.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::{Mac, OfPort};

use crate::{
    base::time::Now,
    mirroring::mirror::Mirror,
    model::{
        gateway::announcement::Announcement,
        topology::{BridgeGroup, GatewayRouter},
    },
    neighbours::{Event, Stray},
    resolving::scans::Scanners,
};

/// The maximum number of requested addresses per port. It can be small, because a report only
/// covers a few milliseconds.
const MAX_REQUESTS_PER_PORT: usize = 64;
/// The maximum number of withheld replies per report. Further replies are relayed.
pub(super) const MAX_WITHHELD_REPLIES: usize = 256;
/// The maximum number of senders per report.
pub(super) const MAX_CLAIMS: usize = 16_384;

/// Whether every request for an address was unicast.
type OnlyUnicast = bool;

/// Why a follower did not get a reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Withheld {
    /// OVN's meter has no room for the reply of this MAC.
    InBurst(Mac),
    /// The mirror may be inserting the row already.
    WhileCopying,
}

/// Follower requests and sender MACs seen by the resolver since its last report.
#[derive(Debug, Default)]
pub struct Report {
    /// The addresses requested by each port.
    requests: BTreeMap<OfPort, BTreeMap<IpAddr, OnlyUnicast>>,
    /// The followers that did not get a reply, because the mirror is to write their rows.
    pub(super) withheld_replies: Vec<(OfPort, IpAddr, Withheld)>,
    /// The latest frame from each sender that OVN would learn from.
    claims: BTreeMap<IpAddr, Announcement>,
    /// The first of several MACs that have replied for an address in `claims`. Linux keeps the first
    /// ARP reply, and OVN the last.
    first_repliers: BTreeMap<IpAddr, Mac>,
    /// Senders of multicast NS, which only the source can have learnt from. These are newer than
    /// any matching entry in `claims`.
    ns_senders: BTreeMap<IpAddr, Mac>,
    /// Senders of requests that would not reach a follower even without steering. These are newer
    /// than any matching entry in `claims`.
    strays: BTreeMap<IpAddr, (Mac, Stray)>,
}

impl Report {
    /// Whether there is nothing to report.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
            && self.withheld_replies.is_empty()
            && self.claims.is_empty()
            && self.ns_senders.is_empty()
            && self.strays.is_empty()
    }

    /// Records a follower's request. Returns `false` if it was dropped because the port has reached
    /// `MAX_REQUESTS_PER_PORT`.
    pub(super) fn add_request(&mut self, port: OfPort, ip: IpAddr, is_unicast: bool) -> bool {
        let requests = self.requests.entry(port).or_default();
        let has_room = requests.len() < MAX_REQUESTS_PER_PORT || requests.contains_key(&ip);
        if has_room {
            let only_unicast = requests.entry(ip).or_insert(true);
            *only_unicast &= is_unicast;
        }
        has_room
    }

    /// Asks the mirror for a follower's row. Returns `false` if `withheld_replies` is full.
    pub(super) fn add_withheld_reply(
        &mut self,
        port: OfPort,
        ip: IpAddr,
        reason: Withheld,
    ) -> bool {
        let has_room = self.withheld_replies.len() < MAX_WITHHELD_REPLIES;
        if has_room {
            self.withheld_replies.push((port, ip, reason));
        }
        has_room
    }

    /// Records a frame that OVN would learn from, replacing any earlier one from the same sender.
    /// Returns `false` if it was dropped because `claims` is full.
    pub(super) fn add_claim(&mut self, claim: Announcement) -> bool {
        let (ip, mac) = claim.sender();
        let has_room = self.claims.len() < MAX_CLAIMS || self.claims.contains_key(&ip);
        if has_room {
            let is_reply = claim.is_unicast_reply();
            let earlier = self.claims.insert(ip, claim);
            let earlier_reply = earlier.filter(|earlier| is_reply && earlier.is_unicast_reply());
            match earlier_reply.map(|reply| reply.sender()) {
                Some((_, first)) if first != mac => {
                    self.first_repliers.entry(ip).or_insert(first);
                }
                Some(_) => {}
                None => {
                    self.first_repliers.remove(&ip);
                }
            }
            self.ns_senders.remove(&ip);
            self.strays.remove(&ip);
        }
        has_room
    }

    /// Records the sender of a multicast NS. Returns `false` if it was dropped because `ns_senders`
    /// is full.
    pub(super) fn add_ns_sender(&mut self, ip: IpAddr, mac: Mac) -> bool {
        let has_room = self.ns_senders.len() < MAX_CLAIMS;
        if has_room {
            self.ns_senders.insert(ip, mac);
        }
        has_room
    }

    /// Like [`add_ns_sender`](Self::add_ns_sender), but records a request that would not reach a
    /// follower even without steering.
    pub(super) fn add_stray(&mut self, ip: IpAddr, mac: Mac, kind: Stray) -> bool {
        let has_room = self.strays.len() < MAX_CLAIMS;
        if has_room {
            self.strays.insert(ip, (mac, kind));
        }
        has_room
    }

    /// Returns the sender of the latest frame from each IP that all routers would learn from. This
    /// includes ordinary requests and replies as well as gratuitous ones.
    pub fn senders(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        self.claims.values().map(Announcement::sender)
    }

    /// Returns the frames as events for the neighbour table, in the order in which it needs them.
    pub fn events(&self) -> impl Iterator<Item = (IpAddr, Event)> {
        let claims = self.claims.values().map(|claim| {
            let (ip, mac) = claim.sender();
            if claim.is_unicast_reply() {
                (ip, Event::Reply(mac))
            } else {
                (ip, Event::Claim(mac))
            }
        });
        let strays = self.strays.iter();
        let ns_senders = self.ns_senders.iter();
        self.first_repliers
            .iter()
            .map(|(ip, mac)| (*ip, Event::Reply(*mac)))
            .chain(claims)
            .chain(strays.map(|(ip, (mac, kind))| (*ip, Event::Stray(*mac, *kind))))
            .chain(ns_senders.map(|(ip, mac)| (*ip, Event::Solicitation(*mac))))
    }

    /// Returns the addresses that followers have requested only because of steering. These include
    /// OVN's requests to all hosts for a row that the replies to the host would have kept fresh, if
    /// `host_may_probe` the address. Tell the neighbour table before the [events](Self::events),
    /// which may hold the replies.
    #[must_use]
    pub fn extra_requests(
        &self,
        group: &BridgeGroup,
        mirror: &Mirror,
        host_may_probe: impl Fn(IpAddr) -> bool,
    ) -> Vec<IpAddr> {
        self.follower_requests(group)
            .filter(|(router, ip, only_unicast)| {
                let port = &router.external_port;
                mirror.is_extra_request(port, *ip)
                    || (!only_unicast && mirror.has_current_row(port, *ip) && host_may_probe(*ip))
            })
            .map(|(_, ip, _)| ip)
            .collect()
    }

    fn follower_requests<'a>(
        &'a self,
        group: &'a BridgeGroup,
    ) -> impl Iterator<Item = (&'a GatewayRouter, IpAddr, OnlyUnicast)> {
        group.followers.iter().flat_map(|router| {
            let requests = self.requests.get(&router.ofport).into_iter().flatten();
            requests.map(move |(ip, only_unicast)| (router, *ip, *only_unicast))
        })
    }

    /// Passes the requests to the bridge's mirror, and to `scanners` if scan limiting is enabled.
    /// Returns the source's bindings for any newly requested addresses, so call this once the mirror
    /// has the decisions that follow from the [events](Self::events).
    pub fn apply_requests(
        &self,
        group: &BridgeGroup,
        mirror: &mut Mirror,
        mut scanners: Option<&mut Scanners>,
        now: Now,
    ) -> Vec<(IpAddr, Mac)> {
        let mut source_bindings = Vec::new();
        for (router, ip, only_unicast) in self.follower_requests(group) {
            // Don't penalise a tenant for an unreachable next hop.
            if let Some(scanners) = &mut scanners
                && !only_unicast
                && !group.on_link.is_next_hop(ip)
            {
                scanners.request(&router.name, ip);
            }
            if let Some(mac) = mirror.request(&router.external_port, ip, only_unicast, now) {
                source_bindings.push((ip, mac));
            }
        }
        source_bindings
    }

    /// Asks the mirror for the rows of the followers whose replies were withheld, and returns those
    /// that it declines. Call this after [`apply_requests`](Self::apply_requests).
    pub fn apply_withheld_replies(
        &self,
        group: &BridgeGroup,
        mirror: &mut Mirror,
        now: Now,
    ) -> Vec<(IpAddr, OfPort)> {
        let mut declined = Vec::new();
        for &(ofport, ip, reason) in &self.withheld_replies {
            let follower = group
                .followers
                .iter()
                .find(|router| router.ofport == ofport);
            let is_accepted = follower.is_some_and(|router| {
                let port = &router.external_port;
                mirror.accept_started_copy(port, ofport, ip, now)
                    || match reason {
                        Withheld::InBurst(mac) => {
                            mirror.accept_burst_copy(port, ofport, (ip, mac), now)
                        }
                        Withheld::WhileCopying => false,
                    }
            });
            if !is_accepted {
                declined.push((ip, ofport));
            }
        }
        declined
    }
}
