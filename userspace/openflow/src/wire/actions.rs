//! Encodes and decodes a flow's instructions and actions (OpenFlow 1.3 sections 7.2.4 and 7.2.5).
//!
//! A [`Lease`] is a `learn` action that installs an expiring flow. A [lasting](crate::lasting) flow
//! is one that ovnkube-node's `replace-flows` cannot delete, although it may still expire. It is
//! written as two flows, one for each value of a VLAN priority bit.

use std::net::IpAddr;

use bytes::{BufMut, BytesMut};

use super::{
    NICIRA,
    fields::{Field, VLAN_VID, hex, port_from_number, port_number, reserved_port_name},
    learn::{is_second_half, put_learn, put_learn_header, put_lease, read_learn},
    meter::{put_controller, read_controller},
    padding,
    reader::{Reader, WireError},
    writer::{EncodeError, with_length},
};
use crate::{extra_action::ExtraAction, flow::Action, lease::Lease};

// Instruction types (`OFPIT_*`).
const GOTO_TABLE: u16 = 1;
pub(super) const APPLY_ACTIONS: u16 = 4;

// Action types (`OFPAT_*`).
const OUTPUT: u16 = 0;
const PUSH_VLAN: u16 = 17;
const POP_VLAN: u16 = 18;
const GROUP: u16 = 22;
pub(super) const SET_FIELD: u16 = 25;
pub(super) const EXPERIMENTER: u16 = 0xffff;

/// `NXAST_CONTROLLER`: a packet-in to the connections with a given controller ID.
const CONTROLLER: u16 = 20;
/// `NXAST_RESUBMIT_TABLE`: a lookup in another table.
const RESUBMIT: u16 = 14;
/// `NXAST_EXIT`: stops executing actions.
const EXIT: u16 = 17;
/// `NXAST_CLONE`: runs actions on a copy of the frame.
const CLONE: u16 = 42;
/// `OFPP_IN_PORT`: a resubmit keeps the frame's ingress port.
const IN_PORT: u16 = 0xfff8;
/// `OFPR_ACTION`: the reason code for packet-ins sent by a flow action.
const BY_ACTION: u8 = 1;

// The body lengths of Nicira actions, which exclude the four bytes for the type and length.
const SIMPLE_BODY_LEN: usize = 12;
const CLONE_BODY_LEN: usize = 44;

// Reserved ports (`OFPP_*`).
const NORMAL: u32 = 0xffff_fffa;
const FLOOD: u32 = 0xffff_fffb;
const ALL: u32 = 0xffff_fffc;

/// Appends the actions as a single apply-actions instruction. Nothing is written for an empty list,
/// which means drop. If `is_lasting` is set, leases are learnt as lasting flows.
pub(super) fn put_actions(
    actions: &[Action],
    is_lasting: bool,
    to: &mut BytesMut,
) -> Result<(), EncodeError> {
    if actions.is_empty() {
        return Ok(());
    }
    with_length(to, |to| {
        to.put_u16(APPLY_ACTIONS);
        to.put_bytes(0, 2 + 4); // length, filled in by `with_length`, and padding
        for action in actions {
            match action {
                Action::Output(port) => put_output(port_number(*port), to),
                Action::Normal => put_output(NORMAL, to),
                Action::Flood => put_output(FLOOD, to),
                Action::PopVlan => {
                    to.put_u16(POP_VLAN);
                    to.put_u16(8); // length
                    to.put_bytes(0, 4); // padding
                }
                Action::Controller { id, max_len } => {
                    to.put_u16(EXPERIMENTER);
                    to.put_u16(16); // length
                    to.put_u32(NICIRA);
                    to.put_u16(CONTROLLER);
                    to.put_u16(*max_len);
                    to.put_u16(*id);
                    to.put_u8(BY_ACTION);
                    to.put_u8(0); // padding
                }
                Action::MeteredController { id, max_len, meter } => {
                    put_metered_controller(*id, *max_len, *meter, to)?;
                }
                Action::Resubmit(table) => {
                    put_resubmit(*table, to);
                }
                Action::Learn(learn) => {
                    with_length(to, |to| {
                        to.put_u16(EXPERIMENTER);
                        to.put_u16(0); // length, filled in by `with_length`
                        put_learn(learn, to);
                        Ok(())
                    })?;
                }
                Action::Other(text) => {
                    put_other(text, is_lasting, to)?;
                }
            }
        }
        Ok(())
    })
    .map(drop)
}

pub(super) fn put_metered_controller(
    id: u16,
    max_len: u16,
    meter: u32,
    to: &mut BytesMut,
) -> Result<(), EncodeError> {
    with_length(to, |to| {
        to.put_u16(EXPERIMENTER);
        to.put_u16(0); // length, filled in by `with_length`
        put_controller(id, max_len, meter, to);
        Ok(())
    })
    .map(drop)
}

/// Appends an [`Action::Other`], whose text must be an [`ExtraAction`] or a [`Lease`].
fn put_other(text: &str, is_lasting: bool, to: &mut BytesMut) -> Result<(), EncodeError> {
    if let Some(action) = ExtraAction::parse(text) {
        return put_extra_action(action, to);
    }
    let lease = Lease::parse(text).ok_or_else(|| EncodeError(text.to_owned()))?;
    // A lasting lease needs one `learn` for each value of the VLAN priority (PCP) bit.
    let pcp_bits: &[_] = if is_lasting {
        &[Some(0), Some(1)]
    } else {
        &[None]
    };
    for pcp_bit in pcp_bits {
        with_length(to, |to| {
            to.put_u16(EXPERIMENTER);
            to.put_u16(0); // length, filled in by `with_length`
            put_lease(&lease, *pcp_bit, to);
            Ok(())
        })?;
    }
    Ok(())
}

pub(super) fn put_extra_action(action: ExtraAction, to: &mut BytesMut) -> Result<(), EncodeError> {
    match action {
        ExtraAction::All => put_output(ALL, to),
        ExtraAction::Exit => {
            to.put_u16(EXPERIMENTER);
            to.put_u16(16); // length
            to.put_u32(NICIRA);
            to.put_u16(EXIT);
            to.put_bytes(0, 6); // padding
        }
        ExtraAction::PushVlan => {
            to.put_u16(PUSH_VLAN);
            to.put_u16(8); // length
            to.put_u16(0x8100); // 802.1Q
            to.put_u16(0); // padding
        }
        ExtraAction::SetVlanVid(vid) => put_set_field(VLAN_VID, &vid.to_be_bytes(), to)?,
        ExtraAction::CloneResubmits(tables) => {
            to.put_u16(EXPERIMENTER);
            to.put_u16(48); // length: this header and two resubmits, 16 bytes each
            to.put_u32(NICIRA);
            to.put_u16(CLONE);
            to.put_bytes(0, 6); // padding
            for table in tables {
                put_resubmit(table, to);
            }
        }
        // A `learn` without fields. When this flow is deleted, Open vSwitch also deletes the flows
        // with this table and cookie.
        ExtraAction::OwnsFlows(table, cookie) => {
            to.put_u16(EXPERIMENTER);
            to.put_u16(32); // length
            let hard_timeout = 0;
            put_learn_header(table, cookie, hard_timeout, to);
        }
    }
    Ok(())
}

fn put_output(port: u32, to: &mut BytesMut) {
    to.put_u16(OUTPUT);
    to.put_u16(16); // length
    to.put_u32(port);
    to.put_bytes(0, 8); // max_len and padding
}

pub(super) fn put_set_field(
    field: u32,
    value: &[u8],
    to: &mut BytesMut,
) -> Result<(), EncodeError> {
    with_length(to, |to| {
        to.put_u16(SET_FIELD);
        to.put_u16(0); // length, filled in by `with_length`
        to.put_u32(field);
        to.put_slice(value);
        to.put_bytes(0, padding(value.len()));
        Ok(())
    })
    .map(drop)
}

pub(super) fn put_resubmit(table: u8, to: &mut BytesMut) {
    to.put_u16(EXPERIMENTER);
    to.put_u16(16); // length
    to.put_u32(NICIRA);
    to.put_u16(RESUBMIT);
    to.put_u16(IN_PORT);
    to.put_u8(table);
    to.put_bytes(0, 3); // padding
}

/// Decodes all remaining instructions into a flat list of actions. Actions without an [`Action`]
/// variant become [`Action::Other`], using ovs-ofctl(8) syntax for common ones and the type and raw
/// bytes otherwise.
pub(super) fn read_actions(mut reader: Reader<'_>) -> Result<Vec<Action>, WireError> {
    let mut actions = Vec::new();
    while !reader.rest().is_empty() {
        let (kind, mut body) = read_tlv("an instruction", &mut reader)?;
        match kind {
            APPLY_ACTIONS => {
                body.skip(4)?; // padding
                actions.extend(body.read_all(read_next_action)?.into_iter().flatten());
            }
            GOTO_TABLE => {
                let table = format!("goto_table:{}", body.u8()?);
                actions.push(Action::Other(table.into()));
            }
            _ => {
                let instruction = format!("instruction({kind},{})", hex(body.rest()));
                actions.push(Action::Other(instruction.into()));
            }
        }
    }
    Ok(actions)
}

/// Decodes the next action. A lasting lease is encoded as two `learn` actions but decoded as one,
/// so this returns `None` for the second.
fn read_next_action(reader: &mut Reader<'_>) -> Result<Option<Action>, WireError> {
    let (kind, body) = read_tlv("an action", reader)?;
    if kind == EXPERIMENTER && is_second_half(&body) {
        return Ok(None);
    }
    read_action(kind, body).map(Some)
}

pub(super) fn read_action(kind: u16, mut body: Reader<'_>) -> Result<Action, WireError> {
    let text = match kind {
        OUTPUT => {
            let number = body.u32()?;
            let max_len = body.u16()?;
            return Ok(output_action(number, max_len));
        }
        PUSH_VLAN => format!("push_vlan:{:#06x}", body.u16()?),
        POP_VLAN => return Ok(Action::PopVlan),
        GROUP => format!("group:{}", body.u32()?),
        SET_FIELD => {
            let field = Field::read(&mut body)?;
            match field.vlan_vid() {
                Some(vid) => format!("set_field:{vid}->vlan_vid"),
                None => {
                    let (name, value) = field.text();
                    format!("set_field:{value}->{name}")
                }
            }
        }
        _ => match read_nicira_action(kind, &body) {
            Some(action) => return Ok(action),
            None => format!("action({kind},{})", hex(body.rest())),
        },
    };
    Ok(Action::Other(text.into()))
}

impl Action {
    /// Returns `ADDRESS` if this action was read from a bridge, and is `ct(nat(src=ADDRESS))`.
    #[must_use]
    pub fn snat_address(&self) -> Option<IpAddr> {
        // The raw bytes of `NXAST_CT`, and of `NXAST_NAT` up to its flags.
        const CT: &str = "action(65535,0x23200023";
        const NAT: &str = "0000232000240000";
        const FLAG_SRC: u128 = 1;
        const HAS_IPV4_MIN: u128 = 1;
        const HAS_IPV6_MIN: u128 = 4;

        let Self::Other(text) = self else { return None };
        let (_, nat) = text.strip_prefix(CT)?.split_once(NAT)?;
        let field = |offset: usize, len: usize| {
            u128::from_str_radix(nat.get(2 * offset..2 * (offset + len))?, 16).ok()
        };
        let (flags, range) = (field(0, 2)?, field(2, 2)?);
        match (flags & FLAG_SRC, range & (HAS_IPV4_MIN | HAS_IPV6_MIN)) {
            (FLAG_SRC, HAS_IPV4_MIN) => Some(IpAddr::V4(u32::try_from(field(4, 4)?).ok()?.into())),
            (FLAG_SRC, HAS_IPV6_MIN) => Some(IpAddr::V6(field(4, 16)?.into())),
            _ => None,
        }
    }
}

/// Returns the action that outputs to the port `number`, which may be a reserved port.
fn output_action(number: u32, max_len: u16) -> Action {
    if number == NORMAL {
        return Action::Normal;
    }
    if number == FLOOD {
        return Action::Flood;
    }
    if let Some(port) = port_from_number(number) {
        return Action::Output(port);
    }
    let text = match reserved_port_name(number) {
        Some("CONTROLLER") => format!("CONTROLLER:{max_len}"),
        Some(name) => name.to_owned(),
        None => format!("output:{number}"),
    };
    Action::Other(text.into())
}

/// Decodes a Nicira action. Returns `None` unless an [`Action`] represents it exactly.
fn read_nicira_action(kind: u16, body: &Reader<'_>) -> Option<Action> {
    if kind != EXPERIMENTER {
        return None;
    }
    if let Some(learn) = read_learn(body) {
        return Some(learn);
    }
    if let Some(controller) = read_controller(body) {
        return Some(controller);
    }
    let mut fields = body.clone();
    let body_length = body.rest().len();
    let experimenter = fields.u32().ok()?;
    let subtype = fields.u16().ok()?;
    match (body_length, experimenter, subtype) {
        (SIMPLE_BODY_LEN, NICIRA, EXIT) => Some(ExtraAction::Exit.into()),
        (SIMPLE_BODY_LEN, NICIRA, CONTROLLER) => {
            let max_len = fields.u16().ok()?;
            let id = fields.u16().ok()?;
            let reason = fields.u8().ok()?;
            if reason != BY_ACTION {
                return None;
            }
            Some(Action::Controller { id, max_len })
        }
        (SIMPLE_BODY_LEN, NICIRA, RESUBMIT) => {
            let in_port = fields.u16().ok()?;
            let table = fields.u8().ok()?;
            if in_port != IN_PORT {
                return None;
            }
            Some(Action::Resubmit(table))
        }
        (CLONE_BODY_LEN, NICIRA, CLONE) => read_clone(body.rest()),
        _ => None,
    }
}

/// Decodes the body of a `clone` action. Returns `None` unless it holds exactly two resubmits.
fn read_clone(body: &[u8]) -> Option<Action> {
    // The offsets of the resubmits in the body, and of the table number in each resubmit.
    const FIRST_RESUBMIT: usize = 12;
    const SECOND_RESUBMIT: usize = 28;
    const TABLE_OFFSET: usize = 12;

    let first_table = *body.get(FIRST_RESUBMIT + TABLE_OFFSET)?;
    let second_table = *body.get(SECOND_RESUBMIT + TABLE_OFFSET)?;
    let clone = ExtraAction::CloneResubmits([first_table, second_table]);
    // Re-encode the action to check that the clone contains nothing else.
    let mut reencoded = BytesMut::new();
    put_extra_action(clone, &mut reencoded).ok()?;
    if reencoded.ends_with(body) {
        Some(clone.into())
    } else {
        None
    }
}

/// Reads the type and body of an action or instruction. Its length must be a multiple of eight.
pub(super) fn read_tlv<'a>(
    what: &'static str,
    reader: &mut Reader<'a>,
) -> Result<(u16, Reader<'a>), WireError> {
    let kind = reader.u16()?;
    let length = reader.u16()?;
    if length == 0 || !length.is_multiple_of(8) {
        return Err(WireError { what });
    }
    let header_len = 4;
    Ok((kind, reader.sub_reader(what, length, header_len)?))
}
