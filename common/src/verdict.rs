//! The classifier's output. A [`Verdict`] combines the message kind, the predicted forwarding
//! decision and any anomalies found in the frame.
//!
//! See [`classify`](mod@crate::classify) for the OKEP-6691 flows that a [`Decision`] refers to.

use core::fmt;

/// The type of an ARP or NDP frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// Neither ARP nor NDP.
    NotNeighbour = 0,
    /// An ARP request (opcode 1) other than a probe or announcement (RFC 826).
    ArpRequest = 1,
    /// An ARP reply (opcode 2) other than an announcement.
    ArpReply = 2,
    /// ARP request with a sender protocol address of 0.0.0.0 (RFC 5227, 1.1).
    ArpProbe = 3,
    /// ARP request or reply whose sender and target protocol address are the same (RFC 5227, 3),
    /// other than 0.0.0.0.
    ArpAnnouncement = 4,
    /// ARP with an unknown opcode, or with a truncated or non-Ethernet/IPv4 body. Open vSwitch does
    /// not extract an opcode from such bodies.
    ArpOther = 5,
    /// Neighbor Solicitation, ICMPv6 type 135 (RFC 4861, 4.3).
    NeighborSolicitation = 6,
    /// Neighbor Advertisement, ICMPv6 type 136 (RFC 4861, 4.4).
    NeighborAdvertisement = 7,
    /// Router Solicitation, ICMPv6 type 133 (RFC 4861, 4.1).
    RouterSolicitation = 8,
    /// Router Advertisement, ICMPv6 type 134 (RFC 4861, 4.2).
    RouterAdvertisement = 9,
    /// Redirect, ICMPv6 type 137 (RFC 4861, 4.5).
    Redirect = 10,
}

impl Kind {
    /// All kinds, in discriminant order.
    pub const ALL: [Self; 11] = [
        Self::NotNeighbour,
        Self::ArpRequest,
        Self::ArpReply,
        Self::ArpProbe,
        Self::ArpAnnouncement,
        Self::ArpOther,
        Self::NeighborSolicitation,
        Self::NeighborAdvertisement,
        Self::RouterSolicitation,
        Self::RouterAdvertisement,
        Self::Redirect,
    ];

    /// The name in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotNeighbour => "not-neighbour",
            Self::ArpRequest => "arp-request",
            Self::ArpReply => "arp-reply",
            Self::ArpProbe => "arp-probe",
            Self::ArpAnnouncement => "arp-announcement",
            Self::ArpOther => "arp-other",
            Self::NeighborSolicitation => "neighbor-solicitation",
            Self::NeighborAdvertisement => "neighbor-advertisement",
            Self::RouterSolicitation => "router-solicitation",
            Self::RouterAdvertisement => "router-advertisement",
            Self::Redirect => "redirect",
        }
    }

    /// Parses a [`Self::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Decodes the kind in a map key; `None` for an unknown number.
    #[inline(always)]
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::NotNeighbour,
            1 => Self::ArpRequest,
            2 => Self::ArpReply,
            3 => Self::ArpProbe,
            4 => Self::ArpAnnouncement,
            5 => Self::ArpOther,
            6 => Self::NeighborSolicitation,
            7 => Self::NeighborAdvertisement,
            8 => Self::RouterSolicitation,
            9 => Self::RouterAdvertisement,
            10 => Self::Redirect,
            _ => return None,
        })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// What the flow table of OKEP-6691 does with a frame while `disable-udn-arp-ndp-flood` is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Decision {
    /// No prediction: the frame is outgoing, or the classifier has no `Policy`, as on a port that
    /// is not an uplink.
    Undecided = 0,
    /// Neither steered nor flooded: not ARP or NDP, unicast for another MAC or VLAN, or a unicast
    /// RS or Redirect.
    Normal = 1,
    /// Broadcast or multicast ARP/NDP: the catch-all NORMAL flood.
    Flood = 2,
    /// Steered by the priority-52 flow for ARP.
    SteerArp = 3,
    /// Steered by the priority-52 flow for Neighbor Solicitation.
    SteerNs = 4,
    /// Steered by the priority-52 flow for Neighbor Advertisement.
    SteerNa = 5,
    /// Steered by the priority-52 flow for Router Advertisement.
    SteerRa = 6,
}

impl Decision {
    /// All decisions, in discriminant order.
    pub const ALL: [Self; 7] = [
        Self::Undecided,
        Self::Normal,
        Self::Flood,
        Self::SteerArp,
        Self::SteerNs,
        Self::SteerNa,
        Self::SteerRa,
    ];

    /// The name in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Undecided => "undecided",
            Self::Normal => "normal",
            Self::Flood => "flood",
            Self::SteerArp => "steer-arp",
            Self::SteerNs => "steer-ns",
            Self::SteerNa => "steer-na",
            Self::SteerRa => "steer-ra",
        }
    }

    /// Parses a [`Self::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|decision| decision.name() == name)
    }

    /// Decodes the decision in a map key; `None` for an unknown number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// Returns `true` if a priority-52 flow matches the frame.
    #[inline(always)]
    #[must_use]
    pub const fn is_steered(self) -> bool {
        matches!(
            self,
            Self::SteerArp | Self::SteerNs | Self::SteerNa | Self::SteerRa
        )
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Bit flags for the anomalies found in a frame. With `--validate drop`, a received frame is
/// dropped if any `INVALID` flag is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(transparent)]
pub struct Notes(pub u16);

impl Notes {
    /// The frame is too short for an expected header: the Ethernet header, the EtherType after a
    /// tag, the ARP body, the IPv6 header, the first two bytes of an extension header (all that the
    /// Open vSwitch kernel datapath reads), or 8 bytes of ICMPv6.
    pub const TRUNCATED: Self = Self(1 << 0);
    /// The ARP hardware type, protocol type or address lengths do not match Ethernet and IPv4.
    pub const ODD_ARP_SIZES: Self = Self(1 << 1);
    /// The sender hardware address in the ARP body is not the Ethernet source (VRRP does this).
    pub const SENDER_MAC_DIFFERS: Self = Self(1 << 2);
    /// NDP whose hop limit is not 255 (RFC 4861, 6.1 and 7.1).
    pub const HOP_LIMIT_NOT_255: Self = Self(1 << 3);
    /// NDP whose ICMPv6 code is not 0 (RFC 4861, 6.1 and 7.1).
    pub const CODE_NOT_ZERO: Self = Self(1 << 4);
    /// The NDP message is below the minimum size for its type (RFC 4861, 4), according to either
    /// the frame length or the IPv6 payload length.
    pub const TOO_SHORT: Self = Self(1 << 5);
    /// An IPv6 fragment, including an atomic one. Flows never match these as NDP.
    pub const FRAGMENTED: Self = Self(1 << 6);
    /// Parsing stopped after [`crate::wire::MAX_EXTENSION_HEADERS`] extension headers, so the payload may
    /// or may not be NDP.
    pub const TOO_MANY_EXTENSION_HEADERS: Self = Self(1 << 7);
    /// ARP or NDP with a multicast or all-zero Ethernet source or ARP sender hardware address.
    pub const ODD_SENDER: Self = Self(1 << 8);
    /// Neighbor Solicitation or Advertisement whose target is a multicast address (RFC 4861, 7.1).
    pub const MULTICAST_TARGET: Self = Self(1 << 9);
    /// A first or atomic fragment that carries NDP (RFC 6980, 5). Later fragments cannot be
    /// identified as NDP.
    pub const FRAGMENTED_NDP: Self = Self(1 << 10);
    /// An ARP frame or Neighbor Advertisement on the bridge's VLAN maps one of
    /// [`crate::policy::Policy::node_addresses`] to a foreign MAC.
    pub const NODE_ADDRESS_ANNOUNCED: Self = Self(1 << 11);

    /// The notes that require receivers to discard a frame (RFC 4861, 6.1, 7.1 and 8.1; RFC 6980,
    /// 5).
    ///
    /// The RFCs' rules for the checksum, the source address and the options are not checked.
    pub const INVALID: Self = Self(
        Self::HOP_LIMIT_NOT_255.0
            | Self::CODE_NOT_ZERO.0
            | Self::TOO_SHORT.0
            | Self::MULTICAST_TARGET.0
            | Self::FRAGMENTED_NDP.0,
    );
    /// Every note that makes a frame suspicious, but not invalid.
    pub const SUSPICIOUS: Self =
        Self(Self::SENDER_MAC_DIFFERS.0 | Self::ODD_SENDER.0 | Self::NODE_ADDRESS_ANNOUNCED.0);

    /// All notes in bit order, with the names used in text and JSON output.
    pub const ALL: [(Self, &'static str); 12] = [
        (Self::TRUNCATED, "truncated"),
        (Self::ODD_ARP_SIZES, "odd-arp-sizes"),
        (Self::SENDER_MAC_DIFFERS, "sender-mac-differs"),
        (Self::HOP_LIMIT_NOT_255, "hop-limit-not-255"),
        (Self::CODE_NOT_ZERO, "code-not-zero"),
        (Self::TOO_SHORT, "too-short"),
        (Self::FRAGMENTED, "fragmented"),
        (
            Self::TOO_MANY_EXTENSION_HEADERS,
            "too-many-extension-headers",
        ),
        (Self::ODD_SENDER, "odd-sender"),
        (Self::MULTICAST_TARGET, "multicast-target"),
        (Self::FRAGMENTED_NDP, "fragmented-ndp"),
        (Self::NODE_ADDRESS_ANNOUNCED, "node-address-announced"),
    ];

    /// Returns the names of the notes that are set, in bit order.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::ALL
            .into_iter()
            .filter(move |(note, _)| self.contains(*note))
            .map(|(_, name)| name)
    }

    /// The note with this name in [`Self::ALL`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|(_, known)| *known == name)
            .map(|(note, _)| note)
    }

    /// Whether every bit of `other` is set.
    #[inline(always)]
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether any bit of `other` is set.
    #[inline(always)]
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns 1 if the single-bit flag `note` is set, and 0 otherwise.
    #[inline(always)]
    #[must_use]
    pub(crate) const fn bit(self, note: Self) -> u64 {
        (self.0 as u64) >> note.0.trailing_zeros() & 1
    }

    /// Whether no bit is set.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl core::ops::BitOr for Notes {
    type Output = Self;

    #[inline(always)]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl core::ops::BitOrAssign for Notes {
    #[inline(always)]
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

/// Writes the names of the notes, separated by commas; nothing for an empty set.
impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, name) in self.names().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            f.write_str(name)?;
        }
        Ok(())
    }
}

/// The result of classifying a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Verdict {
    /// The type of ARP or NDP message.
    pub kind: Kind,
    /// What the flow table does with the frame.
    pub decision: Decision,
    /// Anomalies found in the frame.
    pub notes: Notes,
}

impl Verdict {
    /// Whether every receiver must discard the frame.
    #[inline(always)]
    #[must_use]
    pub const fn is_invalid(self) -> bool {
        self.notes.intersects(Notes::INVALID)
    }

    /// Packs the verdict into one number for eBPF programs to return: kind in bits 0..8, decision
    /// in 8..16, notes in 16..32.
    #[inline(always)]
    #[must_use]
    pub const fn pack(self) -> u32 {
        self.kind as u32 | (self.decision as u32) << 8 | (self.notes.0 as u32) << 16
    }

    /// The inverse of [`Self::pack`]; `None` for an unknown kind or decision.
    #[must_use]
    #[inline(always)]
    pub fn unpack(packed: u32) -> Option<Self> {
        let [kind, decision, notes0, notes1] = packed.to_le_bytes();
        Some(Self {
            kind: Kind::from_number(kind)?,
            decision: Decision::from_number(decision)?,
            notes: Notes(u16::from_le_bytes([notes0, notes1])),
        })
    }
}
