//! Decodes the messages that a bridge sends.

use bytes::BytesMut;
use neighsteer_common::ids::{Mac, OfPort};

use super::{
    EXPERIMENTER, FLOW_MONITOR, FLOWS, METER_CONFIGS, METERS, MULTIPART_EXPERIMENTER, NO_FLOOD,
    ONF, PORTS, Version,
    actions::read_actions,
    error_names,
    fields::read_match,
    flow_header::FlowHeader,
    meter::{MeterConfig, read_config},
    pipeline::{read_packet_in, read_pipeline_flow},
    reader::{Reader, WireError},
};
use crate::{
    description::{Meter, PortDescription},
    event::{FlowEvent, FrameCopy, PortEvent},
    flow::{Flow, InstalledFlow},
    ids::{Cookie, Port},
    lasting::strip_pcp_match,
    pipeline_flow::PipelineEvent,
};

/// The message header length in bytes.
const HEADER_LEN: u16 = 8;

// Message types (`OFPT_*`).
const HELLO: u8 = 0;
const ERROR: u8 = 1;
const ECHO_REQUEST: u8 = 2;
const ECHO_REPLY: u8 = 3;
const PACKET_IN: u8 = 10;
const PORT_STATUS: u8 = 12;
const MULTIPART_REPLY_1_0: u8 = 17;
const MULTIPART_REPLY_1_3: u8 = 19;

// Flow monitor event types.
const ADDED: u16 = 0;
const DELETED: u16 = 1;
const MODIFIED: u16 = 2;
const ABBREVIATED: u16 = 3;

// ONF experimenter message types.
const FLOW_MONITOR_PAUSED: u32 = 1871;
const FLOW_MONITOR_RESUMED: u32 = 1872;

/// The flag that is set on every part of a multipart reply except the last.
const REPLY_MORE: u16 = 1;

/// A decoded message with its header fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The xid of the request that the message answers. An unsolicited message has 0 or the
    /// bridge's own xid.
    pub xid: u32,
    /// Whether more parts of this multipart reply follow.
    pub more: bool,
    /// The message's content.
    pub message: Message,
}

/// The content of a message from a bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A bitmap of the OpenFlow versions that the bridge supports, indexed by wire version.
    Hello(u32),
    /// A request failed. Holds the OpenFlow error's name.
    Error(String),
    /// An echo request, whose payload the reply must repeat.
    EchoRequest(Vec<u8>),
    /// The answer to our own echo request.
    EchoReply,
    /// One part of a flow dump.
    Flows(Vec<InstalledFlow>),
    /// One part of a port list, excluding LOCAL. Each entry holds the description, MAC and
    /// `OFPPC_*` flags.
    Ports(Vec<(PortDescription, Mac, u32)>),
    /// One part of a reply with meter statistics.
    Meters(Vec<Meter>),
    /// One part of a reply with meter settings.
    MeterConfigs(Vec<MeterConfig>),
    /// Updates from a flow monitor.
    FlowEvents(Vec<FlowEvent>),
    /// A port status message. Empty for the LOCAL port.
    PortEvents(Vec<PortEvent>),
    /// A packet-in.
    Frame(FrameCopy),
    /// Any other message, such as a barrier reply, or a packet-in from a reserved port other than
    /// LOCAL.
    Other,
}

impl Received {
    /// Removes and decodes the next message from `stream`. Returns `None` if more data is needed.
    ///
    /// # Errors
    /// Fails if the message is malformed. The stream cannot be read any further.
    pub fn take(stream: &mut BytesMut) -> Result<Option<Self>, WireError> {
        Self::take_with(stream, None)
    }

    /// Like [`take`](Self::take), but if `pipeline_events` is set, flows and packet-ins are appended
    /// to it and the returned message is `Other`.
    pub(crate) fn take_with(
        stream: &mut BytesMut,
        pipeline_events: Option<&mut Vec<PipelineEvent>>,
    ) -> Result<Option<Self>, WireError> {
        let mut header = Reader::new("an OpenFlow message", stream);
        let malformed = header.error();
        let (Ok([version, kind]), Ok(length), Ok(xid)) =
            (header.array(), header.u16(), header.u32())
        else {
            return Ok(None);
        };
        if length < HEADER_LEN {
            return Err(malformed);
        }
        if stream.len() < length.into() {
            return Ok(None);
        }

        let bytes = stream.split_to(length.into());
        let mut body = Reader::new(malformed.what, &bytes);
        body.skip(HEADER_LEN.into())?;
        let mut more = false;
        if kind == HELLO {
            let message = Message::Hello(read_versions(version, body));
            return Ok(Some(Self { xid, more, message }));
        }

        let version = match version {
            1 => Version::V1_0,
            4 => Version::V1_3,
            _ => return Err(malformed),
        };
        let message = match (version, kind) {
            (_, ERROR) => Message::Error(error_names::name(version, body)?),
            (_, ECHO_REQUEST) => Message::EchoRequest(body.rest().to_vec()),
            (_, ECHO_REPLY) => Message::EchoReply,
            (Version::V1_0, MULTIPART_REPLY_1_0) | (Version::V1_3, MULTIPART_REPLY_1_3) => {
                let multipart_type = body.u16()?;
                more = body.u16()? & REPLY_MORE != 0;
                match pipeline_events {
                    Some(events) => {
                        events.extend(read_pipeline_part(multipart_type, body)?);
                        Message::Other
                    }
                    None => read_multipart(version, multipart_type, body)?,
                }
            }
            (Version::V1_0, PORT_STATUS) => read_port_status(body)?,
            (Version::V1_0, PACKET_IN) => read_packet_in_1_0(body)?,
            (Version::V1_3, PACKET_IN) => {
                if let Some(events) = pipeline_events {
                    events.push(PipelineEvent::PacketIn(read_packet_in(body)?));
                }
                Message::Other
            }
            (Version::V1_3, EXPERIMENTER) => match (body.u32(), body.u32()) {
                (Ok(ONF), Ok(FLOW_MONITOR_PAUSED)) => Message::FlowEvents(vec![FlowEvent::Paused]),
                (Ok(ONF), Ok(FLOW_MONITOR_RESUMED)) => {
                    Message::FlowEvents(vec![FlowEvent::Resumed])
                }
                _ => Message::Other,
            },
            _ => Message::Other,
        };
        Ok(Some(Self { xid, more, message }))
    }
}

/// Returns the versions offered by a HELLO as a bitmap indexed by wire version. A HELLO without a
/// bitmap offers every version up to `highest`.
fn read_versions(highest: u8, mut body: Reader<'_>) -> u32 {
    const BITMAP: u16 = 1;
    while let (Ok(kind), Ok(length)) = (body.u16(), body.u16()) {
        // OpenFlow 1.0 allows arbitrary bytes here, so tolerate malformed elements.
        let Ok(mut element) = body.sub_reader("an element of a HELLO", length, 4) else {
            break;
        };
        if let (BITMAP, Ok(bitmap)) = (kind, element.u32()) {
            return bitmap;
        }
        if body.skip(super::padding(length.into())).is_err() {
            break;
        }
    }
    // Set bits 0 to `highest`.
    u32::MAX >> 31_u8.saturating_sub(highest)
}

/// Decodes one part of a reply: "statistics" in OpenFlow 1.0 (section 5.3.5), "multipart" in 1.3
/// (7.3.5).
fn read_multipart(
    version: Version,
    multipart_type: u16,
    mut body: Reader<'_>,
) -> Result<Message, WireError> {
    if version == Version::V1_0 {
        return Ok(match multipart_type {
            PORTS => {
                let ports = body.read_all(read_port)?;
                Message::Ports(ports.into_iter().flatten().collect())
            }
            _ => Message::Other,
        });
    }
    body.skip(4)?; // Padding.
    Ok(match multipart_type {
        FLOWS => Message::Flows(body.read_all(read_flow_stats)?),
        METERS => Message::Meters(body.read_all(read_meter)?),
        METER_CONFIGS => Message::MeterConfigs(body.read_all(read_config)?),
        MULTIPART_EXPERIMENTER if (body.u32()?, body.u32()?) == (ONF, FLOW_MONITOR) => {
            let events = body.read_all(read_flow_event)?;
            Message::FlowEvents(events.into_iter().flatten().collect())
        }
        _ => Message::Other,
    })
}

/// Decodes one meter's statistics (OpenFlow 1.3 section 7.3.5.14).
fn read_meter(reader: &mut Reader<'_>) -> Result<Meter, WireError> {
    let number = reader.u32()?;
    let length = reader.u16()?;
    let mut reader = reader.sub_reader("a meter entry", length, 6)?;
    // Skip the padding, the flow, packet and byte counts, and the age.
    reader.skip(6 + 4 + 8 + 8 + 8)?;
    // Each band has a packet count and a byte count.
    let bands = reader.read_all(|band| Ok((band.u64()?, band.u64()?)))?;
    Ok(Meter {
        number,
        dropped: bands.iter().map(|(packets, _)| packets).sum(),
    })
}

/// Decodes one part of a flow dump or flow monitor reply into pipeline events.
fn read_pipeline_part(
    multipart_type: u16,
    mut body: Reader<'_>,
) -> Result<Vec<PipelineEvent>, WireError> {
    body.skip(4)?; // Padding.
    if multipart_type == FLOWS {
        return body.read_all(|reader| {
            let (header, mut rest) = read_stats_header(reader)?;
            // Skip the packet and byte counts.
            rest.skip(8 + 8)?;
            read_pipeline_flow(header, rest).map(PipelineEvent::Present)
        });
    }
    // Skip the experimenter ID and type.
    body.skip(4 + 4)?;
    body.read_all(read_update_header)?
        .into_iter()
        .flatten()
        .map(
            |FlowUpdate {
                 event,
                 header,
                 rest,
             }| match event {
                DELETED => read_pipeline_flow(header, rest).map(PipelineEvent::Deleted),
                _ => read_pipeline_flow(header, rest).map(PipelineEvent::Present),
            },
        )
        .collect()
}

/// Decodes the rest of a flow, starting at its match.
fn read_flow(header: FlowHeader, mut reader: Reader<'_>) -> Result<Flow, WireError> {
    Ok(strip_pcp_match(Flow {
        cookie: header.cookie,
        table: header.table,
        priority: header.priority,
        matches: read_match(&mut reader)?,
        actions: read_actions(reader)?,
    }))
}

fn read_flow_stats(reader: &mut Reader<'_>) -> Result<InstalledFlow, WireError> {
    let (header, mut rest) = read_stats_header(reader)?;
    Ok(InstalledFlow {
        packets: rest.u64()?,
        bytes: rest.u64()?,
        flow: read_flow(header, rest)?,
    })
}

/// Decodes a flow stats entry, stopping before the counters.
fn read_stats_header<'a>(reader: &mut Reader<'a>) -> Result<(FlowHeader, Reader<'a>), WireError> {
    let length = reader.u16()?;
    let mut reader = reader.sub_reader("a flow stats entry", length, 2)?;
    let table = reader.u8()?;
    // Skip the padding and age.
    reader.skip(1 + 8)?;
    let priority = reader.u16()?;
    // Skip the timeouts, flags and padding.
    reader.skip(6 + 4)?;
    let header = FlowHeader {
        table,
        priority,
        cookie: Cookie(reader.u64()?),
    };
    Ok((header, reader))
}

fn read_flow_event(reader: &mut Reader<'_>) -> Result<Option<FlowEvent>, WireError> {
    read_update_header(reader)?
        .map(
            |FlowUpdate {
                 event,
                 header,
                 rest,
             }| match event {
                ADDED => read_flow(header, rest).map(FlowEvent::Added),
                DELETED => read_flow(header, rest).map(FlowEvent::Deleted),
                _ => read_flow(header, rest).map(FlowEvent::Modified),
            },
        )
        .transpose()
}

/// A partly decoded flow monitor update.
struct FlowUpdate<'a> {
    /// `ADDED`, `DELETED` or `MODIFIED`.
    event: u16,
    header: FlowHeader,
    /// The bytes that remain to be decoded, starting at the match.
    rest: Reader<'a>,
}

/// Decodes a flow monitor update (ONF extension 187), stopping before the match. Returns `None` for
/// abbreviated updates, which don't include a flow.
fn read_update_header<'a>(reader: &mut Reader<'a>) -> Result<Option<FlowUpdate<'a>>, WireError> {
    let length = reader.u16()?;
    let mut reader = reader.sub_reader("a flow update", length, 2)?;
    let event = match reader.u16()? {
        event @ (ADDED | DELETED | MODIFIED) => event,
        // An abbreviated update, for a change that this connection made.
        ABBREVIATED => return Ok(None),
        _ => return Err(reader.error()),
    };
    // Skip the deletion reason.
    reader.skip(2)?;
    let priority = reader.u16()?;
    // Skip the timeouts and the match length, which is repeated in the match itself.
    reader.skip(4 + 2)?;
    let table = reader.u8()?;
    reader.skip(1)?; // Padding.
    let header = FlowHeader {
        table,
        priority,
        cookie: Cookie(reader.u64()?),
    };
    Ok(Some(FlowUpdate {
        event,
        header,
        rest: reader,
    }))
}

/// Decodes an OpenFlow 1.0 port description (section 5.2.1), with its MAC and its `OFPPC_*` flags.
/// Returns `None` for LOCAL.
fn read_port(reader: &mut Reader<'_>) -> Result<Option<(PortDescription, Mac, u32)>, WireError> {
    let number = reader.u16()?;
    let mac = Mac(reader.array()?);
    let name: [u8; 16] = reader.array()?;
    let name = name.split(|&byte| byte == 0).next().unwrap_or_default();
    let config = reader.u32()?;
    // Skip the state and link modes.
    reader.skip(4 + 16)?;
    Ok(OfPort::from_column(Some(number.into())).map(|ofport| {
        let port = PortDescription {
            ofport,
            name: String::from_utf8_lossy(name).into_owned(),
            no_flood: config & NO_FLOOD != 0,
        };
        (port, mac, config)
    }))
}

/// Decodes a packet-in (OpenFlow 1.0 section 5.4.1); `Message::Other` if it is from a reserved port
/// other than LOCAL.
fn read_packet_in_1_0(mut body: Reader<'_>) -> Result<Message, WireError> {
    const LOCAL: u16 = 0xfffe;
    // Skip the buffer ID and frame length.
    body.skip(4 + 2)?;
    let in_port = match body.u16()? {
        LOCAL => Some(Port::Local),
        number => OfPort::from_column(Some(number.into())).map(Port::Number),
    };
    // Skip the reason and padding.
    body.skip(2)?;
    Ok(in_port.map_or(Message::Other, |in_port| {
        let bytes = body.rest().to_vec();
        Message::Frame(FrameCopy { in_port, bytes })
    }))
}

fn read_port_status(mut body: Reader<'_>) -> Result<Message, WireError> {
    let reason = body.u8()?;
    let to_event = match reason {
        0 => PortEvent::Added,
        1 => PortEvent::Deleted,
        2 => PortEvent::Modified,
        _ => return Err(body.error()),
    };
    body.skip(7)?; // Padding.
    let events = read_port(&mut body)?.map(|(port, ..)| to_event(port));
    Ok(Message::PortEvents(events.into_iter().collect()))
}
