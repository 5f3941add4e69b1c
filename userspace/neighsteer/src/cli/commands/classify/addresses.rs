//! Extracts and formats the addresses in an ARP or NDP message for `classify` and `events`.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use neighsteer_common::{
    classify::ParsedHeaders, frame::Bytes, ids::Mac, neighbour::MessageRole, verdict::Kind,
};
use serde::Serialize;

/// The addresses in an ARP or NDP message. A field is `None` for an ICMPv6 Redirect, for other
/// protocols, or if it was not captured.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Addresses {
    /// The address that the message binds to `sender_mac`. In a Neighbor Advertisement this is the
    /// target address.
    sender_ip: Option<IpAddr>,
    sender_mac: Option<Mac>,
    /// The address that an ARP request or a Neighbor Solicitation resolves; `None` for ARP probes
    /// and announcements.
    target_ip: Option<IpAddr>,
    #[serde(skip)]
    role: Option<MessageRole>,
    /// The address that an ARP probe asks for.
    #[serde(skip)]
    probed_ip: Option<IpAddr>,
}

impl Addresses {
    pub(crate) fn from_frame(frame: &[u8]) -> Self {
        let frame = Bytes::from(frame);
        let message = ParsedHeaders::parse(&frame);
        let sender = message.sender(&frame);
        Self {
            sender_ip: sender.map(|sender| Ipv6Addr::from(sender.address).to_canonical()),
            sender_mac: sender.map(|sender| Mac(sender.mac)),
            target_ip: message.target(&frame),
            role: sender.map(|sender| sender.role),
            probed_ip: message
                .target_field(&frame)
                .filter(|_| message.kind() == Kind::ArpProbe)
                .map(|ip| Ipv6Addr::from(ip).to_canonical()),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.sender_ip.is_none()
    }
}

/// Formats the addresses as tcpdump does.
impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((ip, mac)) = self.sender_ip.zip(self.sender_mac) else {
            return Ok(());
        };
        match self.target_ip.or(self.probed_ip) {
            Some(target) => write!(f, "who-has {target} tell {ip} ({mac})"),
            None if self.role == Some(MessageRole::Request) => write!(f, "from {ip} ({mac})"),
            None if self.role == Some(MessageRole::Announcement) => {
                write!(f, "{ip} is at {mac}, to all")
            }
            None => write!(f, "{ip} is at {mac}"),
        }
    }
}
