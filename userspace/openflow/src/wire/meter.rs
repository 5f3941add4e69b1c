//! Packet-ins behind a meter (`NXAST_CONTROLLER2` in Open vSwitch's ofp-actions.c), and that meter (OpenFlow 1.3
//! section 7.3.4.4).

use bytes::BufMut;

use super::{
    NICIRA,
    reader::{Reader, WireError},
};
use crate::{Action, PACKET_IN_RATE};

const CONTROLLER2: u16 = 37;
const MAX_LEN: u16 = 0;
const CONTROLLER_ID: u16 = 1;
const METER_ID: u16 = 5;

/// The rate is in packets, there is a burst size, and packets are counted.
const FLAGS: u16 = 0b1110;
const DROP: u16 = 1;

/// Appends what comes after the action's type and length.
pub(super) fn put_controller(id: u16, max_len: u16, meter: u32, to: &mut impl BufMut) {
    to.put_u32(NICIRA);
    to.put_u16(CONTROLLER2);
    to.put_bytes(0, 6);
    for (property, value) in [(MAX_LEN, max_len), (CONTROLLER_ID, id)] {
        to.put_u16(property);
        // With its padding, as Open vSwitch writes it.
        to.put_u16(8);
        to.put_u16(value);
        to.put_u16(0);
    }
    to.put_u16(METER_ID);
    to.put_u16(8);
    to.put_u32(meter);
}

/// Reads what [`put_controller`] writes, and nothing else.
pub(super) fn read_controller(body: &Reader<'_>) -> Option<Action> {
    let mut fields = body.clone();
    fields.skip(12 + 4).ok()?;
    let max_len = fields.u16().ok()?;
    fields.skip(2 + 4).ok()?;
    let id = fields.u16().ok()?;
    fields.skip(2 + 4).ok()?;
    let meter = fields.u32().ok()?;
    let mut written = Vec::new();
    put_controller(id, max_len, meter, &mut written);
    (written == body.rest()).then_some(Action::MeteredController { id, max_len, meter })
}

/// Appends flags, number and band of a meter for packet-ins: a request and a list have them alike.
pub(super) fn put_config(meter: u32, to: &mut impl BufMut) {
    to.put_u16(FLAGS);
    to.put_u32(meter);
    to.put_u16(DROP);
    to.put_u16(16);
    to.put_u32(PACKET_IN_RATE);
    to.put_u32(PACKET_IN_RATE);
    to.put_u32(0);
}

/// The number of the next meter of a list, if it is as [`put_config`] writes it.
pub(super) fn read_config(reader: &mut Reader<'_>) -> Result<Option<u32>, WireError> {
    let length = reader.u16()?;
    let config = reader.inner("a meter of a list", length, 2)?;
    let mut fields = config.clone();
    fields.skip(2)?;
    let meter = fields.u32()?;
    let mut written = Vec::new();
    put_config(meter, &mut written);
    Ok((written == config.rest()).then_some(meter))
}
