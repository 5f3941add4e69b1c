//! Looks up the kernel's route to one address over rtnetlink.

use std::{io, net::IpAddr};

use nix::sys::socket::SockProtocol;

use super::{
    message::{Request, attribute, malformed, read_u32},
    neighbour::{encode_address, read_address},
    socket::query,
};

/// `RTM_GETROUTE`.
const GET_ROUTE: u16 = 26;
/// Length of `struct rtmsg`.
const HEADER_LEN: usize = 12;
// Field offsets in `struct rtmsg`.
const PREFIX_LENGTH_OFFSET: usize = 1;
const TYPE_OFFSET: usize = 7;
/// `RTN_UNICAST`.
const UNICAST: u8 = 1;
/// `RTM_F_FIB_MATCH`: asks for the table's route instead of the chosen path.
const TABLE_ROUTE: u32 = 0x2000;
/// `RTA_DST`.
const DESTINATION: u16 = 1;
/// `RTA_OIF`.
const INTERFACE: u16 = 4;
/// `RTA_GATEWAY`.
const GATEWAY: u16 = 5;
/// `RTA_VIA`: two bytes of address family, and a next hop in that family.
const VIA: u16 = 18;

/// The path that the kernel chooses for an address.
#[derive(Clone, Copy, Debug)]
pub struct KernelRoute {
    /// The index of the outgoing interface.
    pub interface: u32,
    /// The next hop, or `None` if the address is on that interface's link.
    pub next_hop: Option<IpAddr>,
    /// Whether the path belongs to a default route.
    pub is_default: bool,
}

/// Looks up `address` like `ip route get`. Returns `None` for the host's own and broadcast
/// addresses.
///
/// # Errors
/// With [`io::ErrorKind::NetworkUnreachable`] if there is no route, or if the query fails.
pub fn route_to(address: IpAddr) -> io::Result<Option<KernelRoute>> {
    let (family, address) = encode_address(address);
    let bits = u8::try_from(8 * address.len()).unwrap_or_default();
    let look_up = |flags: u32| {
        let request = Request::new(GET_ROUTE)
            .header(&[&[family, bits], &[0; 6], &flags.to_ne_bytes()])
            .attribute(DESTINATION, &address);
        let mut bodies = query(SockProtocol::NetlinkRoute, &request)?;
        bodies.pop().ok_or_else(malformed)
    };
    let path = look_up(0)?;
    if path.get(TYPE_OFFSET) != Some(&UNICAST) {
        return Ok(None);
    }
    let attributes = path.get(HEADER_LEN..).unwrap_or_default();
    let next_hop = attribute(attributes, GATEWAY).or_else(|| attribute(attributes, VIA)?.get(2..));
    let interface = attribute(attributes, INTERFACE).and_then(read_u32);
    Ok(Some(KernelRoute {
        interface: interface.ok_or_else(malformed)?,
        next_hop: next_hop.and_then(read_address),
        is_default: look_up(TABLE_ROUTE)?.get(PREFIX_LENGTH_OFFSET) == Some(&0),
    }))
}
