//! An independent implementation of the classifier, used by tests to compute the expected verdict
//! for a frame.
//!
//! Headers are parsed with etherparse. Cases where Open vSwitch deviates from the standards are
//! handled explicitly, based on `ofproto/trace` output (OVS 3.1) and the behaviour of the kernel
//! datapath. Since this module exists to check the classifier, it reuses none of its code.

mod announced;
mod arp;
mod datapath;
mod ipv6;
mod link;

pub use datapath::Datapath;
use neighsteer_common::{
    frame::OuterTag,
    policy::Policy,
    verdict::{Decision, Kind, Notes, Verdict},
};

use self::{announced::AnnouncedAddress, link::is_multicast};

const ETHERTYPE_ARP: u16 = 0x0806;
const ETHERTYPE_IPV6: u16 = 0x86dd;

/// The fields that could be parsed from a frame.
struct ParsedFrame {
    kind: Kind,
    notes: Notes,
    /// The destination MAC, or empty if the frame is too short.
    destination: Vec<u8>,
    /// VLAN ID of the outermost tag.
    vlan_id: Option<u16>,
    /// The address that the frame announces, with its MACs.
    announced: Option<AnnouncedAddress>,
}

impl ParsedFrame {
    const fn unreadable(notes: Notes) -> Self {
        Self {
            kind: Kind::NotNeighbour,
            notes,
            destination: Vec::new(),
            vlan_id: None,
            announced: None,
        }
    }
}

/// Returns the verdict that the classifier is expected to produce.
#[must_use]
pub fn verdict(frame: &[u8], outer_tag: Option<OuterTag>, policy: Option<&Policy>) -> Verdict {
    let mut parsed_frame = parse(frame, outer_tag, Datapath::Kernel);
    if let (Some(announced), Some(policy)) = (&parsed_frame.announced, policy)
        && announced.claims_node_address(parsed_frame.vlan_id, policy)
    {
        parsed_frame.notes |= Notes::NODE_ADDRESS_ANNOUNCED;
    }
    Verdict {
        kind: parsed_frame.kind,
        decision: policy.map_or(Decision::Undecided, |policy| decide(&parsed_frame, policy)),
        notes: parsed_frame.notes,
    }
}

/// Returns how the flow table handles the frame on the given datapath.
#[must_use]
pub fn decision(
    frame: &[u8],
    outer_tag: Option<OuterTag>,
    policy: &Policy,
    datapath: Datapath,
) -> Decision {
    decide(&parse(frame, outer_tag, datapath), policy)
}

fn parse(frame: &[u8], outer_tag: Option<OuterTag>, datapath: Datapath) -> ParsedFrame {
    let link = match link::parse(frame, outer_tag, datapath) {
        Ok(link) => link,
        Err(notes) => return ParsedFrame::unreadable(notes),
    };
    let mut announced = None;
    let (kind, mut notes) = match link.ethertype {
        ETHERTYPE_ARP => {
            let (kind, notes) = arp::parse(link.payload, link.source);
            announced = AnnouncedAddress::from_arp(kind, link.payload);
            (kind, notes)
        }
        ETHERTYPE_IPV6 => {
            let (kind, notes, message) = ipv6::parse(link.payload, datapath);
            announced = AnnouncedAddress::from_advertisement(kind, message, link.source);
            (kind, notes)
        }
        _ => (Kind::NotNeighbour, link.notes),
    };

    if kind != Kind::NotNeighbour && is_invalid_source(link.source) {
        notes |= Notes::ODD_SENDER;
    }
    ParsedFrame {
        kind,
        notes,
        destination: link.destination.to_vec(),
        vlan_id: link.vlan_id,
        announced,
    }
}

fn is_invalid_source(mac: [u8; 6]) -> bool {
    is_multicast(&mac) || mac == [0; 6]
}

/// Models the four priority-52 flows from OKEP-6691 and the catch-all below them.
fn decide(parsed_frame: &ParsedFrame, policy: &Policy) -> Decision {
    if parsed_frame.kind == Kind::NotNeighbour {
        return Decision::Normal;
    }
    if is_multicast(&parsed_frame.destination) {
        return Decision::Flood;
    }
    let matches_vlan = match policy.gateway_vlan {
        None => true,
        Some(gateway_vlan) => parsed_frame.vlan_id == Some(gateway_vlan),
    };
    if parsed_frame.destination != policy.bridge_mac || !matches_vlan {
        return Decision::Normal;
    }
    match parsed_frame.kind {
        Kind::ArpRequest
        | Kind::ArpReply
        | Kind::ArpProbe
        | Kind::ArpAnnouncement
        | Kind::ArpOther => Decision::SteerArp,
        Kind::NeighborSolicitation => Decision::SteerNs,
        Kind::NeighborAdvertisement => Decision::SteerNa,
        Kind::RouterAdvertisement => Decision::SteerRa,
        // Router solicitations and redirects do not match any steering flow.
        Kind::RouterSolicitation | Kind::Redirect | Kind::NotNeighbour => Decision::Normal,
    }
}
