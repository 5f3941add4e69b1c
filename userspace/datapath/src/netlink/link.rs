//! The interfaces of this network namespace, and the XDP programs that they run.

use std::{collections::BTreeMap, io, sync::Arc};

use neighsteer_common::ids::Mac;
use nix::sys::socket::SockProtocol;

use super::{
    message::{Request, attribute, read_text, read_u32},
    query,
};
use crate::attach::Mode;

/// `RTM_GETLINK`.
const GET_LINK: u16 = 18;
/// Length of `struct ifinfomsg`.
const HEADER: usize = 16;
/// `IFLA_ADDRESS`.
const ADDRESS: u16 = 1;
/// `IFLA_IFNAME`.
const NAME: u16 = 3;
/// `IFLA_XDP`.
const XDP: u16 = 43;
/// `IFLA_XDP_ATTACHED`.
const XDP_ATTACHED: u16 = 2;
/// `IFLA_XDP_PROG_ID`, of the one program; if several modes have one each, `IFLA_XDP_DRV_PROG_ID` and
/// the same for the other modes.
const XDP_PROGRAMS: [u16; 4] = [4, 5, 6, 7];

/// An interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its name.
    pub name: Arc<str>,
    /// Its Ethernet address, if it has one.
    pub mac: Option<Mac>,
}

/// All interfaces by index.
pub type LinkTable = BTreeMap<u32, Link>;

/// The interfaces now.
pub(super) fn links() -> io::Result<LinkTable> {
    let request = Request::new(GET_LINK).dump().header(&[&[0; HEADER]]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().filter_map(|body| read_link(body)).collect())
}

fn read_link(body: &[u8]) -> Option<(u32, Link)> {
    let index = read_u32(body.get(4..)?)?;
    let attributes = body.get(HEADER..)?;
    let mac = attribute(attributes, ADDRESS).and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
    let link = Link {
        name: read_text(attribute(attributes, NAME)?).into(),
        mac: mac.map(Mac),
    };
    Some((index, link))
}

/// How the interface of that index runs XDP programs, and their IDs; `None` = it runs none.
pub(crate) fn xdp(interface_index: u32) -> io::Result<Option<(Mode, Vec<u32>)>> {
    let request =
        Request::new(GET_LINK).header(&[&[0; 4], &interface_index.to_ne_bytes(), &[0; 8]]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().find_map(|body| read_xdp(body)))
}

fn read_xdp(body: &[u8]) -> Option<(Mode, Vec<u32>)> {
    let xdp = attribute(body.get(HEADER..)?, XDP)?;
    let mode = match attribute(xdp, XDP_ATTACHED)?.first()? {
        0 => return None,
        2 => Mode::XdpGeneric,
        _ => Mode::XdpNative,
    };
    let program = |kind| attribute(xdp, kind).and_then(read_u32);
    Some((mode, XDP_PROGRAMS.into_iter().filter_map(program).collect()))
}
