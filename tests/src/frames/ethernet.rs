//! Builds Ethernet frames for tests, with optional VLAN tags and either Ethernet II or LLC/SNAP
//! framing.

use std::net::Ipv6Addr;

use neighsteer_common::ids::Mac;

/// IEEE 802.1Q customer tag.
pub(crate) const TPID_C: u16 = 0x8100;
/// IEEE 802.1ad service tag.
pub(crate) const TPID_S: u16 = 0x88a8;
/// The pre-standard QinQ tag, which Open vSwitch does not recognise.
pub(crate) const TPID_OLD_QINQ: u16 = 0x9100;

/// ARP (RFC 826).
pub const ETHERTYPE_ARP: u16 = 0x0806;
/// RARP (RFC 903).
pub(crate) const ETHERTYPE_RARP: u16 = 0x8035;
/// IPv4.
pub(crate) const ETHERTYPE_IPV4: u16 = 0x0800;
/// IPv6.
pub(crate) const ETHERTYPE_IPV6: u16 = 0x86dd;

/// Combined length of the LLC and SNAP headers.
const LLC_SNAP_LEN: usize = 8;

/// The Ethernet address of an IPv6 multicast group (RFC 2464, 7).
#[must_use]
pub fn multicast_mac(group: Ipv6Addr) -> Mac {
    let [.., a, b, c, d] = group.octets();
    Mac([0x33, 0x33, a, b, c, d])
}

/// A VLAN tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    /// Tag protocol identifier, host order.
    pub tpid: u16,
    /// Priority (3 bits), DEI (1), VLAN ID (12), host order.
    pub tci: u16,
}

impl Tag {
    /// A customer tag (0x8100) without priority.
    #[must_use]
    pub const fn customer(vlan_id: u16) -> Self {
        Self {
            tpid: TPID_C,
            tci: vlan_id & 0x0fff,
        }
    }

    /// A service tag (0x88a8) without priority.
    #[must_use]
    #[cfg(test)]
    pub(crate) const fn service(vlan_id: u16) -> Self {
        Self {
            tpid: TPID_S,
            tci: vlan_id & 0x0fff,
        }
    }

    /// Sets the priority (0..=7).
    #[must_use]
    #[cfg(test)]
    pub(crate) const fn with_priority(mut self, priority: u8) -> Self {
        self.tci = (self.tci & 0x1fff) | ((priority as u16) << 13);
        self
    }
}

/// How a frame encodes the type of its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Framing {
    /// Ethernet II. Valid EtherTypes start at 0x0600, but tests may use any value.
    Type(u16),
    /// IEEE 802.3: a length, then LLC and SNAP (RFC 1042).
    Snap(Snap),
}

/// The length, LLC and SNAP headers of an 802.3 frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snap {
    /// The length field; `None` uses the actual length.
    pub(crate) length: Option<u16>,
    /// Destination and source service access point (0xaa for SNAP).
    pub(crate) access_points: [u8; 2],
    /// LLC control (3: unnumbered information).
    pub(crate) control: u8,
    /// The OUI. Zero means that `ethertype` is a standard EtherType.
    pub(crate) organization: [u8; 3],
    /// The payload's EtherType.
    pub(crate) ethertype: u16,
}

impl Snap {
    /// Builds the headers that RFC 1042 requires.
    #[must_use]
    #[cfg(test)]
    pub(crate) const fn new(ethertype: u16) -> Self {
        Self {
            length: None,
            access_points: [0xaa; 2],
            control: 3,
            organization: [0; 3],
            ethertype,
        }
    }
}

/// An Ethernet frame, excluding the preamble, padding and FCS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EthernetFrame {
    /// Destination address.
    pub destination: Mac,
    /// Source address.
    pub source: Mac,
    /// VLAN tags, outermost first.
    pub tags: Vec<Tag>,
    /// Either an EtherType or an 802.3 length with LLC/SNAP headers.
    pub framing: Framing,
    /// The bytes after the headers.
    pub payload: Vec<u8>,
}

impl EthernetFrame {
    /// Adds an outermost VLAN tag.
    #[must_use]
    pub fn tagged(mut self, tag: Tag) -> Self {
        self.tags.insert(0, tag);
        self
    }

    /// Converts the frame to 802.3 with LLC and SNAP (RFC 1042).
    #[must_use]
    #[cfg(test)]
    pub(crate) fn in_snap(mut self) -> Self {
        if let Framing::Type(ethertype) = self.framing {
            self.framing = Framing::Snap(Snap::new(ethertype));
        }
        self
    }

    /// Encodes the frame in wire format.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 + self.payload.len());
        bytes.extend_from_slice(&self.destination.0);
        bytes.extend_from_slice(&self.source.0);
        for tag in &self.tags {
            bytes.extend_from_slice(&tag.tpid.to_be_bytes());
            bytes.extend_from_slice(&tag.tci.to_be_bytes());
        }
        match &self.framing {
            Framing::Type(ethertype) => bytes.extend_from_slice(&ethertype.to_be_bytes()),
            Framing::Snap(snap) => {
                let actual_length =
                    u16::try_from(self.payload.len() + LLC_SNAP_LEN).unwrap_or(u16::MAX);
                let length = snap.length.unwrap_or(actual_length);
                bytes.extend_from_slice(&length.to_be_bytes());
                bytes.extend_from_slice(&snap.access_points);
                bytes.push(snap.control);
                bytes.extend_from_slice(&snap.organization);
                bytes.extend_from_slice(&snap.ethertype.to_be_bytes());
            }
        }
        bytes.extend_from_slice(&self.payload);
        bytes
    }
}
