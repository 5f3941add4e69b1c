//! Encodes the match and the actions of a [`RewriteFlow`].

use std::net::IpAddr;

use bytes::{BufMut, BytesMut};

use super::{
    actions::{APPLY_ACTIONS, put_resubmit, put_set_field},
    fields::{ETH_DST, HAS_MASK, VLAN_VID, basic_oxm_header, put_match_with},
    writer::{EncodeError, with_length},
};
use crate::{
    lasting::Tci,
    rewrite_flow::{Rewrite, RewriteFlow},
};

// Class and field numbers for OXM and NXM headers.
const CLASS_NXM_1: u32 = 0x0001;
const FIELD_REG15: u32 = 15;
const FIELD_IPV4_DST: u32 = 12;
const FIELD_IPV6_DST: u32 = 27;
// Field lengths in bytes. A mask doubles the length.
const REGISTER_LEN: u32 = 4;
const IPV4_LEN: u32 = 4;
const IPV6_LEN: u32 = 16;

/// The NXM header for `reg15`, which marks packets that have already hit a `Rewrite::Once` flow.
/// The register is free to use: OVN-Kubernetes only uses `reg0`, and patch ports clear all
/// registers.
const REG15: u32 = CLASS_NXM_1 << 16 | FIELD_REG15 << 9 | REGISTER_LEN;
/// The value of `reg15` in a marked packet.
const MARKED: [u8; 4] = 1_u32.to_be_bytes();
const IPV4_DST_MASKED: u32 = basic_oxm_header(FIELD_IPV4_DST, 2 * IPV4_LEN) | HAS_MASK;
const IPV6_DST_MASKED: u32 = basic_oxm_header(FIELD_IPV6_DST, 2 * IPV6_LEN) | HAS_MASK;

/// Appends the flow's match. `tci` is an additional match on the VLAN tag.
pub(super) fn put_rewrite_match(
    flow: &RewriteFlow,
    tci: Option<Tci>,
    buffer: &mut BytesMut,
) -> Result<(), EncodeError> {
    let mut extra_fields = BytesMut::new();
    match flow.destination {
        Some((IpAddr::V4(address), prefix_len)) => {
            let mask = !u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
            extra_fields.put_u32(IPV4_DST_MASKED);
            extra_fields.put_u32(address.to_bits() & mask);
            extra_fields.put_u32(mask);
        }
        Some((IpAddr::V6(address), prefix_len)) => {
            let mask = !u128::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
            extra_fields.put_u32(IPV6_DST_MASKED);
            extra_fields.put_u128(address.to_bits() & mask);
            extra_fields.put_u128(mask);
        }
        None => {}
    }
    if let Rewrite::Once(_) = flow.action {
        // Match only unmarked packets, so that the resubmit cannot loop.
        extra_fields.put_u32(REG15);
        extra_fields.put_u32(0);
        if flow.matches.dl_vlan.is_none() && tci.is_none() {
            // A flow without a VLAN applies only to untagged frames.
            extra_fields.put_u32(VLAN_VID);
            extra_fields.put_u16(0);
        }
    }
    put_match_with(&flow.matches, tci, &extra_fields, buffer).map(drop)
}

/// Appends the flow's actions.
pub(super) fn put_rewrite_actions(
    flow: &RewriteFlow,
    buffer: &mut BytesMut,
) -> Result<(), EncodeError> {
    match flow.action {
        Rewrite::Keep => Ok(()),
        Rewrite::Destination(mac) => {
            put_instruction(buffer, |buffer| put_set_field(ETH_DST, &mac.0, buffer))
        }
        // Mark the packet, run it through `table`, then look it up in the flow's own table again.
        Rewrite::Once(table) => put_instruction(buffer, |buffer| {
            put_set_field(REG15, &MARKED, buffer)?;
            put_resubmit(table, buffer);
            if table != flow.table {
                put_resubmit(flow.table, buffer);
            }
            Ok(())
        }),
    }
}

/// Appends an apply-actions instruction that contains the actions written by `put_actions`.
fn put_instruction(
    buffer: &mut BytesMut,
    put_actions: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    with_length(buffer, |buffer| {
        buffer.put_u16(APPLY_ACTIONS);
        // The length, which `with_length` fills in, and padding.
        buffer.put_bytes(0, 6);
        put_actions(buffer)
    })
    .map(drop)
}
