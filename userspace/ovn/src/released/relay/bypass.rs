//! Keeps the source's rows up to date when a request bypasses every router, which happens when it
//! targets a service on the source's own network.
//!
//! Without steering, the followers would have learnt the sender's MAC from such a request. With
//! steering they copy the source's rows, so the agent has to correct the source instead.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers. A row is an OVN `MAC_Binding`.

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

/// How long a correction is considered in flight. A correction is a synthetic reply that the agent
/// sends to the source to update the MAC in its row. Within this window, OVN may apply it after a
/// newer frame from the same address.
const IN_FLIGHT_MS: u64 = 500;
/// The maximum number of in-flight corrections across all bridges.
const MAX_CORRECTIONS: usize = 256;

#[derive(Debug)]
struct Correction {
    /// The sender MAC of the last frame from the address.
    mac: Mac,
    at: Millis,
    /// Whether a frame with a different MAC arrived while the correction was in flight. OVN ignores
    /// a frame whose MAC matches its current flows, even if they are about to be replaced, so the
    /// source's row may end up with the older MAC. [`SourceCorrections::settle`] rechecks the row
    /// in that case.
    is_contested: bool,
}

/// Tracks in-flight corrections to the source's rows, keyed by bridge and address.
#[derive(Debug, Default)]
pub struct SourceCorrections(BTreeMap<(Arc<str>, IpAddr), Correction>);

impl SourceCorrections {
    /// Returns an `Offer::Forward` for each reply that must be sent to the source to correct its
    /// rows. `frames` holds the ARP and NDP frames from other hosts, in arrival order. Requests for
    /// the addresses in `bypassed` never reach the source.
    pub fn offers(
        &mut self,
        (group, mirror): (&BridgeGroup, &Mirror),
        bypassed: &BTreeSet<IpAddr>,
        frames: &[Announcement],
        now: Millis,
    ) -> Vec<Offer> {
        if bypassed.is_empty() {
            return Vec::new();
        }
        let gateway = Gateway::for_group(group);
        let latest_frames: BTreeMap<_, _> = frames
            .iter()
            .filter(|frame| frame.is_accepted(group, &gateway))
            .map(|frame| {
                let (ip, _) = frame.sender();
                (ip, frame)
            })
            .collect();

        let bypasses_source = |frame: &Announcement| {
            frame
                .target()
                .is_some_and(|target| bypassed.contains(&target))
        };

        let Self(in_flight) = self;
        let mut replies = Vec::new();
        for frame in latest_frames.into_values() {
            let (ip, mac) = frame.sender();
            let key = (Arc::clone(&group.bridge), ip);
            let previous_mac = in_flight.get(&key).map(|correction| correction.mac);
            let is_needed = match previous_mac {
                Some(previous_mac) => previous_mac != mac,
                None => {
                    in_flight.len() < MAX_CORRECTIONS
                        && bypasses_source(frame)
                        && source_disagrees(mirror, ip, mac)
                }
            };
            if !is_needed {
                continue;
            }
            let is_contested = previous_mac.is_some();
            in_flight.insert(
                key,
                Correction {
                    mac,
                    at: now,
                    is_contested,
                },
            );
            if let Some(reply) = reply_to_source(group, ip, mac) {
                replies.push(reply);
            }
        }
        replies
    }

    /// Expires corrections that are at least `IN_FLIGHT_MS` old. If a contested correction left the
    /// source's row disagreeing with the latest frame, returns a new reply and the bridge to send
    /// it on. Call this about once a second.
    pub fn settle<'a>(
        &mut self,
        find_bridge: impl Fn(&str) -> Option<(&'a BridgeGroup, &'a Mirror)>,
        now: Millis,
    ) -> Vec<(Arc<str>, Offer)> {
        let Self(in_flight) = self;
        let expired =
            in_flight.extract_if(.., |_, correction| now.since(correction.at) >= IN_FLIGHT_MS);
        expired
            .filter_map(|((bridge, ip), correction)| {
                let (group, mirror) = find_bridge(&bridge)?;
                let is_needed =
                    correction.is_contested && source_disagrees(mirror, ip, correction.mac);
                if !is_needed {
                    return None;
                }
                Some((bridge, reply_to_source(group, ip, correction.mac)?))
            })
            .collect()
    }
}

fn source_disagrees(mirror: &Mirror, ip: IpAddr, mac: Mac) -> bool {
    mirror.bindings(ip).source.is_some_and(|known| known != mac)
}

fn reply_to_source(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Offer> {
    let frame = reply(group, ip, mac)?;
    Some(Offer::Forward(vec![group.source.ofport], frame))
}
