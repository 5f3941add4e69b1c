//! The rate limit applied to metered packet-ins.

/// The meter rate for [`crate::flow::Action::MeteredController`], in packets per second. Also used as the
/// burst size.
pub const PACKET_IN_RATE: u32 = 500;
