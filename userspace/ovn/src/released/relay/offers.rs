//! Checks packet-ins against the mirror's rows to produce frames for followers. These are either
//! replies synthesised from the source's row, or announcements that correct a follower's stale row.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers. An offer is a frame that may be sent to them, and a claim is the MAC
//! that a sender reports for its address.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    packet_ins::{Claims, NeighborRequest, Offer, RequestsByPort},
    recipients::Frame,
};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::mirror::Mirror,
    model::{frames::NeighbourMessage, topology::BridgeGroup},
    resolving::scans::Scanners,
};

/// Passes the followers' requests to the mirror, and to `scanners` if scan limiting is enabled.
/// Returns a reply for each new request whose target the source has already resolved.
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
            // Don't penalise a tenant for an unreachable next hop.
            if let Some(scanners) = &mut scanners
                && !is_probe
                && !group.on_link.is_next_hop(ip)
            {
                scanners.request(&router.name, ip);
            }
            if let Some(mirror) = &mut mirror
                && let Some(mac) = mirror.request(&router.external_port, ip, is_probe, now)
                && let Some(frame) = reply(group, ip, mac)
            {
                offers.push(Offer::Known(ip, frame));
            }
        }
    }
    offers
}

/// Builds a reply for followers that are still waiting on a neighbour the source has just learnt.
#[must_use]
pub fn resolved(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Offer> {
    Some(Offer::Resolved(ip, reply(group, ip, mac)?))
}

/// Offers each frame in `claims` to the followers that have a different MAC for its sender. Senders
/// that the source has a row for are skipped.
pub fn corrections(
    group: &BridgeGroup,
    mirror: &Mirror,
    claims: Claims,
) -> impl Iterator<Item = Offer> {
    claims.into_iter().filter_map(|(ip, (mac, frame))| {
        let stale_ports: BTreeSet<_> = mirror.followers_with_other_mac(ip, mac).collect();
        if stale_ports.is_empty() {
            return None;
        }
        let ports = group
            .followers
            .iter()
            .filter(|router| stale_ports.contains(&router.external_port))
            .map(|router| router.ofport)
            .collect();
        Some(Offer::Forward(ports, frame))
    })
}

/// Synthesises replies to stand in for announcements that did not trigger a packet-in. This applies
/// to addresses that followers have rows for but the source does not.
///
/// `observed_macs` returns the MACs that the eBPF program saw for an address and when each was last
/// seen. The most recent MAC is used if it is newer than the rows.
pub fn missed_claims<I: Iterator<Item = (Mac, Millis)>>(
    group: &BridgeGroup,
    mirror: &Mirror,
    observed_macs: impl Fn(IpAddr) -> I,
    now: Now,
) -> Claims {
    let claims = mirror
        .unknown_to_source()
        .filter_map(|(ip, row_timestamp)| {
            let (mac, at) = observed_macs(ip).max_by_key(|(_, at)| *at)?;
            // A newer row may have been learnt on a port that the eBPF program does not monitor.
            if now.wall_ms_of(at) <= row_timestamp {
                return None;
            }
            Some((ip, (mac, reply(group, ip, mac)?)))
        });
    claims.collect()
}

/// Builds the reply that a neighbour with this IP and MAC would send.
pub(super) fn reply(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Frame> {
    NeighbourMessage::answer(group, ip, mac)
        .to_frame()
        .ok()
        .map(Frame::from)
}
