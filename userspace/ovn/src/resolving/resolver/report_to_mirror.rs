//! What the resolver reports to the rest of the agent.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    base::time::Now,
    ids::{Mac, OfPort},
    mirroring::mirror::{MacEvent, Mirror, Stray},
    model::{gateway::announcement::Announcement, topology::BridgeGroup},
    resolving::scans::Scanners,
};

/// The most requested addresses of one port in a report. A report is taken within milliseconds.
const MAX_REQUESTS_PER_PORT: usize = 64;
/// The most senders in a report.
pub(super) const MAX_CLAIMS: usize = 16_384;

/// The followers' requests and the senders' MACs that the resolver has seen since its last report.
#[derive(Debug, Default)]
pub struct Report {
    /// The targets of each port's requests, and whether all requests for a target were unicast.
    requests: BTreeMap<OfPort, BTreeMap<IpAddr, bool>>,
    /// The last frame that OVN learns from, for each sender.
    claims: BTreeMap<IpAddr, Announcement>,
    /// The senders of multicast NS that came after their entry in `claims`, if any. Only the source
    /// may have learnt from these frames.
    solicitors: BTreeMap<IpAddr, Mac>,
    /// The senders of requests that came after their entry in `claims`, and that reach no follower without steering.
    strays: BTreeMap<IpAddr, (Mac, Stray)>,
}

impl Report {
    /// Whether there is nothing to report.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
            && self.claims.is_empty()
            && self.solicitors.is_empty()
            && self.strays.is_empty()
    }

    /// Adds a follower's request. Returns `false`, and adds nothing, if the port has `MAX_REQUESTS_PER_PORT` other
    /// targets.
    pub(super) fn add_request(&mut self, port: OfPort, ip: IpAddr, is_unicast: bool) -> bool {
        let requests = self.requests.entry(port).or_default();
        let has_room = requests.len() < MAX_REQUESTS_PER_PORT || requests.contains_key(&ip);
        if has_room {
            *requests.entry(ip).or_insert(true) &= is_unicast;
        }
        has_room
    }

    /// Adds a frame that OVN learns from, in place of its sender's earlier one. Returns `false`, and adds nothing, if
    /// `claims` has `MAX_CLAIMS` other senders.
    pub(super) fn add_claim(&mut self, claim: Announcement) -> bool {
        let (ip, _) = claim.sender();
        let has_room = self.claims.len() < MAX_CLAIMS || self.claims.contains_key(&ip);
        if has_room {
            self.claims.insert(ip, claim);
            self.solicitors.remove(&ip);
            self.strays.remove(&ip);
        }
        has_room
    }

    /// Adds the sender of a multicast NS. Returns `false`, and changes nothing, if `MAX_CLAIMS` are listed already.
    pub(super) fn add_solicitor(&mut self, ip: IpAddr, mac: Mac) -> bool {
        let has_room = self.solicitors.len() < MAX_CLAIMS;
        if has_room {
            self.solicitors.insert(ip, mac);
        }
        has_room
    }

    /// Like [`add_solicitor`](Self::add_solicitor), for a request that reaches no follower without steering.
    pub(super) fn add_stray(&mut self, ip: IpAddr, mac: Mac, frame: Stray) -> bool {
        let has_room = self.strays.len() < MAX_CLAIMS;
        if has_room {
            self.strays.insert(ip, (mac, frame));
        }
        has_room
    }

    /// The last frame that OVN learns from, for each sender IP address: requests and replies too, not only gratuitous
    /// frames.
    #[must_use]
    pub fn announcements(&self) -> Vec<Announcement> {
        self.claims.values().copied().collect()
    }

    /// The senders whose last frame was a unicast reply, which may answer a probe of the agent.
    #[doc(hidden)]
    pub fn replies(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        self.claims
            .values()
            .filter(|claim| claim.is_unicast_reply())
            .map(Announcement::sender)
    }

    /// The senders whose last frame was no unicast reply, and so answered no probe of the agent.
    pub fn unsolicited(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
        let claims = self
            .claims
            .values()
            .filter(|claim| !claim.is_unicast_reply());
        let strays = self.strays.iter().map(|(ip, (mac, _))| (*ip, *mac));
        claims.map(Announcement::sender).chain(strays)
    }

    /// Passes the report to the bridge's mirror and, if scans are limited, its requests to
    /// `scanners`. Returns the source's bindings of the newly requested addresses.
    pub fn apply(
        &self,
        group: &BridgeGroup,
        mirror: &mut Mirror,
        mut scanners: Option<&mut Scanners>,
        now: Now,
    ) -> Vec<(IpAddr, Mac)> {
        let requests = group.followers.iter().flat_map(|router| {
            self.requests
                .get(&router.ofport)
                .into_iter()
                .flatten()
                .map(move |(ip, is_probe)| (router, *ip, *is_probe))
        });
        let requests: Vec<_> = requests.collect();
        for (router, ip, _) in &requests {
            mirror.expect_replies(&router.external_port, *ip, now);
        }

        for claim in self.claims.values() {
            let (ip, mac) = claim.sender();
            if claim.is_unicast_reply() {
                mirror.mac_event(ip, MacEvent::Reply(mac), now);
            } else {
                mirror.mac_event(ip, MacEvent::Claim(mac), now);
            }
        }
        for (ip, (mac, frame)) in &self.strays {
            mirror.mac_event(*ip, MacEvent::Stray(*mac, *frame), now);
        }
        for (ip, mac) in &self.solicitors {
            mirror.mac_event(*ip, MacEvent::Solicitation(*mac), now);
        }

        let mut known = Vec::new();
        for (router, ip, is_probe) in requests {
            // A next hop that is down is not a tenant's fault.
            if let Some(scanners) = &mut scanners
                && !is_probe
                && !group.on_link.is_next_hop(ip)
            {
                scanners.request(&router.name, ip);
            }
            if let Some(mac) = mirror.request(&router.external_port, ip, is_probe, now) {
                known.push((ip, mac));
            }
        }
        known
    }
}
