//! Asks the wire for a neighbour, as arping and ndisc6 do.

use std::{
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer_common::{Act, Bytes, Recognised};

use crate::{
    audit::{Message, Neighbour},
    datapath::packet::PacketSocket,
    ids::Mac,
    topology::BridgeGroup,
};

/// How often it is asked.
const TIMES: u32 = 3;
/// How long each question waits for answers.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The MAC addresses that answer for a neighbour, asked from the node's address by the bridge's own port.
///
/// # Errors
/// If the node has no address of the neighbour's family, or the frame cannot be sent.
pub(super) fn ask(group: &BridgeGroup, neighbour: IpAddr) -> anyhow::Result<Vec<Mac>> {
    let own = group.own_address(neighbour);
    let question = Neighbour {
        message: match neighbour {
            IpAddr::V4(_) => Message::ArpRequest,
            IpAddr::V6(_) => Message::NeighborSolicitation,
        },
        mac: group.bridge_mac,
        ip: own.context("the node has no address of this family")?,
        node_mac: group.bridge_mac,
        to: neighbour,
        vlan: group.gateway_vlan,
    };
    let question = question.to_frame()?;
    let heard = || -> io::Result<Vec<Mac>> {
        let socket = PacketSocket::open(&group.bridge)?;
        let mut macs = Vec::new();
        for _ in 0..TIMES {
            socket.send(&question)?;
            let deadline = Instant::now() + TIMEOUT;
            while let Some(frame) = socket.next_until(deadline)? {
                let mac = answers(&frame, neighbour);
                macs.extend(mac.filter(|mac| !macs.contains(mac)));
            }
            if !macs.is_empty() {
                break;
            }
        }
        Ok(macs)
    };
    heard().with_context(|| format!("cannot send by {}", group.bridge))
}

/// The sender of an answer for a neighbour.
fn answers(frame: &[u8], neighbour: IpAddr) -> Option<Mac> {
    let frame = Bytes::from(frame);
    let sender = Recognised::in_frame(&frame).sender(&frame)?;
    let address = std::net::Ipv6Addr::from(sender.address).to_canonical();
    (address == neighbour && sender.act == Act::Answers).then_some(Mac(sender.mac))
}
