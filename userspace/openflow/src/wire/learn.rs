//! The action that makes flows (`NXAST_LEARN` in Open vSwitch's ofp-actions.c).

use bytes::BufMut;

use super::{NICIRA, reader::Reader};
use crate::{Cookie, LearnReply, Request};

/// Nicira's action that makes flows.
const LEARN: u16 = 16;
/// The priority that ovs-ofctl gives if none is named.
const PRIORITY: u16 = 0x8000;
/// The new flows go with the last flow that makes them.
const DELETE_LEARNED: u16 = 2;

/// An ARP reply from the request's target, to the ingress port.
const ARP: [u8; 48] = [
    0x20, 0x10, 0x08, 0x06, 0, 0, 0x06, 0x02, 0, 0, // Ethernet type
    0x20, 0x10, 0, 2, 0, 0, 0x1e, 0x02, 0, 0, // ARP operation
    0, 0x0a, 0, 0, 0x22, 0x04, 0, 0, 0, 0, 0x20, 0x04, 0, 0, // sender = target
    0x10, 0x10, 0, 0, 0, 0x02, 0, 0, // output
    0, 0, 0, 0, 0, 0,
];
/// An NA for the target of the NS, to the ingress port.
const NDP: [u8; 56] = [
    0x20, 0x10, 0x86, 0xdd, 0, 0, 0x06, 0x02, 0, 0, // Ethernet type
    0x20, 0x08, 0, 58, 0, 0, 0x0c, 0x01, 0, 0, // protocol
    0x20, 0x08, 0, 136, 0, 1, 0x2a, 0x01, 0, 0, // ICMPv6 type
    0, 0x0a, 0, 1, 0x2e, 0x10, 0, 0, 0, 1, 0x2e, 0x10, 0, 0, // target = target
    0x10, 0x10, 0, 0, 0, 0x02, 0, 0, // output
    0, 0, 0, 0,
];

/// Appends what comes after type and length.
pub(super) fn put_learn(learn: &LearnReply, to: &mut impl BufMut) {
    to.put_u32(NICIRA);
    to.put_u16(LEARN);
    to.put_u16(0);
    to.put_u16(learn.hard_timeout);
    to.put_u16(PRIORITY);
    to.put_u64(learn.cookie.0);
    to.put_u16(DELETE_LEARNED);
    to.put_u8(learn.table);
    to.put_bytes(0, 5);
    to.put_slice(match learn.request {
        Request::Arp => &ARP,
        Request::Ndp => &NDP,
    });
}

/// Reads what [`put_learn`] writes, and nothing else.
pub(super) fn read_learn(body: &Reader<'_>) -> Option<LearnReply> {
    let mut fields = body.clone();
    fields.skip(8).ok()?;
    let hard_timeout = fields.u16().ok()?;
    fields.skip(2).ok()?;
    let cookie = Cookie(fields.u64().ok()?);
    fields.skip(2).ok()?;
    let table = fields.u8().ok()?;
    [Request::Arp, Request::Ndp]
        .into_iter()
        .find_map(|request| {
            let learn = LearnReply {
                request,
                table,
                cookie,
                hard_timeout,
            };
            let mut written = Vec::new();
            put_learn(&learn, &mut written);
            (written == body.rest()).then_some(learn)
        })
}
