//! Encodes and decodes a flow's instructions and actions (OpenFlow 1.3 sections 7.2.4 and 7.2.5).

use bytes::{BufMut, BytesMut};

use super::{
    NICIRA,
    fields::{Field, hex, number, port, reserved},
    learn::{put_learn, put_lease, read_learn},
    meter::{put_controller, read_controller},
    reader::{Reader, WireError},
    writer::{Unwritable, with_length},
};
use crate::{Action, Lease};

const GOTO_TABLE: u16 = 1;
pub(super) const APPLY_ACTIONS: u16 = 4;

const OUTPUT: u16 = 0;
const PUSH_VLAN: u16 = 17;
const POP_VLAN: u16 = 18;
const GROUP: u16 = 22;
pub(super) const SET_FIELD: u16 = 25;
const EXPERIMENTER: u16 = 0xffff;

/// `NXAST_CONTROLLER`: a packet-in to the connections with a given controller ID.
const CONTROLLER: u16 = 20;
/// `NXAST_RESUBMIT_TABLE`: a lookup in another table.
const RESUBMIT: u16 = 14;
/// `OFPP_IN_PORT`: a resubmit keeps the frame's ingress port.
const IN_PORT: u16 = 0xfff8;
/// `OFPR_ACTION`: the reason of a packet-in that a flow's action sends.
const BY_ACTION: u8 = 1;

const NORMAL: u32 = 0xffff_fffa;
const FLOOD: u32 = 0xffff_fffb;

/// Appends the actions as one apply-actions instruction. An empty list appends nothing, which drops
/// the frame.
pub(super) fn put_actions(actions: &[Action], to: &mut BytesMut) -> Result<(), Unwritable> {
    if actions.is_empty() {
        return Ok(());
    }
    with_length(to, 2, |to| {
        to.put_u16(APPLY_ACTIONS);
        to.put_bytes(0, 6);
        for action in actions {
            let port = match action {
                Action::Output(port) => number(*port),
                Action::Normal => NORMAL,
                Action::Flood => FLOOD,
                Action::PopVlan => {
                    to.put_u16(POP_VLAN);
                    to.put_u16(8);
                    to.put_bytes(0, 4);
                    continue;
                }
                Action::Controller { id, max_len } => {
                    to.put_u16(EXPERIMENTER);
                    to.put_u16(16);
                    to.put_u32(NICIRA);
                    to.put_u16(CONTROLLER);
                    to.put_u16(*max_len);
                    to.put_u16(*id);
                    to.put_u8(BY_ACTION);
                    to.put_u8(0);
                    continue;
                }
                Action::MeteredController { id, max_len, meter } => {
                    with_length(to, 2, |to| {
                        to.put_u32(u32::from(EXPERIMENTER) << 16);
                        put_controller(*id, *max_len, *meter, to);
                        Ok(())
                    })?;
                    continue;
                }
                Action::Resubmit(table) => {
                    put_resubmit(*table, to);
                    continue;
                }
                Action::Learn(learn) => {
                    with_length(to, 2, |to| {
                        to.put_u32(u32::from(EXPERIMENTER) << 16);
                        put_learn(learn, to);
                        Ok(())
                    })?;
                    continue;
                }
                Action::Other(text) => {
                    let lease = Lease::parse(text).ok_or_else(|| Unwritable(text.to_string()))?;
                    with_length(to, 2, |to| {
                        to.put_u32(u32::from(EXPERIMENTER) << 16);
                        put_lease(&lease, to);
                        Ok(())
                    })?;
                    continue;
                }
            };
            to.put_u16(OUTPUT);
            to.put_u16(16);
            to.put_u32(port);
            to.put_bytes(0, 8);
        }
        Ok(())
    })
    .map(drop)
}

pub(super) fn put_resubmit(table: u8, to: &mut BytesMut) {
    to.put_u16(EXPERIMENTER);
    to.put_u16(16);
    to.put_u32(NICIRA);
    to.put_u16(RESUBMIT);
    to.put_u16(IN_PORT);
    to.put_u8(table);
    to.put_bytes(0, 3);
}

/// Decodes all remaining instructions into one list of actions. An action without an [`Action`] variant
/// becomes [`Action::Other`]: in ovs-ofctl(8) syntax if it is common, else as its type and bytes.
pub(super) fn read_actions(mut reader: Reader<'_>) -> Result<Vec<Action>, WireError> {
    let mut actions = Vec::new();
    while !reader.rest().is_empty() {
        let (kind, mut body) = tlv("an instruction", &mut reader)?;
        match kind {
            APPLY_ACTIONS => {
                body.skip(4)?;
                actions.extend(body.all(action)?);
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

fn action(reader: &mut Reader<'_>) -> Result<Action, WireError> {
    let (kind, mut body) = tlv("an action", reader)?;
    let text = match kind {
        OUTPUT => {
            let (to, max_len) = (body.u32()?, body.u16()?);
            match (to, port(to), reserved(to)) {
                (NORMAL, ..) => return Ok(Action::Normal),
                (FLOOD, ..) => return Ok(Action::Flood),
                (_, Some(port), _) => return Ok(Action::Output(port)),
                (.., Some("CONTROLLER")) => format!("CONTROLLER:{max_len}"),
                (.., Some(name)) => name.to_owned(),
                _ => format!("output:{to}"),
            }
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
        _ => match nicira(kind, &body) {
            Some(action) => return Ok(action),
            None => format!("action({kind},{})", hex(body.rest())),
        },
    };
    Ok(Action::Other(text.into()))
}

/// Decodes a Nicira action; `None` unless an [`Action`] represents it exactly.
fn nicira(kind: u16, body: &Reader<'_>) -> Option<Action> {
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
    let head = (body.rest().len(), fields.u32().ok()?, fields.u16().ok()?);
    let (first, second, third) = (fields.u16().ok()?, fields.u16().ok()?, fields.u8().ok()?);
    match head {
        (12, NICIRA, CONTROLLER) if third == BY_ACTION => Some(Action::Controller {
            id: second,
            max_len: first,
        }),
        (12, NICIRA, RESUBMIT) if first == IN_PORT => {
            Some(Action::Resubmit(second.to_be_bytes()[0]))
        }
        _ => None,
    }
}

/// Reads the type and body of an action or instruction. Its length must be a multiple of eight.
fn tlv<'a>(what: &'static str, reader: &mut Reader<'a>) -> Result<(u16, Reader<'a>), WireError> {
    let (kind, length) = (reader.u16()?, reader.u16()?);
    if length == 0 || !length.is_multiple_of(8) {
        return Err(WireError { what });
    }
    Ok((kind, reader.inner(what, length, 4)?))
}
