//! Measures how full the kernel's neighbour tables are. See rtnetlink(7) and `linux/neighbour.h`.

use std::{collections::BTreeMap, io};

use nix::sys::socket::{AddressFamily, SockProtocol};

use super::{
    message::{Request, attribute, malformed, read_u16, read_u32},
    socket::query,
};

/// `RTM_GETNEIGH`.
const GET_NEIGHBOUR: u16 = 30;
/// `RTM_GETNEIGHTBL`.
const GET_TABLE: u16 = 66;
/// `NDTA_THRESH3`.
const THRESHOLD_3: u16 = 4;
/// `NDTA_CONFIG`, which holds a `struct ndt_config`.
const CONFIG: u16 = 5;
/// `NUD_INCOMPLETE | NUD_FAILED`.
const UNRESOLVED: u16 = 0x01 | 0x20;
/// `NUD_PERMANENT`.
const PERMANENT: u16 = 0x80;
/// `NTF_EXT_LEARNED`.
const EXTERNALLY_LEARNT: u8 = 0x10;
/// Length of `struct ndtmsg`.
const TABLE_HEADER_LEN: usize = 4;
/// The offset of `ndtc_entries` in `struct ndt_config`.
const ENTRIES_OFFSET: usize = 4;
// Field offsets in `struct ndmsg`.
const INDEX_OFFSET: usize = 4;
const STATE_OFFSET: usize = 8;
const FLAGS_OFFSET: usize = 10;

/// How many entries one interface has in the kernel's neighbour table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InterfaceEntries {
    /// Entries that count against `gc_thresh3`, the table's hard size limit.
    pub counted: u64,
    /// Counted entries that are incomplete or failed.
    pub unresolved: u64,
    /// Permanent and externally learnt entries, which do not count against `gc_thresh3` since Linux
    /// 5.0.
    pub exempt: u64,
}

/// The number of entries in a family's neighbour table across all network namespaces, and its
/// `gc_thresh3`. Unlike `/proc`, this works in any namespace.
///
/// # Errors
/// If there is no neighbour table for this address family.
pub fn size(family: AddressFamily) -> io::Result<(u64, u64)> {
    // `struct ndtmsg`.
    let request = Request::new(GET_TABLE)
        .dump()
        .header(&[&[family as u8, 0, 0, 0]]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    // Skip the messages that only carry per-interface parameters.
    bodies
        .iter()
        .find_map(|body| {
            let attributes = body.get(TABLE_HEADER_LEN..)?;
            let entries = read_u32(attribute(attributes, CONFIG)?.get(ENTRIES_OFFSET..)?)?;
            let limit = read_u32(attribute(attributes, THRESHOLD_3)?)?;
            Some((entries.into(), limit.into()))
        })
        .ok_or_else(malformed)
}

/// Counts the entries for `family` in this network namespace, grouped by interface index.
///
/// # Errors
/// If the netlink dump fails.
pub fn by_interface(family: AddressFamily) -> io::Result<BTreeMap<u32, InterfaceEntries>> {
    // `struct ndmsg`.
    let request = Request::new(GET_NEIGHBOUR)
        .dump()
        .header(&[&[family as u8], &[0; 11]]);
    let mut interfaces = BTreeMap::<u32, InterfaceEntries>::new();
    for body in query(SockProtocol::NetlinkRoute, &request)? {
        let index = body
            .get(INDEX_OFFSET..)
            .and_then(read_u32)
            .ok_or_else(malformed)?;
        let state = body
            .get(STATE_OFFSET..)
            .and_then(read_u16)
            .ok_or_else(malformed)?;
        let flags = *body.get(FLAGS_OFFSET).ok_or_else(malformed)?;

        let entries = interfaces.entry(index).or_default();
        if state & PERMANENT != 0 || flags & EXTERNALLY_LEARNT != 0 {
            entries.exempt += 1;
        } else {
            entries.counted += 1;
            if state & UNRESOLVED != 0 {
                entries.unresolved += 1;
            }
        }
    }
    Ok(interfaces)
}
