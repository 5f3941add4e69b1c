//! Encodes and decodes the `learn` action (`NXAST_LEARN` in Open vSwitch's ofp-actions.c).
//!
//! The action is a fixed header followed by "specs", each of which adds a match or an action to the
//! learnt flow. We only use a few sets of specs, so they are stored already encoded.
//!
//! A spec is a 2-byte header (its kind and its width in bits), a source and, except for an output,
//! a destination field. The source is a constant or a field. A field is encoded as its 4-byte NXM
//! header followed by a 2-byte bit offset.
//!
//! A [`Lease`] learns a flow that expires unless it is renewed.

use bytes::BufMut;

use super::{NICIRA, padding, reader::Reader};
use crate::{
    extra_action::ExtraAction,
    flow::Action,
    ids::Cookie,
    learn::{LearnReply, Request},
    lease::Lease,
};

/// `NXAST_LEARN`.
const LEARN: u16 = 16;
/// The learnt flow's priority: ovs-ofctl's default.
const PRIORITY: u16 = 0x8000;
/// Deletes the learnt flows once the last flow with this action is removed.
const DELETE_LEARNED: u16 = 2;

/// Learn specs for ARP: match replies whose sender IP equals the request's target in the low ten
/// bits, and output them to the request's ingress port.
const ARP_SPECS: [u8; 48] = [
    0x20, 0x10, 0x08, 0x06, 0, 0, 0x06, 0x02, 0, 0, // Ethernet type
    0x20, 0x10, 0, 2, 0, 0, 0x1e, 0x02, 0, 0, // ARP operation
    0, 0x0a, 0, 0, 0x22, 0x04, 0, 0, 0, 0, 0x20, 0x04, 0, 0, // reply's SPA = request's TPA
    0x10, 0x10, 0, 0, 0, 0x02, 0, 0, // output
    0, 0, 0, 0, 0, 0, // padding
];
/// Learn specs for NDP: match NAs whose target equals the NS target in the low ten bits, and output
/// them to the NS ingress port.
const NDP_SPECS: [u8; 56] = [
    0x20, 0x10, 0x86, 0xdd, 0, 0, 0x06, 0x02, 0, 0, // Ethernet type
    0x20, 0x08, 0, 58, 0, 0, 0x0c, 0x01, 0, 0, // protocol
    0x20, 0x08, 0, 136, 0, 1, 0x2a, 0x01, 0, 0, // ICMPv6 type
    0, 0x0a, 0, 1, 0x2e, 0x10, 0, 0, 0, 1, 0x2e, 0x10, 0, 0, // NA target = NS target
    0x10, 0x10, 0, 0, 0, 0x02, 0, 0, // output
    0, 0, 0, 0, // padding
];
/// Learn spec: set the packet mark to the ASCII bytes `neig`, which shows that the lease is held.
const LOAD_MARK: [u8; 12] = [
    0x28, 0x20, // load a 32-bit constant
    b'n', b'e', b'i', b'g', // the constant
    0, 0x01, 0x42, 0x04, 0, 0, // into the packet mark, at bit 0
];

/// Builds the learn specs for a lease. If `pcp_bit` is set, the learnt flow also matches bit 13 of
/// `vlan_tci` against that value, and so is one half of a lasting flow (see [`crate::lasting`]).
fn lease_specs(pcp_bit: Option<u8>) -> Vec<u8> {
    let mut specs: Vec<u8> = Vec::new();
    if let Some(bit) = pcp_bit {
        specs.extend([0x20, 0x01, 0, bit, 0, 0, 0x08, 0x02, 0, 13]); // vlan_tci[13] = bit
    }
    specs.extend(LOAD_MARK);
    specs.put_bytes(0, padding(specs.len()));
    specs
}

/// Returns whether `specs` belong to an ordinary lease or to either half of a lasting one.
fn is_lease(specs: &[u8]) -> bool {
    [None, Some(0), Some(1)]
        .into_iter()
        .any(|pcp_bit| specs == lease_specs(pcp_bit))
}

/// Returns whether an action learns the second half of a lasting lease.
pub(super) fn is_second_half(body: &Reader<'_>) -> bool {
    read_learn(body).is_some() && body.rest().ends_with(&lease_specs(Some(1)))
}

/// Appends the body of a [`LearnReply`] action, after its type and length.
pub(super) fn put_learn(learn: &LearnReply, to: &mut impl BufMut) {
    put_learn_header(learn.table, learn.cookie, learn.hard_timeout, to);
    to.put_slice(match learn.request {
        Request::Arp => &ARP_SPECS,
        Request::Ndp => &NDP_SPECS,
    });
}

/// Appends the body of a [`Lease`] action, after its type and length.
pub(super) fn put_lease(lease: &Lease, pcp_bit: Option<u8>, to: &mut impl BufMut) {
    put_learn_header(lease.table, lease.cookie, lease.hard_timeout, to);
    to.put_slice(&lease_specs(pcp_bit));
}

pub(super) fn put_learn_header(table: u8, cookie: Cookie, hard_timeout: u16, to: &mut impl BufMut) {
    to.put_u32(NICIRA);
    to.put_u16(LEARN);
    to.put_u16(0); // idle_timeout
    to.put_u16(hard_timeout);
    to.put_u16(PRIORITY);
    to.put_u64(cookie.0);
    to.put_u16(DELETE_LEARNED);
    to.put_u8(table);
    to.put_bytes(0, 5); // padding and the two FIN timeouts
}

/// Decodes an action written by [`put_learn`] or [`put_lease`], or an [`ExtraAction::OwnsFlows`].
/// Returns `None` for anything else.
pub(super) fn read_learn(body: &Reader<'_>) -> Option<Action> {
    let mut fields = body.clone();
    fields.skip(8).ok()?; // experimenter, subtype and idle timeout
    let hard_timeout = fields.u16().ok()?;
    fields.skip(2).ok()?; // priority
    let cookie = Cookie(fields.u64().ok()?);
    fields.skip(2).ok()?; // flags
    let table = fields.u8().ok()?;

    // Re-encode the header to check that the skipped fields have the values that we write.
    let mut header = Vec::new();
    put_learn_header(table, cookie, hard_timeout, &mut header);
    let specs = body.rest().strip_prefix(header.as_slice())?;

    if specs.is_empty() && hard_timeout == 0 {
        return Some(ExtraAction::OwnsFlows(table, cookie).into());
    }
    let request = if specs == ARP_SPECS {
        Request::Arp
    } else if specs == NDP_SPECS {
        Request::Ndp
    } else if is_lease(specs) {
        let lease = Lease {
            table,
            cookie,
            hard_timeout,
        };
        return Some(lease.into());
    } else {
        return None;
    };
    Some(Action::Learn(LearnReply {
        request,
        table,
        cookie,
        hard_timeout,
    }))
}
