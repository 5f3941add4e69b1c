//! Probes a neighbour with ARP requests or neighbour solicitations, much like arping and ndisc6.
//!
//! Hosts with a duplicate address all reply to each request, which gives *surplus* replies: more
//! replies than requests. Load-sharing routers take turns, so each request gets only one reply.

use std::{
    collections::BTreeSet,
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, ids::Mac};
use neighsteer_datapath::{
    neighbor_socket::{CapturedFrame, NeighborSocket},
    packet::PacketSocket,
};
use neighsteer_diagnosis::evidence::ProbeReplies;
use neighsteer_ovn::model::{
    frames::{Message, NeighbourMessage},
    gateway::{FrameKind, Gateway, ReceivedFrame},
    topology::BridgeGroup,
};
use nix::net::if_::if_nametoindex;

/// How long each attempt waits for a reply, in ms.
const TIMEOUTS_MS: [u64; 3] = [500, 1_000, 2_000];
/// How long a broadcast waits for a second host. Linux delays proxy replies by up to 0.8 s.
const MAX_REPLY_DELAY: Duration = Duration::from_secs(1);
/// How many requests to send when testing whether multicast frames are really replies.
const CONFIRMATIONS: u64 = 3;
/// How long to wait after each of those requests, in ms.
const CONFIRMATION_MS: u64 = 250;
/// Maximum number of distinct ARP or NDP frames to keep per probe. The rest are discarded.
const MAX_FRAMES: usize = 16;

/// A frame that claims the neighbour's address.
pub(super) struct Claim {
    pub(super) received: ReceivedFrame,
    /// The raw frame, if it arrived on the uplink and its VLAN tag needs no translation.
    pub(super) frame: Option<Vec<u8>>,
}

/// Creates the node's ARP request or NS, tagged with `vlan`. Returns `None` if the node has no
/// address in the neighbour's IP family.
fn request_message(
    group: &BridgeGroup,
    neighbour: IpAddr,
    vlan: Option<u16>,
) -> Option<NeighbourMessage> {
    Some(NeighbourMessage {
        message: match neighbour {
            IpAddr::V4(_) => Message::ArpRequest,
            IpAddr::V6(_) => Message::NeighborSolicitation,
        },
        mac: group.bridge_mac,
        ip: group.own_address(neighbour)?,
        node_mac: group.bridge_mac,
        to: neighbour,
        vlan,
    })
}

/// Builds the node's broadcast ARP request or multicast NS for the neighbour.
pub(super) fn request(
    group: &BridgeGroup,
    neighbour: IpAddr,
    vlan: Option<u16>,
) -> Option<Vec<u8>> {
    request_message(group, neighbour, vlan)?.to_frame().ok()
}

/// Sends requests for one neighbour through the bridge's local port.
///
/// Replies are captured on the external ports, before any flow can drop them. We also listen on the
/// local port to catch replies from localnet pods and from uplinks that are invisible to the
/// kernel.
pub(super) struct Prober<'a> {
    group: &'a BridgeGroup,
    gateway: &'a Gateway,
    message: NeighbourMessage,
    /// The VLAN of the bridge's local port, if it is an access port.
    access_vlan: Option<u16>,
}

/// The responses to a probe.
pub(super) struct Replies {
    /// The frames of the hosts that were asked. Of load-sharing routers (one reply per request),
    /// only one is kept.
    pub(super) claims: Vec<Claim>,
    /// The MACs of other hosts that have claimed the address meanwhile.
    pub(super) other_macs: BTreeSet<Mac>,
    /// Whether the uplink's interfaces were watched, and have sent none of the requests.
    pub(super) is_unsent: bool,
}

impl<'a> Prober<'a> {
    /// Creates a prober, or returns `None` if the node has no address in the neighbour's IP family.
    pub(super) fn new(
        group: &'a BridgeGroup,
        gateway: &'a Gateway,
        neighbour: IpAddr,
        access_vlan: Option<u16>,
    ) -> Option<Self> {
        // An access port drops tagged frames, and adds the tag itself.
        let tag = if access_vlan.is_some() {
            None
        } else {
            group.gateway_vlan
        };
        Some(Self {
            group,
            gateway,
            message: request_message(group, neighbour, tag)?,
            access_vlan,
        })
    }

    /// Builds a request for `recipient`, or for all hosts.
    ///
    /// An NS keeps its solicited-node address, because the reply to a plain unicast NS names no MAC.
    pub(super) fn request(&self, recipient: Option<Mac>) -> io::Result<Vec<u8>> {
        let mut frame = self.message.to_frame().map_err(io::Error::other)?;
        if let Some(mac) = recipient {
            frame.splice(..mac.0.len(), mac.0);
        }
        Ok(frame)
    }

    /// Sends up to three requests to `recipient`, or to all hosts, until one is answered. Blocks for
    /// up to 5 s.
    pub(super) fn ask(&self, recipient: Option<Mac>) -> io::Result<Replies> {
        let mut session = Session::open(self, recipient)?;
        for (attempt, timeout_ms) in TIMEOUTS_MS.into_iter().enumerate() {
            let request = match recipient {
                // The host may ignore its solicited-node address.
                Some(mac) if attempt == TIMEOUTS_MS.len() - 1 => {
                    let frame = self.message.to_unicast_frame(mac);
                    frame.map_err(io::Error::other)?
                }
                _ => self.request(recipient)?,
            };
            session.tally.requests = 0;
            let sent_at = Instant::now();
            session.sender.send(&request)?;
            let deadline = sent_at + Duration::from_millis(timeout_ms);
            while session.tally.repliers().is_empty() && session.receive(deadline)? {}
            if session.tally.is_resolved && recipient.is_none() {
                while session.receive(sent_at + MAX_REPLY_DELAY)? {}
            }
            // If the address has just moved, a reply of the former holder would undo that.
            if session.tally.is_resolved || !session.other_macs.is_empty() {
                break;
            }
        }
        let is_unsolicited = session.test_if_unsolicited()?;

        let Session {
            mut claims,
            other_macs,
            tally,
            is_unsent,
            ..
        } = session;
        // Frames that we did not prompt are announcements rather than replies.
        if is_unsolicited {
            claims.retain(|claim| !matches!(claim.received.form, FrameKind::Request(_)));
            for claim in claims
                .iter_mut()
                .filter(|claim| self.gateway.is_resolved_by(&claim.received))
            {
                claim.received.form = if self.message.to.is_ipv4() {
                    FrameKind::GratuitousRequest
                } else {
                    FrameKind::UnsolicitedAdvertisement
                };
            }
        }
        // Report only one of several load-sharing routers.
        if !tally.is_duplicate() {
            let mut other_repliers = tally.repliers();
            other_repliers.pop_first();
            claims.retain(|claim| !other_repliers.contains(&claim.received.mac));
        }
        Ok(Replies {
            claims,
            other_macs,
            is_unsent,
        })
    }
}

/// A probe's sockets and the replies received so far.
struct Session<'a> {
    prober: &'a Prober<'a>,
    listener: NeighborSocket,
    sender: PacketSocket,
    /// The interface index of the bridge's local port.
    local_port: Option<usize>,
    /// The indices of the uplink's interfaces.
    uplink: Vec<usize>,
    /// The indices of all interfaces that we accept replies on.
    ports: Vec<usize>,
    /// The only MAC that is asked, or `None` for all hosts.
    recipient: Option<Mac>,
    other_macs: BTreeSet<Mac>,
    is_unsent: bool,
    claims: Vec<Claim>,
    /// Counts the requests and replies, to detect a duplicate address.
    tally: ProbeReplies,
}

impl<'a> Session<'a> {
    fn open(prober: &'a Prober<'a>, recipient: Option<Mac>) -> io::Result<Self> {
        let group = prober.group;
        let ifindex = |name: &str| usize::try_from(if_nametoindex(name).ok()?).ok();
        let local_port = ifindex(&group.bridge);
        let uplink: Vec<_> = group
            .uplink_interfaces()
            .filter_map(|name| ifindex(name))
            .collect();
        let others = group.other_ports.iter().filter_map(|name| ifindex(name));
        Ok(Self {
            prober,
            listener: NeighborSocket::open()?,
            sender: PacketSocket::open(&group.bridge)?,
            ports: others
                .chain(local_port)
                .chain(uplink.iter().copied())
                .collect(),
            local_port,
            is_unsent: !uplink.is_empty(),
            uplink,
            recipient,
            other_macs: BTreeSet::new(),
            claims: Vec::new(),
            tally: ProbeReplies::default(),
        })
    }

    fn listen(&mut self, timeout_ms: u64) -> io::Result<()> {
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        while self.receive(deadline)? {}
        Ok(())
    }

    /// Waits for one ARP or NDP frame and records it. Returns `false` at the deadline.
    fn receive(&mut self, deadline: Instant) -> io::Result<bool> {
        let frame = self.listener.next_frame(deadline)?;
        Ok(frame.map(|frame| self.record(frame)).is_some())
    }

    fn record(&mut self, captured: CapturedFrame) {
        let CapturedFrame {
            interface_index: port,
            is_outgoing,
            bytes: frame,
        } = captured;
        let Prober { group, gateway, .. } = self.prober;
        let neighbour = self.prober.message.to;
        let is_uplink = self.uplink.contains(&port);
        if is_outgoing {
            if is_uplink && is_own_request(&frame, group, neighbour) {
                self.is_unsent = false;
                if frame
                    .first_chunk()
                    .is_some_and(|mac| Mac(*mac).is_multicast())
                {
                    self.tally.requests += 1;
                }
            }
            return;
        }
        let received = ReceivedFrame::parse(&frame)
            .filter(|received| received.address == neighbour && self.ports.contains(&port));
        let Some(mut received) = received else {
            return;
        };

        // Translate the VLAN to the one that the routers see.
        if Some(port) == self.local_port
            && let Some(vlan) = self.prober.access_vlan
        {
            received.vlan = vlan;
        }
        let wire_vlan = received.vlan;
        if is_uplink {
            let Some(vlan) = group.vlan_from_wire(wire_vlan) else {
                return;
            };
            received.vlan = vlan;
        }

        // A router with a virtual MAC may reply from its own.
        let senders = [received.mac, received.source];
        if self.recipient.is_some_and(|mac| !senders.contains(&mac)) {
            if gateway.learns_from(&received).is_ok() && self.other_macs.len() < MAX_FRAMES {
                self.other_macs.insert(received.mac);
            }
            return;
        }
        if gateway.is_resolved_by(&received) {
            self.tally.note(&received, port);
        }

        let is_new = self.claims.iter().all(|claim| claim.received != received);
        if is_new && self.claims.len() < MAX_FRAMES {
            let frame = (is_uplink && received.vlan == wire_vlan).then_some(frame);
            self.claims.push(Claim { received, frame });
        }
    }

    /// Whether the frames seen so far are unrelated to our requests. A multicast frame or a request
    /// from the neighbour is only treated as a reply if it follows our requests and stops when they
    /// do.
    fn test_if_unsolicited(&mut self) -> io::Result<bool> {
        if !self.tally.is_resolved || !self.tally.repliers().is_empty() {
            return Ok(false);
        }
        let mut responses = 0;
        for _ in 0..CONFIRMATIONS {
            let frames_before = self.tally.frames;
            self.sender.send(&self.prober.request(self.recipient)?)?;
            self.listen(CONFIRMATION_MS)?;
            if self.tally.frames > frames_before {
                responses += 1;
            }
        }
        let frames_before = self.tally.frames;
        let requests_before = self.tally.requests;
        self.listen(CONFIRMATIONS * CONFIRMATION_MS)?;
        let continues_unprompted =
            self.tally.frames > frames_before && self.tally.requests == requests_before;
        let is_mostly_unanswered = responses * 2 < CONFIRMATIONS;
        Ok(self.tally.repliers().is_empty() && (continues_unprompted || is_mostly_unanswered))
    }
}

/// Whether `frame` is an ARP request or NS for `neighbour` that this node sends.
fn is_own_request(frame: &[u8], group: &BridgeGroup, neighbour: IpAddr) -> bool {
    let bytes = Bytes::from(frame);
    let source_mac = frame.get(6..12);
    source_mac == Some(&group.bridge_mac.0)
        && ParsedHeaders::parse(&bytes).target(&bytes) == Some(neighbour)
}

/// Whether all uplink interfaces have lost carrier. Returns `false` if the interfaces are unknown.
pub(super) fn is_uplink_down(group: &BridgeGroup, without_carrier: &BTreeSet<String>) -> bool {
    let is_known = group
        .uplink_path
        .as_ref()
        .is_none_or(|path| !path.interfaces.is_empty());
    is_known
        && group
            .uplink_interfaces()
            .all(|name| without_carrier.contains(&**name))
}
