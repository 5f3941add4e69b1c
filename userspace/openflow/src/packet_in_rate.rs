//! The limit on metered packet-ins.

/// The rate (packets per second) and the burst size of the meter of an
/// [`crate::Action::MeteredController`].
pub const PACKET_IN_RATE: u32 = 500;
