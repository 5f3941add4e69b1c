//! Joins packet-ins with the mirror's rows: replies made from the source's row, and announcements that correct a follower.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    packet_ins::{Claims, NeighborRequest, Offer, RequestsByPort},
    recipients::Frame,
};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::mirror::Mirror,
    model::{frames::Neighbour, topology::BridgeGroup},
    resolving::scans::Scanners,
};

/// Passes the followers' requests to the bridge's mirror and, if scans are limited, to `scanners`. Returns a reply for
/// each new request whose target the source knows.
pub fn serve_requests(
    group: &BridgeGroup,
    requests: &RequestsByPort,
    mut mirror: Option<&mut Mirror>,
    mut scanners: Option<&mut Scanners>,
    now: Now,
) -> Vec<Offer> {
    let mut offers = Vec::new();
    for router in &group.followers {
        for &NeighborRequest { ip, is_probe } in requests.get(&router.ofport).into_iter().flatten()
        {
            // A next hop that is down is not a tenant's fault.
            if let Some(scanners) = &mut scanners
                && !is_probe
                && !group.on_link.is_next_hop(ip)
            {
                scanners.request(&router.name, ip);
            }
            if let Some(mirror) = &mut mirror
                && let Some(mac) = mirror.request(&router.external_port, ip, is_probe, now)
            {
                offers.extend(reply(group, ip, mac).map(|frame| Offer::Known(ip, frame)));
            }
        }
    }
    offers
}

/// A reply for the followers that still wait for a neighbour that the source has just learnt.
#[must_use]
pub fn resolved(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Offer> {
    Some(Offer::Resolved(ip, reply(group, ip, mac)?))
}

/// Offers each frame of `claims` to the followers whose row for its sender has another MAC, if the source has no row
/// for that sender.
pub fn corrections(
    group: &BridgeGroup,
    mirror: &Mirror,
    claims: Claims,
) -> impl Iterator<Item = Offer> {
    claims.into_iter().filter_map(|(ip, (mac, frame))| {
        let wrong: BTreeSet<_> = mirror.contradicted(ip, mac).collect();
        if wrong.is_empty() {
            return None;
        }
        let routers = group
            .followers
            .iter()
            .filter(|router| wrong.contains(&router.external_port));
        let ports = routers.map(|router| router.ofport).collect();
        Some(Offer::Forward(ports, frame))
    })
}

/// Builds replies in place of announcements that made no packet-in, for addresses that only followers have rows for.
///
/// `counted` gives the MACs that the eBPF program saw for an address, each with its last time. The latest MAC is used,
/// if it was seen after the rows' timestamps.
pub fn missed_claims<I: Iterator<Item = (Mac, Millis)>>(
    group: &BridgeGroup,
    mirror: &Mirror,
    counted: impl Fn(IpAddr) -> I,
    now: Now,
) -> Claims {
    let claims = mirror.unknown_to_source().filter_map(|(ip, timestamp)| {
        let (mac, at) = counted(ip).max_by_key(|(_, at)| *at)?;
        // A newer row may come from a frame on a port that no program counts.
        if now.wall_ms_of(at) <= timestamp {
            return None;
        }
        Some((ip, (mac, reply(group, ip, mac)?)))
    });
    claims.collect()
}

/// The reply that a neighbour with this MAC sends.
pub(super) fn reply(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Frame> {
    Neighbour::answer(group, ip, mac)
        .to_frame()
        .ok()
        .map(Frame::from)
}
