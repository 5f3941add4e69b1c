//! Encodes requests to a bridge.
//!
//! A "lasting" flow survives `ovs-ofctl replace-flows`. It is sent as two flows ("halves") that
//! differ only in their `vlan_tci` match; see the `lasting` module. A rewrite flow changes a
//! packet's destination MAC, and a pipeline flow is a flow on OVN's integration bridge.

use bytes::{BufMut, BytesMut};
use neighsteer_common::ids::{Mac, OfPort};

use super::{
    EXPERIMENTER, FLOW_MONITOR, FLOWS, METER_CONFIGS, METERS, MULTIPART_EXPERIMENTER, NICIRA,
    NO_FLOOD, ONF, PORTS, Version,
    actions::{put_actions, put_resubmit},
    fields::{put_match, put_match_with},
    meter::put_config,
    pipeline::{put_fields, put_pipeline_actions},
    rewrite::{put_rewrite_actions, put_rewrite_match},
    writer::{EncodeError, with_length},
};
use crate::{
    flow::Flow,
    ids::Cookie,
    lasting::{Tci, Timeouts},
    matching::Match,
    pipeline_flow::{Fields, PipelineFlow},
    rewrite_flow::RewriteFlow,
};

// Message types (`OFPT_*`).
const HELLO: u8 = 0;
const ECHO_REQUEST: u8 = 2;
const ECHO_REPLY: u8 = 3;
const SET_CONFIG: u8 = 9;
const PACKET_OUT: u8 = 13;
const FLOW_MOD: u8 = 14;
const PORT_MOD_1_0: u8 = 15;
const STATS_REQUEST_1_0: u8 = 16;
const BARRIER_REQUEST_1_0: u8 = 18;
const MULTIPART_REQUEST_1_3: u8 = 18;
const BARRIER_REQUEST_1_3: u8 = 20;
const METER_MOD: u8 = 29;

// Meter-mod commands.
const METER_ADD: u16 = 0;
const METER_DELETE: u16 = 2;

// Nicira and ONF experimenter message types.
const SET_ASYNC_CONFIG: u32 = 19;
const SET_CONTROLLER_ID: u32 = 20;
const BUNDLE_CONTROL: u32 = 2300;
const BUNDLE_ADD: u32 = 2301;

// Bundle control types.
const BUNDLE_OPEN: u16 = 0;
const BUNDLE_COMMIT: u16 = 4;
/// Bundle flags: apply the messages atomically and in order.
const ATOMIC_AND_ORDERED: u16 = 0b11;

// Flow-mod commands (`OFPFC_*`).
const ADD: u8 = 0;
const DELETE: u8 = 3;
const DELETE_STRICT: u8 = 4;

/// Flow monitor flags: list the flows, then report additions, deletions and modifications, with
/// actions.
const MONITOR_OTHERS: u16 = 0b1_1111;
/// Like `MONITOR_OTHERS`, but also reports this connection's own changes in full.
const MONITOR_ALL: u16 = 0b11_1111;
/// Like `MONITOR_OTHERS`, without actions.
const MONITOR_NO_ACTIONS: u16 = 0b1111;

const NO_TIMEOUT: Timeouts = Timeouts { idle: 0, hard: 0 };
const ALL_TABLES: u8 = 0xff;
/// The wildcard for a port or group, and the buffer ID for "no buffered frame".
const ANY: u32 = u32::MAX;
/// The reserved port `OFPP_NORMAL` of OpenFlow 1.0.
const NORMAL: u16 = 0xfffa;
const CONTROLLER: u16 = 0xfffd;
const LOCAL: u16 = 0xfffe;
const CONTROLLER_1_3: u32 = 0xffff_fffd;

/// A message sent to a bridge. The supported OpenFlow versions are listed in parentheses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Request<'a> {
    /// Offer only the connection's version (1.0 and 1.3).
    Hello,
    /// An echo request (1.0 and 1.3).
    Echo,
    /// The reply to the bridge's echo request (1.0 and 1.3).
    EchoReply(&'a [u8]),
    /// Finish all earlier requests, then reply (1.0 and 1.3).
    Barrier,
    /// List the ports (1.0).
    Ports,
    /// Set or clear no-flood on a port; `mac` must be the port's own (1.0).
    NoFlood { ofport: OfPort, mac: Mac, on: bool },
    /// Select which asynchronous messages this connection receives (1.0 and 1.3).
    ChooseEvents(Events),
    /// Set this connection's controller ID, which selects its packet-ins (1.0 and 1.3).
    ControllerId(u16),
    /// Enable asynchronous messages on this connection (1.0 and 1.3).
    EnableEvents,
    /// A packet-out through `NORMAL`, as if the frame had arrived on this port (1.0).
    OutputNormal { from: OfPort, frame: &'a [u8] },
    /// A packet-out to this port (1.0).
    Output { to: OfPort, frame: &'a [u8] },
    /// A packet-out to the LOCAL port (1.0).
    OutputLocal(&'a [u8]),
    /// A packet-out that resubmits the frame to this table (1.0 and 1.3).
    Resubmit { table: u8, frame: &'a [u8] },
    /// List the meters' statistics (1.3).
    Meters,
    /// List the meters' settings (1.3).
    MeterConfigs,
    /// Add a meter with the given ID and rate in packets per second (1.3).
    AddMeter(u32, u32),
    /// Delete the meter with this ID (1.3).
    DeleteMeter(u32),
    /// List the flows with this cookie, or all flows for `None` (1.3).
    Flows(Option<Cookie>),
    /// List the flows with this match or a narrower one (1.3).
    FlowsMatching(&'a Match),
    /// List the flows whose match includes these fields, optionally filtered by cookie (1.3).
    PipelineFlows(Option<Cookie>, &'a Fields),
    /// Like [`Request::FlowEvents`], for flows in one table whose match includes these fields.
    PipelineEvents(u8, &'a Fields),
    /// List the flows with one of these matches or a narrower one, then report other connections'
    /// updates (1.3).
    FlowEvents(&'a [Match]),
    /// Start a flow monitor: list this table's flows, then report each addition, deletion and
    /// modification (1.3).
    TableEvents(u8),
    /// Delete the flows with this cookie from all tables (1.3).
    DeleteByCookie(Cookie),
    /// Open a bundle. Only one can be open per connection (1.3).
    OpenBundle,
    /// In the bundle, add a flow, replacing any with the same table, priority and match (1.3).
    Add(&'a Flow),
    /// In the bundle, delete the flow with exactly this cookie, table, priority and match (1.3).
    Delete(&'a Flow),
    /// Like [`Request::Add`], for one half of a lasting flow, with these timeouts.
    AddLasting(&'a Flow, Tci, Timeouts),
    /// Like [`Request::Delete`], for one half of a lasting flow.
    DeleteLasting(&'a Flow, Tci),
    /// Like [`Request::Add`], for a rewrite flow with this cookie, or for one half of it.
    AddRewrite(Cookie, &'a RewriteFlow, Option<Tci>),
    /// Like [`Request::Delete`], for a rewrite flow with this cookie, or for one half of it.
    DeleteRewrite(Cookie, &'a RewriteFlow, Option<Tci>),
    /// Like [`Request::Add`], for a pipeline flow with this idle timeout.
    AddPipeline(&'a PipelineFlow, u16),
    /// Like [`Request::Delete`], for a pipeline flow.
    DeletePipeline(&'a PipelineFlow),
    /// Commit the bundle (1.3).
    CommitBundle,
}

/// The asynchronous messages that a connection subscribes to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Events {
    /// Ports that are added, deleted or modified.
    Ports,
    /// Packet-ins sent by flow actions.
    Frames,
}

fn put_header(to: &mut BytesMut, version: Version, kind: u8, xid: u32) {
    to.put_u8(version as u8);
    to.put_u8(kind);
    to.put_u16(0); // length, filled in by `with_length`
    to.put_u32(xid);
}

/// Appends the fields of a flow dump that precede its match.
fn put_flow_dump(cookie: Option<Cookie>, to: &mut BytesMut) {
    put_multipart(to, FLOWS);
    to.put_u8(ALL_TABLES);
    to.put_bytes(0, 3); // padding
    to.put_u32(ANY); // out_port
    to.put_u32(ANY); // out_group
    to.put_u32(0); // padding
    to.put_u64(cookie.unwrap_or_default().0);
    to.put_u64(if cookie.is_some() { u64::MAX } else { 0 }); // cookie_mask
}

fn put_multipart(to: &mut BytesMut, kind: u16) {
    to.put_u16(kind);
    to.put_bytes(0, 2 + 4); // flags and padding
}

fn put_experimenter(to: &mut BytesMut, experimenter: u32, kind: u32) {
    to.put_u32(experimenter);
    to.put_u32(kind);
}

impl Request<'_> {
    /// Appends the message to `to`. On error, `to` is left unchanged.
    pub(crate) fn encode(
        self,
        version: Version,
        xid: u32,
        to: &mut BytesMut,
    ) -> Result<(), EncodeError> {
        let start = to.len();
        let written = with_length(to, |to| {
            put_header(to, version, self.kind(version), xid);
            self.put_body(version, xid, to)
        });
        if written.is_err() {
            to.truncate(start);
        }
        written.map(drop)
    }

    /// Returns the `OFPT_*` message type.
    const fn kind(self, version: Version) -> u8 {
        match (self, version) {
            (Self::Hello, _) => HELLO,
            (Self::Echo, _) => ECHO_REQUEST,
            (Self::EchoReply(_), _) => ECHO_REPLY,
            (Self::EnableEvents, _) => SET_CONFIG,
            (
                Self::OutputNormal { .. }
                | Self::Output { .. }
                | Self::OutputLocal(_)
                | Self::Resubmit { .. },
                _,
            ) => PACKET_OUT,
            (Self::NoFlood { .. }, _) => PORT_MOD_1_0,
            (Self::Ports, _) => STATS_REQUEST_1_0,
            (Self::Barrier, Version::V1_0) => BARRIER_REQUEST_1_0,
            (
                Self::Flows(_)
                | Self::FlowsMatching(_)
                | Self::PipelineFlows(..)
                | Self::PipelineEvents(..)
                | Self::FlowEvents(_)
                | Self::TableEvents(_)
                | Self::Meters
                | Self::MeterConfigs,
                _,
            ) => MULTIPART_REQUEST_1_3,
            (Self::AddMeter(..) | Self::DeleteMeter(_), _) => METER_MOD,
            (Self::DeleteByCookie(_), _) => FLOW_MOD,
            (Self::Barrier, Version::V1_3) => BARRIER_REQUEST_1_3,
            (
                Self::ChooseEvents(_)
                | Self::ControllerId(_)
                | Self::OpenBundle
                | Self::Add(_)
                | Self::Delete(_)
                | Self::AddLasting(..)
                | Self::DeleteLasting(..)
                | Self::AddRewrite(..)
                | Self::DeleteRewrite(..)
                | Self::AddPipeline(..)
                | Self::DeletePipeline(_)
                | Self::CommitBundle,
                _,
            ) => EXPERIMENTER,
        }
    }

    fn put_body(self, version: Version, xid: u32, to: &mut BytesMut) -> Result<(), EncodeError> {
        match self {
            Self::Hello => {
                // The version bitmap element.
                to.put_u16(1); // type
                to.put_u16(8); // length
                to.put_u32(1 << (version as u32));
            }
            Self::Echo | Self::Barrier => {}
            Self::EchoReply(body) => to.put_slice(body),
            Self::Ports => {
                to.put_u16(PORTS);
                to.put_u16(0); // flags
            }
            Self::NoFlood { ofport, mac, on } => {
                to.put_u16(ofport.get());
                to.put_slice(&mac.0);
                to.put_u32(if on { NO_FLOOD } else { 0 }); // config
                to.put_u32(NO_FLOOD); // mask
                to.put_bytes(0, 8); // advertised features and padding
            }
            Self::ChooseEvents(events) => {
                put_experimenter(to, NICIRA, SET_ASYNC_CONFIG);
                // The masks are for packet-in reasons, port status reasons and flow removals. Each
                // is followed by a zero mask for connections in the slave role.
                let masks = match events {
                    Events::Ports => [0, 0b111, 0], // added, deleted or modified
                    Events::Frames => [0b10, 0, 0], // sent by an action
                };
                for mask in masks {
                    to.put_u32(mask);
                    to.put_u32(0);
                }
            }
            Self::ControllerId(id) => {
                put_experimenter(to, NICIRA, SET_CONTROLLER_ID);
                to.put_bytes(0, 6); // padding
                to.put_u16(id);
            }
            Self::EnableEvents => {
                to.put_u16(0); // flags
                // `miss_send_len`. On a management connection, Open vSwitch treats any non-zero
                // value as a subscription to asynchronous messages.
                to.put_u16(1);
            }
            Self::OutputNormal { from, frame } => put_packet_out(from.get(), NORMAL, frame, to),
            Self::Output { to: port, frame } => put_packet_out(CONTROLLER, port.get(), frame, to),
            Self::OutputLocal(frame) => put_packet_out(CONTROLLER, LOCAL, frame, to),
            Self::Resubmit { table, frame } => {
                to.put_u32(ANY); // buffer_id
                // The ingress port.
                match version {
                    Version::V1_0 => to.put_u16(CONTROLLER),
                    Version::V1_3 => to.put_u32(CONTROLLER_1_3),
                }
                // The length of the action list, which is a single resubmit.
                to.put_u16(16);
                if version == Version::V1_3 {
                    to.put_bytes(0, 6); // padding
                }
                put_resubmit(table, to);
                to.put_slice(frame);
            }
            Self::Meters => put_meter_dump(METERS, to),
            Self::MeterConfigs => put_meter_dump(METER_CONFIGS, to),
            Self::AddMeter(meter, rate) => {
                to.put_u16(METER_ADD);
                put_config(meter, rate, to);
            }
            Self::DeleteMeter(meter) => {
                to.put_u16(METER_DELETE);
                to.put_u16(0); // flags
                to.put_u32(meter);
            }
            Self::Flows(cookie) => {
                put_flow_dump(cookie, to);
                put_match(&Match::default(), to)?;
            }
            Self::FlowsMatching(matches) => {
                put_flow_dump(None, to);
                put_match(matches, to)?;
            }
            Self::PipelineFlows(cookie, fields) => {
                put_flow_dump(cookie, to);
                put_fields(fields, to)?;
            }
            Self::PipelineEvents(table, fields) => {
                put_multipart(to, MULTIPART_EXPERIMENTER);
                put_experimenter(to, ONF, FLOW_MONITOR);
                put_flow_monitor(
                    xid,
                    MONITOR_NO_ACTIONS,
                    table,
                    |to| put_fields(fields, to),
                    to,
                )?;
            }
            Self::FlowEvents(matches) => {
                put_multipart(to, MULTIPART_EXPERIMENTER);
                put_experimenter(to, ONF, FLOW_MONITOR);
                for (id, matches) in (0..).zip(matches) {
                    put_flow_monitor(
                        id,
                        MONITOR_OTHERS,
                        ALL_TABLES,
                        |to| put_match(matches, to),
                        to,
                    )?;
                }
            }
            Self::TableEvents(table) => {
                put_multipart(to, MULTIPART_EXPERIMENTER);
                put_experimenter(to, ONF, FLOW_MONITOR);
                let monitor_id = 0;
                put_flow_monitor(
                    monitor_id,
                    MONITOR_ALL,
                    table,
                    |to| put_match(&Match::default(), to),
                    to,
                )?;
            }
            Self::DeleteByCookie(cookie) => {
                let priority = 0; // ignored by a non-strict delete
                put_flow_mod(DELETE, cookie, ALL_TABLES, priority, NO_TIMEOUT, to);
                put_match(&Match::default(), to)?;
            }
            Self::OpenBundle => put_bundle_control(BUNDLE_OPEN, to),
            Self::CommitBundle => put_bundle_control(BUNDLE_COMMIT, to),
            Self::Add(flow) => put_bundled(xid, to, |to| {
                put_flow_mod(ADD, flow.cookie, flow.table, flow.priority, NO_TIMEOUT, to);
                put_match(&flow.matches, to)?;
                let is_lasting = false;
                put_actions(&flow.actions, is_lasting, to)
            })?,
            Self::Delete(flow) => put_bundled(xid, to, |to| {
                put_strict_delete(flow.cookie, flow.table, flow.priority, to);
                put_match(&flow.matches, to).map(drop)
            })?,
            Self::AddLasting(flow, tci, timeouts) => put_bundled(xid, to, |to| {
                put_flow_mod(ADD, flow.cookie, flow.table, flow.priority, timeouts, to);
                put_match_with(&flow.matches, Some(tci), &[], to)?;
                let is_lasting = true;
                put_actions(&flow.actions, is_lasting, to)
            })?,
            Self::DeleteLasting(flow, tci) => put_bundled(xid, to, |to| {
                put_strict_delete(flow.cookie, flow.table, flow.priority, to);
                put_match_with(&flow.matches, Some(tci), &[], to).map(drop)
            })?,
            Self::AddRewrite(cookie, flow, tci) => put_bundled(xid, to, |to| {
                let timeouts = Timeouts {
                    idle: 0,
                    hard: flow.hard_timeout,
                };
                put_flow_mod(ADD, cookie, flow.table, flow.priority, timeouts, to);
                put_rewrite_match(flow, tci, to)?;
                put_rewrite_actions(flow, to)
            })?,
            Self::AddPipeline(flow, idle) => put_bundled(xid, to, |to| {
                let timeouts = Timeouts { idle, hard: 0 };
                put_flow_mod(ADD, flow.cookie, flow.table, flow.priority, timeouts, to);
                put_fields(&flow.fields, to)?;
                put_pipeline_actions(&flow.actions, to)
            })?,
            Self::DeletePipeline(flow) => put_bundled(xid, to, |to| {
                put_strict_delete(flow.cookie, flow.table, flow.priority, to);
                put_fields(&flow.fields, to).map(drop)
            })?,
            Self::DeleteRewrite(cookie, flow, tci) => put_bundled(xid, to, |to| {
                put_strict_delete(cookie, flow.table, flow.priority, to);
                put_rewrite_match(flow, tci, to)
            })?,
        }
        Ok(())
    }
}

fn put_meter_dump(kind: u16, to: &mut BytesMut) {
    put_multipart(to, kind);
    to.put_u32(ANY); // meter_id: all meters
    to.put_bytes(0, 4); // padding
}

fn put_bundle_control(control_type: u16, to: &mut BytesMut) {
    put_experimenter(to, ONF, BUNDLE_CONTROL);
    to.put_u32(0); // bundle_id
    to.put_u16(control_type);
    to.put_u16(ATOMIC_AND_ORDERED);
}

/// Appends a flow monitor request (ONF extension 187) for the flows in `table` with this match or a
/// narrower one.
fn put_flow_monitor(
    id: u32,
    flags: u16,
    table: u8,
    put_match: impl FnOnce(&mut BytesMut) -> Result<u16, EncodeError>,
    to: &mut BytesMut,
) -> Result<(), EncodeError> {
    to.put_u32(id);
    to.put_u16(flags);
    let mut encoded_match = BytesMut::new();
    let match_length = put_match(&mut encoded_match)?;
    to.put_u16(match_length);
    to.put_u32(ANY); // out_port
    to.put_u8(table);
    to.put_bytes(0, 3); // padding
    to.put_slice(&encoded_match);
    Ok(())
}

/// Appends a bundle-add message wrapping the flow-mod written by `body`.
fn put_bundled(
    xid: u32,
    to: &mut BytesMut,
    body: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    put_experimenter(to, ONF, BUNDLE_ADD);
    to.put_u32(0); // bundle_id
    to.put_u16(0); // padding
    to.put_u16(ATOMIC_AND_ORDERED);
    with_length(to, |to| {
        // The bridge uses this xid when reporting errors for the flow-mod.
        put_header(to, Version::V1_3, FLOW_MOD, xid);
        body(to)
    })
    .map(drop)
}

/// Appends the fields of a flow-mod that precede its match (OpenFlow 1.3 section 7.3.4.1).
fn put_flow_mod(
    command: u8,
    cookie: Cookie,
    table: u8,
    priority: u16,
    timeouts: Timeouts,
    to: &mut BytesMut,
) {
    to.put_u64(cookie.0);
    to.put_u64(if command == ADD { 0 } else { u64::MAX }); // cookie_mask
    to.put_u8(table);
    to.put_u8(command);
    to.put_u16(timeouts.idle);
    to.put_u16(timeouts.hard);
    to.put_u16(priority);
    to.put_u32(ANY); // buffer_id
    to.put_u32(ANY); // out_port
    to.put_u32(ANY); // out_group
    to.put_u32(0); // flags and padding
}

/// Like [`put_flow_mod`], for deleting the one flow with exactly this priority and match.
fn put_strict_delete(cookie: Cookie, table: u8, priority: u16, to: &mut BytesMut) {
    put_flow_mod(DELETE_STRICT, cookie, table, priority, NO_TIMEOUT, to);
}

/// Appends a packet-out body that outputs `frame` to `out_port` as if it had arrived on `in_port`.
fn put_packet_out(in_port: u16, out_port: u16, frame: &[u8], to: &mut BytesMut) {
    to.put_u32(ANY); // buffer_id
    to.put_u16(in_port);
    // The action list length, followed by a single output action.
    to.put_u16(8);
    to.put_u16(0); // OFPAT_OUTPUT
    to.put_u16(8); // action length
    to.put_u16(out_port);
    to.put_u16(0); // max_len
    to.put_slice(frame);
}
