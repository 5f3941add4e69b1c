//! Evidence for `why` that the released struct [`Evidence`](super::Evidence) has no field for.

use std::sync::Arc;

use crate::diagnosis::audit::FollowerNoFlood;

/// The inputs of `why` for one neighbor that `Evidence` has no field for. The default means that none is known.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// The port of the FDB entry for the neighbor's MAC before the probe; `None` without an entry or without a probe.
    pub port_before: Option<Arc<str>>,
    /// Whether the neighbor's reply to the probe came in by the uplink.
    pub is_behind_uplink: bool,
    /// The first flow that outputs the neighbor's traced reply, or else the last flow that matches the reply. In `ovs-
    /// ofctl` syntax, with a long action list cut short.
    pub reply_flow: Option<String>,
    /// Whether the trace of the router's request shows that no agent holds the resolver's lease.
    pub lacks_lease: bool,
    /// Whether the agent leaves the bridge to another program.
    pub is_standing_down: bool,
    /// The no-flood flags that keep neighbour traffic from followers, if the router's port has one.
    pub no_flood: Option<FollowerNoFlood>,
}
