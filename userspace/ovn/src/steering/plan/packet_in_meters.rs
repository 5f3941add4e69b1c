//! The controller IDs and the meters of packet-ins. Each meter passes [`PACKET_IN_RATE`](crate::openflow::PACKET_IN_RATE)
//! frames a second.

use crate::openflow::Action;

/// Controller ID for packet-ins of frames to the routers, which the bridge also forwards. The ID is separate, so that
/// no host outside can fill the queue of the followers' requests.
pub const INGRESS_CONTROLLER_ID: u16 = 0x6e74;

/// The `max_len` of packet-ins: a whole Ethernet frame, so that it can be handed on with all its
/// options.
pub(super) const RELAYED_BYTES: u16 = 1_522;

/// The ID of the meter for packet-ins of frames to the shared MAC.
pub(super) const UNICAST_METER: u32 = 0x6e73;

/// The ID of the meter for packet-ins of broadcast and multicast frames, and of all requests for service addresses. It
/// is separate, so that a broadcast storm displaces no unicast reply.
pub(super) const BROADCAST_METER: u32 = 0x6e74;

/// The IDs of the OpenFlow meters that our flows use.
pub const METERS: [u32; 2] = [UNICAST_METER, BROADCAST_METER];

/// The action that sends the agent a copy of a frame, limited by `meter`.
pub(super) const fn packet_in(meter: u32) -> Action {
    Action::MeteredController {
        id: INGRESS_CONTROLLER_ID,
        max_len: RELAYED_BYTES,
        meter,
    }
}

/// Controller ID for copies of the followers' requests that the bridge sends itself: without the
/// resolver's lease, or in a flood.
pub const CONTROLLER_ID: u16 = 0x6e73;

/// Controller ID for the followers' requests that go to the agent alone.
#[doc(hidden)]
pub const RESOLVER_CONTROLLER_ID: u16 = 0x6e75;
