//! Classifies ARP and NDP frames and predicts how the flow table will handle them. Shared by the
//! eBPF programs, the CLI and the tests.
//!
//! The flows come from OKEP-6691, an OVN-Kubernetes enhancement proposal. Its priority-52 flows
//! "steer" unicast ARP and NDP for the bridge MAC, so that the frame is not copied to every gateway
//! router.

use crate::{
    announcement, arp, ethernet,
    frame::Frame,
    ipv6,
    policy::Policy,
    verdict::{Decision, Kind, Notes, Verdict},
    wire,
};

/// Classifies one frame. Without a policy every decision is [`Decision::Undecided`].
///
/// The kind and decision match how the OKEP-6691 flows behave on the Open vSwitch kernel datapath:
///
/// * Two VLAN tags are read (TPID 0x8100 or 0x88a8), including a stripped tag. A frame with a
///   third tag is neither ARP nor NDP.
/// * LLC/SNAP with OUI 0 counts as the Ethernet type that it carries.
/// * A truncated or malformed ARP body is still ARP ([`Kind::ArpOther`]); RARP is not.
/// * ICMPv6 of fewer than 8 bytes, any fragment, and a packet of more than
///   [`wire::MAX_EXTENSION_HEADERS`] extension headers do not match the NDP flows.
/// * IPv6 version, hop limit, ICMPv6 code and checksum are not matched by any flow, so they can
///   only affect the [`Notes`].
///
/// The userspace datapath (and therefore `ofproto/trace`) differs in these cases:
///
/// | frame | kernel and this function | userspace |
/// | --- | --- | --- |
/// | atomic fragment (offset 0, none follow) | not NDP | NDP |
/// | IPv6 payload length 0 or beyond the frame | ignored | not NDP |
/// | IPv6 payload length ends inside the ICMPv6 header | ignored | not NDP |
/// | LLC control byte other than 3 | SNAP | not SNAP |
/// | more extension headers than the bound | not NDP | NDP |
#[inline(always)]
pub fn classify<F: Frame>(frame: &F, policy: Option<&Policy>) -> Verdict {
    ParsedHeaders::parse(frame).verdict(frame, policy)
}

/// A frame with parsed headers, produced by the first of the two stages in [`classify`].
///
/// Callers can stop here for traffic that is neither ARP nor NDP. That is the common case, and
/// detecting it does not require addresses or a policy.
#[derive(Clone, Copy, Debug)]
pub struct ParsedHeaders {
    pub(crate) kind: Kind,
    notes: Notes,
    /// The outermost VLAN ID that is still in the frame, or [`ethernet::NO_VLAN`].
    pub(crate) vlan_in_frame: u16,
    /// The offset in the frame of the ARP body or the NDP message.
    pub(crate) message_offset: usize,
}

impl ParsedHeaders {
    /// Parses a frame's headers.
    #[inline(always)]
    pub fn parse<F: Frame>(frame: &F) -> Self {
        let mut notes = Notes::default();
        match ethernet::parse(frame) {
            Ok(ethernet) => {
                let mut message_offset = ethernet.body;
                Self {
                    kind: match ethernet.ethertype {
                        wire::ETHERTYPE_ARP => arp::classify(frame, message_offset, &mut notes),
                        wire::ETHERTYPE_IPV6 => {
                            ipv6::classify(frame, &mut message_offset, &mut notes)
                        }
                        _ => Kind::NotNeighbour,
                    },
                    notes,
                    vlan_in_frame: ethernet.vlan_in_frame,
                    message_offset,
                }
            }
            Err(notes) => Self {
                kind: Kind::NotNeighbour,
                notes,
                vlan_in_frame: ethernet::NO_VLAN,
                message_offset: 0,
            },
        }
    }

    /// Packs the fields into one number: kind in bits 0..8, VLAN ID in 16..32, notes in 32..48, the
    /// message's offset in 48..64.
    ///
    /// An eBPF program passes the number through a map. The verifier then loses track of the path
    /// that led here, and checks the rest of the program once, not once for each path.
    #[inline(always)]
    #[must_use]
    pub const fn pack(self) -> u64 {
        self.kind as u64
            | (self.vlan_in_frame as u64) << 16
            | (self.notes.0 as u64) << 32
            // Frames are shorter than 64 KiB.
            | (self.message_offset as u64) << 48
    }

    /// The inverse of [`Self::pack`]; `None` for an unknown kind.
    #[inline(always)]
    #[must_use]
    pub const fn unpack(packed: u64) -> Option<Self> {
        let Some(kind) = Kind::from_number(packed as u8) else {
            return None;
        };
        Some(Self {
            kind,
            notes: Notes((packed >> 32) as u16),
            vlan_in_frame: (packed >> 16) as u16,
            message_offset: (packed >> 48) as usize,
        })
    }

    /// Returns `true` for ARP and unfragmented NDP.
    #[inline(always)]
    #[must_use]
    pub const fn is_neighbour(&self) -> bool {
        !matches!(self.kind, Kind::NotNeighbour)
    }

    /// Whether the frame is fragmented NDP, which no flow matches as NDP.
    #[inline(always)]
    #[must_use]
    pub const fn is_fragmented_ndp(&self) -> bool {
        self.notes.contains(Notes::FRAGMENTED_NDP)
    }

    /// Predicts how the flows will handle the frame and checks its sender. `frame` must be the one
    /// passed to [`Self::parse`].
    #[inline(always)]
    pub fn verdict<F: Frame>(self, frame: &F, policy: Option<&Policy>) -> Verdict {
        let mut notes = self.notes;
        if self.is_neighbour() && ethernet::source(frame).is_some_and(ethernet::is_invalid_source) {
            notes |= Notes::ODD_SENDER;
        }
        if let Some(policy) = policy
            && !policy.node_addresses.is_empty()
            && self.is_in_own_vlan(frame, policy)
            && announcement::claims_node_address(frame, self.kind, self.message_offset, policy)
        {
            notes |= Notes::NODE_ADDRESS_ANNOUNCED;
        }
        Verdict {
            kind: self.kind,
            decision: match policy {
                Some(policy) => self.decide(frame, policy),
                None => Decision::Undecided,
            },
            notes,
        }
    }

    /// Returns `true` if the frame is on the node's own network: the gateway VLAN if one is
    /// configured, otherwise no VLAN.
    #[inline(always)]
    fn is_in_own_vlan<F: Frame>(&self, frame: &F, policy: &Policy) -> bool {
        match (
            ethernet::outer_vlan(frame, self.vlan_in_frame),
            policy.gateway_vlan,
        ) {
            (vlan, Some(gateway_vlan)) => vlan == gateway_vlan,
            (vlan, None) => vlan == 0 || vlan == ethernet::NO_VLAN,
        }
    }

    /// Predicts how the flow table will handle the frame.
    ///
    /// If a gateway VLAN is configured, the outermost VLAN ID must match it (`dl_vlan`), which
    /// excludes untagged and priority-tagged frames. Otherwise the flows match any VLAN.
    #[inline(always)]
    fn decide<F: Frame>(&self, frame: &F, policy: &Policy) -> Decision {
        if !self.is_neighbour() {
            return Decision::Normal;
        }
        let Some(destination) = ethernet::destination(frame) else {
            return Decision::Normal;
        };
        if ethernet::is_group(destination) {
            return Decision::Flood;
        }
        if destination != policy.bridge_mac {
            return Decision::Normal;
        }
        if let Some(gateway_vlan) = policy.gateway_vlan
            && ethernet::outer_vlan(frame, self.vlan_in_frame) != gateway_vlan
        {
            return Decision::Normal;
        }
        steering_decision(self.kind)
    }
}

/// Selects the priority-52 flow that matches a unicast frame addressed to the bridge MAC.
///
/// Router Solicitations and Redirects are not steered.
#[inline(always)]
const fn steering_decision(kind: Kind) -> Decision {
    match kind {
        Kind::ArpRequest
        | Kind::ArpReply
        | Kind::ArpProbe
        | Kind::ArpAnnouncement
        | Kind::ArpOther => Decision::SteerArp,
        Kind::NeighborSolicitation => Decision::SteerNs,
        Kind::NeighborAdvertisement => Decision::SteerNa,
        Kind::RouterAdvertisement => Decision::SteerRa,
        Kind::NotNeighbour | Kind::RouterSolicitation | Kind::Redirect => Decision::Normal,
    }
}
