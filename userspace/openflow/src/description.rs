//! Port descriptions and meter statistics reported by a bridge.

use neighsteer_common::ids::OfPort;

/// An OpenFlow port description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortDescription {
    /// The OpenFlow port number.
    pub ofport: OfPort,
    /// The port's name, which OpenFlow truncates to 15 bytes.
    pub name: String,
    /// Whether flooding by `NORMAL` and `FLOOD` skips the port (`OFPPC_NO_FLOOD`).
    pub no_flood: bool,
}

/// The statistics of an OpenFlow meter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meter {
    /// The meter's ID.
    pub number: u32,
    /// How many packets have exceeded the meter's rate since the meter was added.
    pub dropped: u64,
}
