//! What [`Evidence`](super::Evidence) has no field for: that type is released.

use std::sync::Arc;

/// More evidence about one neighbor. By default none of it is known.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// The port of the forwarding entry for its MAC before the probe.
    pub port_before: Option<Arc<str>>,
    /// Whether its reply to the probe came in by the uplink.
    pub is_behind_uplink: bool,
    /// The flow that forwards its replies, as `ovs-ofctl` prints it.
    pub reply_flow: Option<String>,
    /// Whether our flows looked for the resolver's lease for the router's request, and found none.
    pub lacks_lease: bool,
    /// Whether the agent leaves the bridge to another program.
    pub is_standing_down: bool,
}
