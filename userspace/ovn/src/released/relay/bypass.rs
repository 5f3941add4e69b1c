//! Corrects the source's rows after requests that no router gets: those for a service of the source's own network.
//!
//! Without steering the followers would have learnt from such a request, and now they have what the source has.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{offers::reply, packet_ins::Offer};
use crate::{
    base::time::Millis,
    ids::Mac,
    mirroring::mirror::Mirror,
    model::{
        gateway::{Gateway, announcement::Announcement},
        topology::BridgeGroup,
    },
};

/// How long a correction counts as in flight, in ms. A correction is a reply that the agent sends to the source to fix
/// the MAC in the source's row. During this time, OVN may apply the correction after a newer frame of the same address.
const IN_FLIGHT_MS: u64 = 500;
/// The maximum number of addresses with a correction in flight, over all bridges.
const MAX_CORRECTIONS: usize = 256;

#[derive(Debug)]
struct Correction {
    /// The sender MAC of the last frame from the address.
    mac: Mac,
    at: Millis,
    /// Whether a frame with another MAC for the address arrived while the correction was in flight. The source's row
    /// may then end up with the older MAC: OVN ignores a frame whose MAC is in OVN's current flows, even if those
    /// flows are about to be replaced. [`SourceCorrections::settle`] therefore checks the row again.
    is_contested: bool,
}

/// The replies in flight that the agent has sent to fix a MAC in the source router's rows, by bridge and address.
#[derive(Debug, Default)]
pub struct SourceCorrections(BTreeMap<(Arc<str>, IpAddr), Correction>);

impl SourceCorrections {
    /// Returns the replies that correct the source's rows, given frames from the external network in order of arrival.
    /// `bypassed` has the target addresses whose requests do not reach the source.
    pub fn offers(
        &mut self,
        (group, mirror): (&BridgeGroup, &Mirror),
        bypassed: &BTreeSet<IpAddr>,
        announcements: &[Announcement],
        now: Millis,
    ) -> Vec<Offer> {
        if bypassed.is_empty() {
            return Vec::new();
        }
        let gateway = Gateway::of(group);
        let accepted = announcements
            .iter()
            .filter(|frame| frame.is_accepted(group, &gateway));
        let last: BTreeMap<_, _> = accepted.map(|frame| (frame.sender().0, frame)).collect();

        let mut offers = Vec::new();
        for frame in last.into_values() {
            let (ip, mac) = frame.sender();
            let key = (Arc::clone(&group.bridge), ip);
            let former = self.0.get(&key).map(|correction| correction.mac);
            let is_needed = match former {
                Some(former) => former != mac,
                None => {
                    self.0.len() < MAX_CORRECTIONS
                        && frame
                            .target()
                            .is_some_and(|target| bypassed.contains(&target))
                        && is_wrong(mirror, ip, mac)
                }
            };
            if !is_needed {
                continue;
            }
            let is_contested = former.is_some();
            self.0.insert(
                key,
                Correction {
                    mac,
                    at: now,
                    is_contested,
                },
            );
            offers.extend(offer(group, ip, mac));
        }
        offers
    }

    /// Forgets the corrections that are at least `IN_FLIGHT_MS` old. Returns a new reply, with its bridge, for each
    /// contested correction after which the source's row has another MAC than the last frame. Call about once a second.
    pub fn settle<'a>(
        &mut self,
        routers: impl Fn(&str) -> Option<(&'a BridgeGroup, &'a Mirror)>,
        now: Millis,
    ) -> Vec<(Arc<str>, Offer)> {
        let arrived = self
            .0
            .extract_if(.., |_, correction| now.since(correction.at) >= IN_FLIGHT_MS);
        let offers = arrived.filter_map(|((bridge, ip), last)| {
            let (group, mirror) = routers(&bridge)?;
            let is_needed = last.is_contested && is_wrong(mirror, ip, last.mac);
            if !is_needed {
                return None;
            }
            Some((bridge, offer(group, ip, last.mac)?))
        });
        offers.collect()
    }
}

fn is_wrong(mirror: &Mirror, ip: IpAddr, mac: Mac) -> bool {
    mirror.bindings(ip).source.is_some_and(|known| known != mac)
}

fn offer(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Offer> {
    let frame = reply(group, ip, mac)?;
    Some(Offer::Forward(vec![group.source.ofport], frame))
}
