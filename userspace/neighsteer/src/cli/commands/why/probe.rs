//! Sends ARP requests or neighbour solicitations for a neighbour, as arping and ndisc6 do.

use std::{
    collections::BTreeSet,
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::{Bytes, Recognised};
use nix::net::if_::if_nametoindex;

use crate::{
    datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket},
    diagnosis::incidents::ProbeReplies,
    frames::{Message, Neighbour},
    gateway::{Form, Gateway, Received},
    ids::Mac,
    topology::BridgeGroup,
};

/// How long each attempt waits for replies, in ms. A reply never cuts the wait short: a second host may reply.
const TIMEOUTS_MS: [u64; 3] = [500, 1_000, 2_000];
/// Maximum number of requests after the first reply, to confirm a duplicate address, or to find the MAC of the router's
/// binding among up to eight hosts that share load.
const MORE_REQUESTS: usize = 7;
/// If only one MAC has replied after this many extra requests, probing stops: the neighbour has a new MAC.
const MORE_IF_SAME: usize = 3;
/// How long each extra request waits for replies, in ms. At this pace OVN's control-plane rate limit drops no reply.
const MORE_TIMEOUT_MS: u64 = 150;
/// The number of requests that show whether multicast frames are replies, and the wait for each in ms.
const CONFIRMATIONS: u64 = 3;
const CONFIRMATION_MS: u64 = 250;
/// Maximum number of distinct ARP or NDP frames that a probe returns. Later ones are left out.
const MAX_FRAMES: usize = 16;

/// A frame that claims the neighbour's address.
pub(super) struct Claim {
    pub(super) received: Received,
    /// The frame's bytes, if it came in by the uplink and its VLAN tag needs no translation.
    pub(super) frame: Option<Vec<u8>>,
}

/// Builds an ARP request or NS from the node's address, tagged with `vlan`. `None` if the node has no address of the
/// neighbour's family.
pub(super) fn request(group: &BridgeGroup, neighbor: IpAddr, vlan: Option<u16>) -> Option<Vec<u8>> {
    let request = Neighbour {
        message: match neighbor {
            IpAddr::V4(_) => Message::ArpRequest,
            IpAddr::V6(_) => Message::NeighborSolicitation,
        },
        mac: group.bridge_mac,
        ip: group.own_address(neighbor)?,
        node_mac: group.bridge_mac,
        to: neighbor,
        vlan,
    };
    request.to_frame().ok()
}

/// Sends `request` up to ten times by the bridge's own port, and returns the frames that claim `neighbor`. Blocks for
/// up to 5 s. `access_vlan` is that port's VLAN if it is an access port.
///
/// Replies are read on the external ports, before any flow can drop them. The bridge's own port adds those of localnet
/// pods, and of an uplink that the kernel does not see.
///
/// Of routers that share load, with one reply for each request, only one is returned: that with the `bound` MAC if it
/// replies.
pub(super) fn send(
    (group, gateway): (&BridgeGroup, &Gateway),
    (neighbor, bound): (IpAddr, Option<Mac>),
    request: &[u8],
    access_vlan: Option<u16>,
) -> io::Result<Vec<Claim>> {
    let (listener, sender) = (NeighborSocket::open()?, PacketSocket::open(&group.bridge)?);
    let index = |name: &str| usize::try_from(if_nametoindex(name).ok()?).ok();
    let own = index(&group.bridge);
    let uplink: Vec<_> = (group.uplink_interfaces().filter_map(|name| index(name))).collect();
    let others = group.other_ports.iter().filter_map(|name| index(name));
    let ports: Vec<_> = others.chain(own).chain(uplink.iter().copied()).collect();
    let mut claims: Vec<Claim> = Vec::new();
    let mut listen = |timeout: u64, tally: &mut ProbeReplies| {
        let deadline = Instant::now() + Duration::from_millis(timeout);
        while let Some((port, is_leaving, frame)) = listener.next_either_way(deadline)? {
            if is_leaving {
                let is_own = uplink.contains(&port) && is_request(&frame, group, neighbor);
                tally.requests += usize::from(is_own);
                continue;
            }
            let received = Received::parse(&frame).filter(|_| ports.contains(&port));
            let Some(mut received) = received.filter(|received| received.address == neighbor)
            else {
                continue;
            };
            if let Some(vlan) = access_vlan.filter(|_| Some(port) == own) {
                received.vlan = vlan;
            }
            let (wire_vlan, is_uplink) = (received.vlan, uplink.contains(&port));
            if is_uplink {
                let Some(vlan) = group.vlan_from_wire(wire_vlan) else {
                    continue;
                };
                received.vlan = vlan;
            }
            if gateway.is_resolved_by(&received) {
                tally.note(&received, port);
            }
            if claims.len() < MAX_FRAMES && claims.iter().all(|claim| claim.received != received) {
                let frame = (is_uplink && received.vlan == wire_vlan).then_some(frame);
                claims.push(Claim { received, frame });
            }
        }
        io::Result::Ok(())
    };
    let (mut tally, mut surplus_before) = (ProbeReplies::default(), 0);
    for timeout in TIMEOUTS_MS {
        surplus_before = tally.surplus();
        sender.send(request)?;
        listen(timeout, &mut tally)?;
        if tally.is_resolved {
            break;
        }
    }
    // A multicast frame or a request of the host counts as a reply only if it follows requests, and stops with them.
    let mut is_unsolicited = false;
    if tally.is_resolved && tally.repliers().is_empty() {
        let mut followed = 0;
        for _ in 0..CONFIRMATIONS {
            let frames = tally.frames;
            sender.send(request)?;
            listen(CONFIRMATION_MS, &mut tally)?;
            followed += u64::from(tally.frames > frames);
        }
        let (frames, requests) = (tally.frames, tally.requests);
        listen(CONFIRMATIONS * CONFIRMATION_MS, &mut tally)?;
        let goes_on = tally.frames > frames && tally.requests == requests;
        is_unsolicited = tally.repliers().is_empty() && (goes_on || followed * 2 < CONFIRMATIONS);
    }
    for sent in 0..MORE_REQUESTS {
        let repliers = tally.repliers();
        let is_moved = repliers.len() == 1 && sent >= MORE_IF_SAME;
        let is_known = bound.is_none_or(|mac| repliers.contains(&mac));
        let is_suspect = repliers.len() > 1 && tally.surplus() > surplus_before.min(0);
        if (is_known || is_moved) && !is_suspect || tally.is_duplicate() || repliers.is_empty() {
            break;
        }
        surplus_before = tally.surplus();
        sender.send(request)?;
        listen(MORE_TIMEOUT_MS, &mut tally)?;
    }
    if is_unsolicited {
        claims.retain(|claim| !matches!(claim.received.form, Form::Request(_)));
        for claim in claims
            .iter_mut()
            .filter(|claim| gateway.is_resolved_by(&claim.received))
        {
            claim.received.form = if neighbor.is_ipv4() {
                Form::GratuitousRequest
            } else {
                Form::UnsolicitedAdvertisement
            };
        }
    }
    if !tally.is_duplicate() {
        let mut repliers = tally.repliers();
        let kept = bound.filter(|mac| repliers.contains(mac));
        let kept = kept.or_else(|| repliers.first().copied());
        repliers.retain(|mac| Some(*mac) != kept);
        claims.retain(|claim| !repliers.contains(&claim.received.mac));
    }
    Ok(claims)
}

/// Whether a frame is an ARP request or NS of the node for this address.
fn is_request(frame: &[u8], group: &BridgeGroup, neighbor: IpAddr) -> bool {
    let bytes = Bytes::from(frame);
    frame.get(6..12) == Some(&group.bridge_mac.0)
        && Recognised::in_frame(&bytes).target(&bytes) == Some(neighbor)
}

/// Whether none of the uplink's interfaces has a carrier; false if its interfaces are unknown.
pub(super) fn is_uplink_down(group: &BridgeGroup, without_carrier: &BTreeSet<String>) -> bool {
    let is_known = (group.uplink_path.as_ref()).is_none_or(|path| !path.interfaces.is_empty());
    is_known && (group.uplink_interfaces()).all(|name| without_carrier.contains(&**name))
}
