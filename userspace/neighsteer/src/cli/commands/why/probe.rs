//! Probes a neighbour with ARP requests or neighbour solicitations, much like arping and ndisc6.
//!
//! The gateway routers learn from the replies, and keep the MAC that replied last. If two hosts
//! claim the address, a probe could therefore switch the routers to the wrong host. To avoid this,
//! the probe makes sure that the *kept MAC* replies last: the first that healing would ask.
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

use super::host_entry::HostEntry;

/// How long each attempt waits for replies, in ms. We always wait the full time in case a second
/// host replies.
const BROADCAST_TIMEOUTS_MS: [u64; 3] = [500, 1_000, 2_000];
/// Timeout for each unicast attempt, in ms.
const UNICAST_TIMEOUTS_MS: [u64; 2] = [200, 800];
/// The longest expected reply delay. Linux delays proxy replies by up to 0.8 s.
const MAX_REPLY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of extra requests after the first reply. These confirm a duplicate address, or
/// find the routers' MACs among up to eight load-sharing hosts.
const MAX_EXTRA_REQUESTS: usize = 7;
/// If only one MAC has replied after this many extra requests, assume that the neighbour has
/// changed its MAC and stop.
const EXTRA_REQUESTS_IF_ONE_MAC: usize = 3;
/// How long each extra request waits for replies, in ms. This is slow enough to stay under OVN's
/// control-plane rate limit.
const EXTRA_TIMEOUT_MS: u64 = 150;
/// About how long ovn-controller takes to turn a reply into flows on a small node, in ms.
const LEARNING_MS: u64 = 100;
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
    /// The neighbour's entry in the host's kernel, which the replies can also overwrite.
    pub(super) host_entry: HostEntry,
    /// The MACs of the routers and the host. Both should end with the first that replies.
    pub(super) kept: Vec<Mac>,
}

/// The responses to a broadcast probe.
pub(super) struct Replies {
    /// For load-sharing routers (one reply per request), this only keeps the claims from one
    /// router, preferring `bound_mac`.
    pub(super) claims: Vec<Claim>,
    /// All MACs that routers may have learnt.
    pub(super) macs: Vec<Mac>,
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
            host_entry: HostEntry::read(group, neighbour),
            kept: Vec::new(),
        })
    }

    pub(super) fn request(&self) -> io::Result<Vec<u8>> {
        self.message.to_frame().map_err(io::Error::other)
    }

    /// Sends up to two unicast requests to `mac` and returns the reply advertising that MAC, if
    /// any. Blocks for up to a second.
    pub(super) fn unicast(&self, mac: Mac) -> io::Result<Option<Claim>> {
        let mut session = Session::open(self, None)?;
        for (attempt, timeout) in UNICAST_TIMEOUTS_MS.into_iter().enumerate() {
            // The retry is for a host that ignores its solicited-node address.
            if attempt == 0 {
                session.send_correction(mac)?;
            } else {
                session.send_unicast(mac)?;
            }
            session.listen(timeout)?;
            if session.tally.repliers().contains(&mac) {
                break;
            }
        }
        let is_reply = |reply: &ReceivedFrame| {
            reply.mac == mac && reply.form == FrameKind::Reply && self.gateway.is_resolved_by(reply)
        };
        Ok(session
            .claims
            .into_iter()
            .find(|claim| is_reply(&claim.received)))
    }

    /// Broadcasts up to ten requests, blocking for up to 12 s. `bound_mac` is the binding on the
    /// router being checked, and `kept_mac` is the one that routers should end up with.
    pub(super) fn broadcast(
        &self,
        bound_mac: Option<Mac>,
        kept_mac: Option<Mac>,
    ) -> io::Result<Replies> {
        let mut session = Session::open(self, kept_mac)?;
        for timeout in BROADCAST_TIMEOUTS_MS {
            session.broadcast_and_listen(timeout)?;
            if session.tally.is_resolved {
                break;
            }
        }
        session.await_late_replies()?;
        let is_unsolicited = session.test_if_unsolicited()?;

        session.probe_until_conclusive(bound_mac)?;
        session.await_late_replies()?;

        let mut claims = session.claims;
        let tally = session.tally;
        let macs = claims
            .iter()
            .map(|claim| claim.received)
            .filter(|received| self.gateway.learns_from(received).is_ok())
            .map(|received| received.mac)
            .collect();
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
            let repliers = tally.repliers();
            let preferred_mac = bound_mac
                .filter(|mac| repliers.contains(mac))
                .or_else(|| repliers.first().copied());
            let mut other_repliers = repliers;
            other_repliers.retain(|mac| Some(*mac) != preferred_mac);
            claims.retain(|claim| !other_repliers.contains(&claim.received.mac));
        }
        Ok(Replies { claims, macs })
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
    /// The MAC that routers should end up with.
    kept_mac: Option<Mac>,
    /// How many more times `restore_kept_mac` may send requests. Each broadcast adds one.
    corrections_left: usize,
    last_request: Instant,
    /// The MACs that have replied since `last_request`.
    last_repliers: BTreeSet<Mac>,
    claims: Vec<Claim>,
    /// Counts the requests and replies, to detect a duplicate address.
    tally: ProbeReplies,
}

impl<'a> Session<'a> {
    fn open(prober: &'a Prober<'a>, kept_mac: Option<Mac>) -> io::Result<Self> {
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
            uplink,
            kept_mac,
            corrections_left: 0,
            last_request: Instant::now(),
            last_repliers: BTreeSet::new(),
            claims: Vec::new(),
            tally: ProbeReplies::default(),
        })
    }

    fn send_unicast(&self, mac: Mac) -> io::Result<()> {
        let frame = self.prober.message.to_unicast_frame(mac);
        self.sender.send(&frame.map_err(io::Error::other)?)
    }

    /// Sends a request to `mac` whose reply also corrects the host. The reply to a plain unicast NS
    /// names no MAC, so Linux would take it as proof of the MAC that it has.
    fn send_correction(&self, mac: Mac) -> io::Result<()> {
        let mut frame = self.prober.request()?;
        frame.splice(..mac.0.len(), mac.0);
        self.sender.send(&frame)
    }

    fn broadcast_and_listen(&mut self, timeout_ms: u64) -> io::Result<()> {
        self.sender.send(&self.prober.request()?)?;
        self.corrections_left += 1;
        self.last_request = Instant::now();
        self.last_repliers.clear();
        self.listen(timeout_ms)
    }

    /// Sends extra requests until the replies distinguish between a new MAC, load sharing and a
    /// duplicate address, or until `MAX_EXTRA_REQUESTS` have been sent.
    fn probe_until_conclusive(&mut self, bound_mac: Option<Mac>) -> io::Result<()> {
        for sent in 0..MAX_EXTRA_REQUESTS {
            let tally = &self.tally;
            let repliers = self.tally.repliers();
            let has_changed_mac = repliers.len() == 1 && sent >= EXTRA_REQUESTS_IF_ONE_MAC;
            let have_bound_macs_replied = bound_mac
                .iter()
                .chain(&self.kept_mac)
                .all(|mac| repliers.contains(mac));
            // The tally also counts the node's other requests. If one of those is unanswered, it
            // cancels out a surplus reply, so also check who replied to our last request.
            let may_be_duplicate =
                self.last_repliers.len() > 1 || (repliers.len() > 1 && tally.surplus() > 0);
            let is_conclusive = (have_bound_macs_replied || has_changed_mac) && !may_be_duplicate;
            if is_conclusive || tally.is_duplicate() || repliers.is_empty() {
                break;
            }
            self.broadcast_and_listen(EXTRA_TIMEOUT_MS)?;
            // Wait before sending more. A slow second host could otherwise reply after the probe
            // has finished, and leave the routers with its MAC.
            if may_be_duplicate {
                self.await_late_replies()?;
            }
        }
        Ok(())
    }

    /// Waits for late replies, which would otherwise silently change the routers' rows after the
    /// probe finishes.
    fn await_late_replies(&mut self) -> io::Result<()> {
        if self.kept_mac.is_none() {
            return Ok(());
        }
        self.listen_until(self.last_request + MAX_REPLY_DELAY)
    }

    fn listen(&mut self, timeout_ms: u64) -> io::Result<()> {
        self.listen_until(Instant::now() + Duration::from_millis(timeout_ms))
    }

    fn listen_until(&mut self, deadline: Instant) -> io::Result<()> {
        let Prober { group, gateway, .. } = self.prober;
        let neighbour = self.prober.message.to;
        while let Some(CapturedFrame {
            interface_index: port,
            is_outgoing,
            bytes: frame,
        }) = self.listener.next_frame(deadline)?
        {
            let is_uplink = self.uplink.contains(&port);
            let is_local_port = Some(port) == self.local_port;
            if is_outgoing {
                if is_uplink && is_own_request(&frame, group, neighbour) {
                    self.tally.requests += 1;
                }
                continue;
            }
            if !self.ports.contains(&port) {
                continue;
            }
            let Some(mut received) = ReceivedFrame::parse(&frame) else {
                continue;
            };
            if received.address != neighbour {
                continue;
            }

            // Translate the VLAN to the one that the routers see.
            if is_local_port && let Some(vlan) = self.prober.access_vlan {
                received.vlan = vlan;
            }
            let wire_vlan = received.vlan;
            if is_uplink {
                let Some(vlan) = group.vlan_from_wire(wire_vlan) else {
                    continue;
                };
                received.vlan = vlan;
            }

            if gateway.is_resolved_by(&received) {
                self.tally.note(&received, port);
                if received.form == FrameKind::Reply
                    && self.tally.repliers().contains(&received.mac)
                {
                    self.last_repliers.insert(received.mac);
                }
                // Frames on the local port merely duplicate the ones seen on the uplink.
                if !is_local_port || self.uplink.is_empty() {
                    self.restore_kept_mac(received.mac)?;
                }
                let repliers: Vec<_> = self.tally.repliers().into_iter().collect();
                if repliers.len() > 1 {
                    self.prober.host_entry.restore(&self.prober.kept, &repliers);
                }
            }

            let is_new = self.claims.iter().all(|claim| claim.received != received);
            if is_new && self.claims.len() < MAX_FRAMES {
                let frame = if is_uplink && received.vlan == wire_vlan {
                    Some(frame)
                } else {
                    None
                };
                self.claims.push(Claim { received, frame });
            }
        }
        Ok(())
    }

    /// Routers keep whichever MAC replied last. If a second host replies too,
    /// this immediately sends the kept MAC another request so that it wins.
    fn restore_kept_mac(&mut self, replier: Mac) -> io::Result<()> {
        let displaced = self.kept_mac.filter(|kept_mac| {
            (*kept_mac != replier || self.last_repliers.len() > 1)
                && self.tally.repliers().contains(kept_mac)
        });
        if let Some(kept_mac) = displaced
            && self.corrections_left > 0
            && self.tally.surplus() > 0
        {
            self.corrections_left -= 1;
            self.send_correction(kept_mac)?;
            // OVN may not have installed the second host's MAC yet. It then ignores the reply, which
            // seems to change nothing. Wait for it to catch up, and repeat the request.
            self.listen(LEARNING_MS)?;
            self.send_correction(kept_mac)?;
        }
        Ok(())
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
            self.broadcast_and_listen(CONFIRMATION_MS)?;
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

/// Whether `frame` is an ARP request or NS for `neighbour` sent by this node.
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
