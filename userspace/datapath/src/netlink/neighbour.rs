//! Reads the kernel's neighbour (ARP/NDP) table over rtnetlink.

use std::{collections::BTreeMap, io, net::IpAddr};

use neighsteer_common::ids::Mac;
use nix::{net::if_::if_nametoindex, sys::socket::SockProtocol};

use super::{
    message::{Request, attribute, read_u16, read_u32},
    socket::query,
};

/// `RTM_NEWNEIGH`.
pub(super) const NEW_NEIGHBOUR: u16 = 28;
/// `RTM_GETNEIGH`.
const GET_NEIGHBOUR: u16 = 30;
/// Length of `struct ndmsg`.
const HEADER_LEN: usize = 12;
// Field offsets in `struct ndmsg`.
const INDEX_OFFSET: usize = 4;
const STATE_OFFSET: usize = 8;
/// `AF_INET` and `AF_INET6`.
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// `NDA_DST`.
const DESTINATION: u16 = 1;
/// `NDA_LLADDR`.
const LINK_ADDRESS: u16 = 2;
/// `NDA_IFINDEX`.
const INTERFACE: u16 = 8;
/// `NUD_REACHABLE | NUD_DELAY | NUD_PROBE | NUD_PERMANENT`: entries in active use, which excludes
/// stale ones.
const IN_USE: u16 = 0x02 | 0x08 | 0x10 | 0x80;
/// `NUD_STALE`.
const STALE: u16 = 0x04;
/// The states of entries whose MAC comes from frames: all with a MAC, except `NUD_PERMANENT`.
pub(super) const LEARNT: u16 = (IN_USE | STALE) & !0x80;

/// Returns the kernel's IP-to-MAC mappings for an interface. Includes REACHABLE, DELAY, PROBE and
/// PERMANENT entries, but not STALE ones.
///
/// # Errors
/// If the interface does not exist or the netlink dump fails.
pub fn neighbours(interface: &str) -> io::Result<BTreeMap<IpAddr, Mac>> {
    neighbours_in_states(interface, IN_USE)
}

/// Like [`neighbours`], but includes STALE entries. The kernel creates one for every host that it
/// replies to.
///
/// # Errors
/// If the interface does not exist or the netlink dump fails.
pub fn all_neighbours(interface: &str) -> io::Result<BTreeMap<IpAddr, Mac>> {
    neighbours_in_states(interface, IN_USE | STALE)
}

pub(super) fn neighbours_in_states(
    interface: &str,
    states: u16,
) -> io::Result<BTreeMap<IpAddr, Mac>> {
    let interface_index = if_nametoindex(interface)?;
    let request = Request::new(GET_NEIGHBOUR)
        .dump()
        .header(&[&[0; HEADER_LEN]])
        .attribute(INTERFACE, &interface_index.to_ne_bytes());
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    let entries = bodies
        .iter()
        .filter_map(|body| parse_entry(body, interface_index, states));
    Ok(entries
        .filter_map(|(address, mac)| Some((address, mac?)))
        .collect())
}

/// Parses an entry of this interface. Its MAC is `None` unless it is in one of `states`.
pub(super) fn parse_entry(
    body: &[u8],
    interface_index: u32,
    states: u16,
) -> Option<(IpAddr, Option<Mac>)> {
    if read_u32(body.get(INDEX_OFFSET..)?)? != interface_index {
        return None;
    }
    let is_wanted = read_u16(body.get(STATE_OFFSET..)?)? & states != 0;
    let attributes = body.get(HEADER_LEN..)?;
    let address = read_address(attribute(attributes, DESTINATION)?)?;
    let mac = attribute(attributes, LINK_ADDRESS).and_then(|bytes| bytes.try_into().ok());
    Some((address, mac.filter(|_| is_wanted).map(Mac)))
}

/// Returns an address's family and bytes.
pub(super) fn encode_address(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (IPV4, address.octets().to_vec()),
        IpAddr::V6(address) => (IPV6, address.octets().to_vec()),
    }
}

pub(super) fn read_address(bytes: &[u8]) -> Option<IpAddr> {
    match *bytes {
        [a, b, c, d] => Some(IpAddr::from([a, b, c, d])),
        _ => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
    }
}
