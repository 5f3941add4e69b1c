//! The OpenFlow wire format. This module encodes requests and decodes messages from a bridge
//! without performing any I/O.
//!
//! Ports and packets use OpenFlow 1.0, the only version with no-flood; flows and meters use 1.3.
//! Only the messages and Open vSwitch extensions that [`Switch`](crate::switch::Switch) needs are
//! implemented.

mod actions;
mod error_names;
mod fields;
mod flow_header;
mod learn;
mod message;
mod meter;
mod pipeline;
mod reader;
mod request;
mod rewrite;
#[cfg(test)]
mod tests;
mod writer;

pub use message::{Message, Received};
pub(crate) use reader::WireError;
pub(crate) use request::{Events, Request};
pub(crate) use writer::EncodeError;

/// The experimenter ID of the Open Networking Foundation.
const ONF: u32 = 0x4f4e_4600;
/// The experimenter ID of Nicira, which Open vSwitch's extensions use.
const NICIRA: u32 = 0x0000_2320;

/// The ONF experimenter type of flow monitor requests and replies.
const FLOW_MONITOR: u32 = 1870;
/// The message type for vendor extensions (`OFPT_EXPERIMENTER`).
const EXPERIMENTER: u8 = 4;

// Multipart types (`OFPMP_*`).
const MULTIPART_EXPERIMENTER: u16 = 0xffff;
const FLOWS: u16 = 1;
const METERS: u16 = 9;
const METER_CONFIGS: u16 = 10;
const PORTS: u16 = 13;

/// `OFPPC_NO_FLOOD`.
const NO_FLOOD: u32 = 1 << 4;

/// An OpenFlow version. The discriminant is the wire version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// OpenFlow 1.0.
    V1_0 = 1,
    /// OpenFlow 1.3.
    V1_3 = 4,
}

/// Returns the number of bytes needed to pad `length` to a multiple of eight.
const fn padding(length: usize) -> usize {
    (8 - length % 8) % 8
}
