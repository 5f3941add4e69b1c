//! Encodes and decodes the metered controller action (`NXAST_CONTROLLER2` in Open vSwitch's
//! ofp-actions.c) and the meter that rate-limits its packet-ins (OpenFlow 1.3 section 7.3.4.4).

use bytes::BufMut;

use super::{
    NICIRA,
    reader::{Reader, WireError},
};
use crate::{flow::Action, packet_in_rate::PACKET_IN_RATE};

const CONTROLLER2: u16 = 37;

// Property types of the `CONTROLLER2` action.
const MAX_LEN: u16 = 0;
const CONTROLLER_ID: u16 = 1;
const METER_ID: u16 = 5;

/// Meter flags: the rate is in packets, there is a burst size, and statistics are kept.
const FLAGS: u16 = 0b1110;
const RATE_IN_PACKETS: u16 = 0b10;
const BAND_TYPE_DROP: u16 = 1;

/// Appends the body of a metered controller action, after its type and length. `id` is the
/// controller ID, and `meter` the meter's ID.
pub(super) fn put_controller(id: u16, max_len: u16, meter: u32, to: &mut impl BufMut) {
    to.put_u32(NICIRA);
    to.put_u16(CONTROLLER2);
    to.put_bytes(0, 6); // padding
    for (property, value) in [(MAX_LEN, max_len), (CONTROLLER_ID, id)] {
        to.put_u16(property);
        // Include the padding in the property length, as Open vSwitch does.
        to.put_u16(8);
        to.put_u16(value);
        to.put_u16(0); // padding
    }
    to.put_u16(METER_ID);
    to.put_u16(8); // length
    to.put_u32(meter);
}

/// The inverse of [`put_controller`]. Returns `None` for any other action.
pub(super) fn read_controller(body: &Reader<'_>) -> Option<Action> {
    // The experimenter ID, the subtype and their padding.
    const PREFIX_LEN: usize = 12;
    const PROPERTY_HEADER_LEN: usize = 4;
    const PADDING_AFTER_U16: usize = 2;

    let mut fields = body.clone();
    fields.skip(PREFIX_LEN + PROPERTY_HEADER_LEN).ok()?;
    let max_len = fields.u16().ok()?;
    fields.skip(PADDING_AFTER_U16 + PROPERTY_HEADER_LEN).ok()?;
    let id = fields.u16().ok()?;
    fields.skip(PADDING_AFTER_U16 + PROPERTY_HEADER_LEN).ok()?;
    let meter = fields.u32().ok()?;

    // Re-encode the action to check the bytes that were skipped.
    let mut reencoded = Vec::new();
    put_controller(id, max_len, meter, &mut reencoded);
    if reencoded == body.rest() {
        Some(Action::MeteredController { id, max_len, meter })
    } else {
        None
    }
}

/// Appends the flags, ID and band of a packet-in meter. A meter-mod and a meter config reply share
/// this layout.
pub(super) fn put_config(meter: u32, rate: u32, to: &mut impl BufMut) {
    to.put_u16(FLAGS);
    to.put_u32(meter);
    to.put_u16(BAND_TYPE_DROP);
    to.put_u16(16); // Band length.
    // Rate, then burst size. Allow a burst of one second's worth of packets.
    to.put_u32(rate);
    to.put_u32(rate);
    to.put_u32(0); // Padding.
}

/// The settings of a meter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeterConfig {
    /// The meter's ID.
    pub(crate) number: u32,
    /// The first band's rate in packets per second, or `None` if the meter uses kbit/s or doesn't
    /// have any bands.
    pub(crate) packet_rate: Option<u32>,
    /// Whether the meter has exactly the settings that this crate uses for
    /// [`Action::MeteredController`].
    pub(crate) is_for_packet_ins: bool,
}

/// Decodes the next entry of a meter config reply.
pub(super) fn read_config(reader: &mut Reader<'_>) -> Result<MeterConfig, WireError> {
    let length = reader.u16()?;
    let config = reader.sub_reader("a meter entry", length, 2)?;
    let mut fields = config.clone();
    let flags = fields.u16()?;
    let number = fields.u32()?;
    // The rate follows the first band's type and length.
    let rate = fields.skip(4).and_then(|()| fields.u32()).ok();
    let mut our_config = Vec::new();
    put_config(number, PACKET_IN_RATE, &mut our_config);
    Ok(MeterConfig {
        number,
        packet_rate: if flags & RATE_IN_PACKETS != 0 {
            rate
        } else {
            None
        },
        is_for_packet_ins: our_config == config.rest(),
    })
}
