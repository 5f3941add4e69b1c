//! Queries rtnetlink for the interfaces in this network namespace, including their VLAN, carrier
//! and XDP state.

use std::{collections::BTreeMap, io, sync::Arc};

use neighsteer_common::ids::Mac;
use nix::{net::if_::if_nametoindex, sys::socket::SockProtocol};

use super::{
    message::{Request, attribute, malformed, read_text, read_u16, read_u32},
    socket::query,
};
use crate::hook::Mode;

/// `RTM_GETLINK`.
const GET_LINK: u16 = 18;
/// Length of `struct ifinfomsg`.
const HEADER_LEN: usize = 16;
// Field offsets in `struct ifinfomsg`.
const INDEX_OFFSET: usize = 4;
const FLAGS_OFFSET: usize = 8;
/// `IFLA_ADDRESS`.
const ADDRESS: u16 = 1;
/// `IFLA_IFNAME`.
const NAME: u16 = 3;
/// `IFLA_LINK`.
const PARENT: u16 = 5;
/// `IFLA_LINKINFO` and its nested `IFLA_INFO_KIND` and `IFLA_INFO_DATA` attributes.
const INFO: u16 = 18;
const INFO_KIND: u16 = 1;
const INFO_DATA: u16 = 2;
/// `IFLA_STATS64`, which begins with `rx_packets` and `tx_packets`.
const STATISTICS: u16 = 23;
/// `IFLA_VLAN_ID`.
const VLAN_ID: u16 = 1;
/// `IFLA_LINK_NETNSID`: the parent is in another network namespace.
const PARENT_NAMESPACE: u16 = 37;
/// `IFLA_CARRIER_DOWN_COUNT`.
const CARRIER_DOWN_COUNT: u16 = 48;
/// `IFF_RUNNING`.
const RUNNING: u32 = 0x40;
/// `IFLA_XDP`.
const XDP: u16 = 43;
/// `IFLA_XDP_ATTACHED`.
const XDP_ATTACHED: u16 = 2;
// Values of `IFLA_XDP_ATTACHED`.
const XDP_ATTACHED_NONE: u8 = 0;
const XDP_ATTACHED_SKB: u8 = 2;
/// `IFLA_XDP_PROG_ID`, followed by the per-mode attributes (such as `IFLA_XDP_DRV_PROG_ID`) needed
/// when programs are attached in several modes.
const XDP_PROGRAMS: [u16; 4] = [4, 5, 6, 7];

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The interface's name.
    pub name: Arc<str>,
    /// The interface's Ethernet address, if it has one.
    pub mac: Option<Mac>,
}

/// All interfaces by index.
pub type LinkTable = BTreeMap<u32, Link>;

/// Lists the interfaces of this network namespace.
pub(super) fn links() -> io::Result<LinkTable> {
    let request = Request::new(GET_LINK).dump().header(&[&[0; HEADER_LEN]]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().filter_map(|body| read_link(body)).collect())
}

fn read_link(body: &[u8]) -> Option<(u32, Link)> {
    let index = read_u32(body.get(INDEX_OFFSET..)?)?;
    let attributes = body.get(HEADER_LEN..)?;
    let mac = attribute(attributes, ADDRESS).and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
    let link = Link {
        name: read_text(attribute(attributes, NAME)?).into(),
        mac: mac.map(Mac),
    };
    Some((index, link))
}

/// Returns `(parent index, VLAN ID)` for each VLAN interface in this network namespace.
///
/// # Errors
/// If the netlink dump fails.
pub fn vlans() -> io::Result<Vec<(u32, u16)>> {
    let request = Request::new(GET_LINK)
        .dump()
        .header(&[&[0; HEADER_LEN]])
        .nested(INFO, &[(INFO_KIND, b"vlan\0")]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().filter_map(|body| read_vlan(body)).collect())
}

fn read_vlan(body: &[u8]) -> Option<(u32, u16)> {
    let attributes = body.get(HEADER_LEN..)?;
    let info = attribute(attributes, INFO)?;
    // The kernel ignores our filter if the 8021q module is not loaded, so check the kind again.
    if read_text(attribute(info, INFO_KIND)?) != "vlan"
        || attribute(attributes, PARENT_NAMESPACE).is_some()
    {
        return None;
    }
    let id = read_u16(attribute(attribute(info, INFO_DATA)?, VLAN_ID)?)?;
    Some((read_u32(attribute(attributes, PARENT)?)?, id))
}

/// Returns whether the interface is up with carrier, and how many times it has lost carrier.
///
/// # Errors
/// If there is no such interface in this network namespace.
pub fn carrier(interface: &str) -> io::Result<(bool, u32)> {
    let index = if_nametoindex(interface)?;
    let request = link_request(index);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    let read_carrier = |body: &Vec<u8>| {
        let losses = attribute(body.get(HEADER_LEN..)?, CARRIER_DOWN_COUNT).and_then(read_u32);
        let flags = read_u32(body.get(FLAGS_OFFSET..)?)?;
        Some((flags & RUNNING != 0, losses.unwrap_or(0)))
    };
    bodies.iter().find_map(read_carrier).ok_or_else(malformed)
}

/// Returns how many packets the interface has received and sent.
pub(crate) fn packet_counts(interface_index: u32) -> io::Result<[u64; 2]> {
    let bodies = query(SockProtocol::NetlinkRoute, &link_request(interface_index))?;
    let read_counts = |body: &Vec<u8>| {
        let (counts, _) = attribute(body.get(HEADER_LEN..)?, STATISTICS)?.as_chunks();
        Some(counts.first_chunk()?.map(u64::from_ne_bytes))
    };
    bodies.iter().find_map(read_counts).ok_or_else(malformed)
}

/// Returns the XDP mode and program IDs, or `None` if no XDP program is attached.
pub(crate) fn xdp(interface_index: u32) -> io::Result<Option<(Mode, Vec<u32>)>> {
    let request = link_request(interface_index);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().find_map(|body| read_xdp(body)))
}

/// Builds the request for a single interface.
fn link_request(interface_index: u32) -> Request {
    // `struct ifinfomsg`, with only the index set.
    Request::new(GET_LINK).header(&[&[0; 4], &interface_index.to_ne_bytes(), &[0; 8]])
}

fn read_xdp(body: &[u8]) -> Option<(Mode, Vec<u32>)> {
    let xdp = attribute(body.get(HEADER_LEN..)?, XDP)?;
    let mode = match *attribute(xdp, XDP_ATTACHED)?.first()? {
        XDP_ATTACHED_NONE => return None,
        XDP_ATTACHED_SKB => Mode::XdpGeneric,
        _ => Mode::XdpNative,
    };
    let program = |kind| attribute(xdp, kind).and_then(read_u32);
    Some((mode, XDP_PROGRAMS.into_iter().filter_map(program).collect()))
}
