//! The frames that may start a redirect: only those that OVN certainly learns from.

use crate::{
    gateway::{Form, Gateway, Received},
    topology::BridgeGroup,
};

/// A well-formed ARP or NDP frame from outside that names its sender's MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement(pub(super) Received);

impl Announcement {
    /// Reads a frame. `None` if OVN would drop it, or might read another MAC from it.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let received = Received::parse(frame)?;
        let packet = match frame.get(12..)? {
            [0x81, 0, _, _, packet @ ..] | packet => packet,
        };
        let is_plain = match packet {
            [8, 6, ..] => true,
            [0x86, 0xdd, packet @ ..] => is_plain_ndp(packet),
            _ => false,
        };
        (is_plain && !received.source.is_multicast()).then_some(Self(received))
    }

    /// Whether it updates the binding of a router of this group.
    pub(super) fn is_accepted(&self, group: &BridgeGroup, gateway: &Gateway) -> bool {
        let frame = &self.0;
        let is_request = matches!(frame.form, Form::Request(_) | Form::GratuitousRequest);
        let mut networks = group.on_link.networks();
        // A next hop may be outside the port's networks, and OVN ignores ARP requests from there.
        gateway.learns_from(frame).is_ok()
            && frame.source != group.bridge_mac
            && (!is_request || networks.any(|it| it.contains(frame.address)))
    }
}

/// Whether an IPv6 packet is an NS or NA with hop limit 255 and code 0, as OVN's `nd_ns` and `nd_na` require, and with no
/// other option than its link-layer address.
fn is_plain_ndp(packet: &[u8]) -> bool {
    let Some((header, message)) = packet.split_at_checked(40) else {
        return false;
    };
    let [0x60..=0x6f, _, _, _, 0, length, 58, 255, ..] = *header else {
        return false;
    };
    let message = message.get(..length.into()).unwrap_or_default();
    match message.split_at_checked(24) {
        Some(([135, 0, ..], [1, 1, mac @ ..]) | ([136, 0, ..], [2, 1, mac @ ..])) => {
            mac.len() == 6 && mac != [0; 6]
        }
        Some(([136, 0, ..], [])) => true,
        _ => false,
    }
}
