//! Encodes and decodes the match and the actions of a [`PipelineFlow`].
//!
//! Pipeline flows are the flows in OVN's integration bridge, which match on registers and metadata.
//! Each field starts with a 32-bit OXM (or NXM) header: class (16 bits), field number (7), mask
//! flag (1) and length (8).

use bytes::{BufMut, BytesMut};

use super::{
    actions::{
        APPLY_ACTIONS, SET_FIELD, put_extra_action, put_metered_controller, put_resubmit,
        put_set_field, read_action, read_actions, read_tlv,
    },
    fields::{
        self, ETH_DST, ETH_TYPE, basic_oxm_header, decode_unsigned, put_match_with, read_fields,
        read_match,
    },
    flow_header::FlowHeader,
    reader::{Reader, WireError},
    writer::{EncodeError, with_length},
};
use crate::{
    extra_action::ExtraAction,
    flow::{Action, Flow},
    matching::Match,
    pipeline_flow::{CONTROLLER_ID, Field, Fields, PipelineAction, PipelineFlow},
};

const CLASS_SHIFT: u32 = 16;
const FIELD_SHIFT: u32 = 9;
const CLASS_NXM_1: u32 = 1;
const REG_LEN: u32 = 4;

const METADATA: u32 = basic_oxm_header(/* field number */ 2, /* length */ 8);
/// The NXM header for `reg0`. For other registers, the index is stored in the `REG_INDEX_MASK` bits.
const REG0: u32 = CLASS_NXM_1 << CLASS_SHIFT | REG_LEN;
const REG_INDEX_MASK: u32 = 0xf << FIELD_SHIFT;

/// The `max_len` of a packet-in: an Ethernet header. Open vSwitch sends the whole packet anyway.
const PACKET_IN_MAX_LEN: u16 = 14;

/// Returns a field's OXM header, and its length in bytes.
fn oxm_header(field: Field) -> Result<(u32, u8), EncodeError> {
    let header = match field {
        Field::Metadata => METADATA,
        Field::EthDst => ETH_DST,
        Field::EthType => ETH_TYPE,
        Field::Reg(number) => REG0 | u32::from(number) << FIELD_SHIFT,
        Field::Other => return Err(EncodeError("an unknown field".to_owned())),
    };
    // The lowest byte of the header is the length.
    Ok((header, header as u8))
}

fn decode_field(field: &fields::Field<'_>) -> (Field, u64) {
    let decoded = match field.header {
        METADATA => Field::Metadata,
        ETH_DST => Field::EthDst,
        ETH_TYPE => Field::EthType,
        header if header & !REG_INDEX_MASK == REG0 => {
            Field::Reg(((header & REG_INDEX_MASK) >> FIELD_SHIFT) as u8)
        }
        _ => Field::Other,
    };
    (decoded, decode_unsigned(field.payload).unwrap_or_default())
}

/// Appends a match and its padding, and returns the length without the padding.
pub(super) fn put_fields(fields: &Fields, to: &mut BytesMut) -> Result<u16, EncodeError> {
    let mut encoded = BytesMut::new();
    for (field, value) in fields {
        let (header, length) = oxm_header(*field)?;
        encoded.put_u32(header);
        encoded.put_uint(*value, length.into());
    }
    put_match_with(&Match::default(), None, &encoded, to)
}

pub(super) fn put_pipeline_actions(
    actions: &[PipelineAction],
    to: &mut BytesMut,
) -> Result<(), EncodeError> {
    with_length(to, |to| {
        to.put_u16(APPLY_ACTIONS);
        to.put_bytes(0, 2 + 4); // length, filled in by `with_length`, and padding
        actions.iter().try_for_each(|action| put_action(action, to))
    })
    .map(drop)
}

fn put_action(action: &PipelineAction, to: &mut BytesMut) -> Result<(), EncodeError> {
    match action {
        PipelineAction::Resubmit(table) => put_resubmit(*table, to),
        PipelineAction::Set(field, value) => {
            let (header, length) = oxm_header(*field)?;
            let mut bytes = Vec::new();
            bytes.put_uint(*value, length.into());
            put_set_field(header, &bytes, to)?;
        }
        PipelineAction::PacketIn { meter } => {
            put_metered_controller(CONTROLLER_ID, PACKET_IN_MAX_LEN, *meter, to)?;
        }
        PipelineAction::Exit => put_extra_action(ExtraAction::Exit, to)?,
        PipelineAction::OwnsFlows(table, cookie) => {
            let delete_dependent_flows_on_removal = ExtraAction::OwnsFlows(*table, *cookie);
            put_extra_action(delete_dependent_flows_on_removal, to)?;
        }
    }
    Ok(())
}

impl PipelineFlow {
    /// Converts this to the flow that a dump would return. Returns `None` if it cannot be encoded.
    #[must_use]
    pub fn to_flow(&self) -> Option<Flow> {
        let mut bytes = BytesMut::new();
        put_fields(&self.fields, &mut bytes).ok()?;
        put_pipeline_actions(&self.actions, &mut bytes).ok()?;
        let mut reader = Reader::new("a flow", &bytes);
        Some(Flow {
            cookie: self.cookie,
            table: self.table,
            priority: self.priority,
            matches: read_match(&mut reader).ok()?,
            actions: read_actions(reader).ok()?,
        })
    }
}

/// Decodes the registers and the Ethernet type of a packet-in (OpenFlow 1.3 section 7.4.1). The
/// rest of the packet belongs to a tenant, and is not read.
pub(super) fn read_packet_in(mut body: Reader<'_>) -> Result<Fields, WireError> {
    // Skip the buffer ID, packet length, reason, table and cookie.
    body.skip(4 + 2 + 1 + 1 + 8)?;
    let mut fields: Fields = read_fields(&mut body)?.iter().map(decode_field).collect();
    // Skip the padding and both MACs.
    body.skip(2 + 12)?;
    fields.insert(Field::EthType, body.u16()?.into());
    Ok(fields)
}

/// Decodes the rest of a flow, starting at its match. Only set-field and resubmit actions are kept.
pub(super) fn read_pipeline_flow(
    header: FlowHeader,
    mut reader: Reader<'_>,
) -> Result<PipelineFlow, WireError> {
    let fields = read_fields(&mut reader)?.iter().map(decode_field).collect();
    let mut actions = Vec::new();
    for (kind, mut body) in reader.read_all(|reader| read_tlv("an instruction", reader))? {
        if kind != APPLY_ACTIONS {
            continue;
        }
        body.skip(4)?; // padding
        for (kind, mut body) in body.read_all(|reader| read_tlv("an action", reader))? {
            if kind == SET_FIELD {
                let (field, value) = decode_field(&fields::Field::read(&mut body)?);
                actions.push(PipelineAction::Set(field, value));
            } else if let Action::Resubmit(table) = read_action(kind, body)? {
                actions.push(PipelineAction::Resubmit(table));
            }
        }
    }
    Ok(PipelineFlow {
        table: header.table,
        priority: header.priority,
        cookie: header.cookie,
        fields,
        actions,
    })
}
