//! Collects the requests and sender MACs that the resolver sees, and hands them to the mirror and
//! the scan detector in batches.
//!
//! A claim is a frame whose sender IP and MAC every router would have learnt without steering. A
//! stray is a request that would not reach the followers even without steering.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    base::time::Now,
    ids::{Mac, OfPort},
    mirroring::mirror::{MacEvent, Mirror, Stray},
    model::{gateway::announcement::Announcement, topology::BridgeGroup},
    resolving::scans::Scanners,
};

/// The maximum number of requested addresses per port. It can be small, because a report only
/// covers a few milliseconds.
const MAX_REQUESTS_PER_PORT: usize = 64;
/// The maximum number of senders per report.
pub(super) const MAX_CLAIMS: usize = 16_384;

/// Whether every request for an address was unicast.
type OnlyUnicast = bool;

/// Follower requests and sender MACs seen by the resolver since its last report.
#[derive(Debug, Default)]
pub struct Report {
    /// The addresses requested by each port.
    requests: BTreeMap<OfPort, BTreeMap<IpAddr, OnlyUnicast>>,
    /// The latest frame from each sender that OVN would learn from.
    claims: BTreeMap<IpAddr, Announcement>,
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
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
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

    /// Records a frame that OVN would learn from, replacing any earlier one from the same sender.
    /// Returns `false` if it was dropped because `claims` is full.
    pub(super) fn add_claim(&mut self, claim: Announcement) -> bool {
        let (ip, _) = claim.sender();
        let has_room = self.claims.len() < MAX_CLAIMS || self.claims.contains_key(&ip);
        if has_room {
            self.claims.insert(ip, claim);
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

    /// Returns the latest frame from each sender IP that OVN would learn from. This includes
    /// ordinary requests and replies as well as gratuitous ones.
    #[must_use]
    pub fn announcements(&self) -> Vec<Announcement> {
        self.claims.values().copied().collect()
    }

    /// Returns the senders whose latest frame was a unicast reply, possibly to one of the agent's
    /// probes.
    #[doc(hidden)]
    pub fn replies(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        self.claims
            .values()
            .filter(|claim| claim.is_unicast_reply())
            .map(Announcement::sender)
    }

    /// Returns the senders whose latest frame was not a unicast reply, and so cannot be a response
    /// to one of the agent's probes.
    pub fn unsolicited(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        let claims = self
            .claims
            .values()
            .filter(|claim| !claim.is_unicast_reply());
        let strays = self.strays.iter().map(|(ip, (mac, _))| (*ip, *mac));
        claims.map(Announcement::sender).chain(strays)
    }

    /// Applies the report to the bridge's mirror, and passes its requests to `scanners` if scan
    /// limiting is enabled. Returns the source's bindings for any newly requested addresses.
    pub fn apply(
        &self,
        group: &BridgeGroup,
        mirror: &mut Mirror,
        mut scanners: Option<&mut Scanners>,
        now: Now,
    ) -> Vec<(IpAddr, Mac)> {
        // Register the requests first, because their replies may be in this same report.
        let mut requests = Vec::new();
        for router in &group.followers {
            for (ip, only_unicast) in self.requests.get(&router.ofport).into_iter().flatten() {
                requests.push((router, *ip, *only_unicast));
            }
        }
        for (router, ip, _) in &requests {
            mirror.expect_replies(&router.external_port, *ip, now);
        }

        for claim in self.claims.values() {
            let (ip, mac) = claim.sender();
            if claim.is_unicast_reply() {
                mirror.on_mac_event(ip, MacEvent::Reply(mac), now);
            } else {
                mirror.on_mac_event(ip, MacEvent::Claim(mac), now);
            }
        }
        for (ip, (mac, kind)) in &self.strays {
            mirror.on_mac_event(*ip, MacEvent::Stray(*mac, *kind), now);
        }
        for (ip, mac) in &self.ns_senders {
            mirror.on_mac_event(*ip, MacEvent::Solicitation(*mac), now);
        }

        // Now that the mirror has the new MACs, look up each requested address.
        let mut source_bindings = Vec::new();
        for (router, ip, only_unicast) in requests {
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
}
