//! Sends ARP requests or neighbor solicitations for a neighbor, as arping and ndisc6 do.

use std::{
    collections::BTreeSet,
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use nix::net::if_::if_nametoindex;

use crate::{
    datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket},
    frames::{Message, Neighbour},
    gateway::{Gateway, Received},
    topology::BridgeGroup,
};

/// How long each request waits for replies. The first wait is never cut short: a second host may reply.
const TIMEOUTS_MS: [u64; 3] = [500, 1_000, 2_000];
/// How many different frames are kept.
const MAX_FRAMES: usize = 16;

/// A frame that claims the neighbor's address.
pub(super) struct Claim {
    pub(super) received: Received,
    /// The frame, if it is as it came in by the uplink.
    pub(super) frame: Option<Vec<u8>>,
}

/// A request from the node's address, with a tag of this VLAN. `None` if the node has no address of that family.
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

/// Sends a request by the bridge's own port, which is an access port of `access_vlan` if that is given.
///
/// Replies are read on the external ports, before any flow can drop them. The bridge's own port adds those of localnet
/// pods, and of an uplink that the kernel does not see.
pub(super) fn send(
    (group, gateway): (&BridgeGroup, &Gateway),
    neighbor: IpAddr,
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
    for timeout in TIMEOUTS_MS {
        sender.send(request)?;
        let deadline = Instant::now() + Duration::from_millis(timeout);
        while let Some((port, frame)) = listener.next_until(deadline)? {
            let received = Received::parse(&frame).filter(|_| ports.contains(&port));
            let Some(mut received) = received.filter(|it| it.address == neighbor) else {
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
            if claims.len() < MAX_FRAMES && claims.iter().all(|it| it.received != received) {
                let frame = (is_uplink && received.vlan == wire_vlan).then_some(frame);
                claims.push(Claim { received, frame });
            }
        }
        if claims.iter().any(|it| gateway.is_resolved_by(&it.received)) {
            break;
        }
    }
    Ok(claims)
}

/// Whether none of the uplink's interfaces has a carrier.
pub(super) fn is_uplink_down(group: &BridgeGroup, without_carrier: &BTreeSet<String>) -> bool {
    let is_known = (group.uplink_path.as_ref()).is_none_or(|it| !it.interfaces.is_empty());
    is_known && (group.uplink_interfaces()).all(|it| without_carrier.contains(&**it))
}
