//! Controller IDs and meters used to queue and rate-limit packet-ins. Each meter allows
//! [`PACKET_IN_RATE`](neighsteer_openflow::packet_in_rate::PACKET_IN_RATE) frames per second.

use neighsteer_openflow::flow::Action;

/// Controller ID for copies of frames that the bridge forwards to the routers. Using a separate ID
/// stops external hosts from filling the queue for follower requests.
pub const INGRESS_CONTROLLER_ID: u16 = 0x6e74;

/// The `max_len` for packet-ins. It covers a full Ethernet frame so that frames can be relayed with
/// all their options.
pub(super) const RELAYED_BYTES: u16 = 1_522;

/// Meter ID for frames addressed to the shared MAC.
pub(super) const UNICAST_METER: u32 = 0x6e73;

/// Meter ID for broadcast and multicast frames, and for all requests for service addresses. Using a
/// separate meter stops a broadcast storm from crowding out unicast replies.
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

/// Controller ID for copies of follower requests that the bridge forwards directly, either because
/// the resolver lease is not held or because the follower is flooding.
pub const CONTROLLER_ID: u16 = 0x6e73;

/// Controller ID for follower requests that are sent only to the agent.
pub const RESOLVER_CONTROLLER_ID: u16 = 0x6e75;
