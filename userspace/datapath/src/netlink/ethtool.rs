//! Queries ethtool feature flags over generic netlink (Linux 5.7 and newer).

use std::io;

use nix::sys::socket::SockProtocol;

use super::{
    message::{Request, attribute, attributes, malformed, read_text, read_u16},
    socket::query,
};

/// `GENL_ID_CTRL`.
const CONTROL: u16 = 0x10;
/// `CTRL_CMD_GETFAMILY`, version 1.
const GET_FAMILY: [u8; 4] = [3, 1, 0, 0];
/// `CTRL_ATTR_FAMILY_ID`.
const FAMILY_ID: u16 = 1;
/// `CTRL_ATTR_FAMILY_NAME`.
const FAMILY_NAME: u16 = 2;
/// Length of `struct genlmsghdr`.
const GENERIC_HEADER: usize = 4;
/// `ETHTOOL_MSG_FEATURES_GET`, version 1.
const GET_FEATURES: [u8; 4] = [11, 1, 0, 0];
/// `ETHTOOL_A_FEATURES_HEADER`.
const FEATURES_HEADER: u16 = 1;
/// `ETHTOOL_A_HEADER_DEV_NAME`.
const DEVICE_NAME: u16 = 2;
/// `ETHTOOL_A_FEATURES_ACTIVE`.
const FEATURES_ACTIVE: u16 = 4;
/// `ETHTOOL_A_BITSET_BITS`.
const BITSET_BITS: u16 = 3;
/// `ETHTOOL_A_BITSET_BIT_NAME`.
const BIT_NAME: u16 = 2;
/// What `ethtool -k` calls rx-vlan-offload.
const RX_VLAN_OFFLOAD: &str = "rx-vlan-hw-parse";

/// Returns `true` if the interface strips VLAN tags on receive (rx-vlan-offload in `ethtool -k`).
pub(crate) fn rx_vlan_offload(interface: &str) -> io::Result<bool> {
    let name = [interface.as_bytes(), &[0]].concat();
    let request = Request::new(query_family_id()?)
        .header(&[&GET_FEATURES])
        .nested(FEATURES_HEADER, &[(DEVICE_NAME, &name)]);
    let bodies = query(SockProtocol::NetlinkGeneric, &request)?;
    bodies
        .iter()
        .find_map(|body| is_active(body, RX_VLAN_OFFLOAD))
        .ok_or_else(malformed)
}

fn query_family_id() -> io::Result<u16> {
    let request = Request::new(CONTROL)
        .header(&[&GET_FAMILY])
        .attribute(FAMILY_NAME, b"ethtool\0");
    let bodies = query(SockProtocol::NetlinkGeneric, &request)?;
    let id = |body: &Vec<u8>| read_u16(attribute(body.get(GENERIC_HEADER..)?, FAMILY_ID)?);
    bodies.iter().find_map(id).ok_or_else(malformed)
}

/// Checks whether a reply lists `feature` as active. The bitset is sent without a mask, so it only
/// contains enabled features.
fn is_active(body: &[u8], feature: &str) -> Option<bool> {
    let active = attribute(body.get(GENERIC_HEADER..)?, FEATURES_ACTIVE)?;
    let mut bits = attributes(attribute(active, BITSET_BITS)?);
    Some(
        bits.any(|(_, bit)| {
            attribute(bit, BIT_NAME).is_some_and(|name| read_text(name) == feature)
        }),
    )
}
