//! Ports and meters, as a bridge describes them.

use crate::OfPort;

/// The packets a second, and at once, that the meter of an [`crate::Action::MeteredController`] lets pass.
pub const PACKET_IN_RATE: u32 = 500;

/// A port as the bridge describes it over OpenFlow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortDescription {
    /// Its number.
    pub ofport: OfPort,
    /// Its name, which OpenFlow cuts off after 15 bytes.
    pub name: String,
    /// Whether `NORMAL` and `FLOOD` leave it out (`OFPPC_NO_FLOOD`).
    pub no_flood: bool,
}

/// A limit of packets, as the bridge has counted them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meter {
    /// Its number.
    pub number: u32,
    /// The packets that were above the limit.
    pub dropped: u64,
}
