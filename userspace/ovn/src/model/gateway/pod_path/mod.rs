//! Predicts the path a pod's packet takes through its network's logical routers, using the routes
//! and policies in the northbound database.

mod follow;
mod northbound;
mod policy_match;
mod route_choice;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, sync::Arc};

pub use self::northbound::{Northbound, Pod};
pub use self::route_choice::UnusedNextHop;
use crate::model::prefix::Prefix;

/// The outcome of routing a pod's packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// The packet leaves through the gateway router's external port.
    External {
        /// The destination itself if it is on-link, otherwise every next hop on the best routes.
        next_hops: Vec<IpAddr>,
        /// The source address after SNAT, if known.
        source: Option<IpAddr>,
    },
    /// The packet is forwarded to the host through the management port, as in local gateway mode.
    Host,
    /// The destination is in a pod subnet or another subnet internal to the network.
    Internal(Prefix),
    /// The destination is a Service, identified as `namespace/name`.
    Service(Arc<str>),
    /// The packet is routed to a next hop inside OVN. We assume this is on another node, such as
    /// the one hosting the pod's `EgressIP`.
    OtherNode(IpAddr),
    /// The named router doesn't have a matching route.
    NoRoute(Arc<str>),
    /// A route or policy drops the packet.
    Dropped {
        /// The router that the rule belongs to.
        router: Arc<str>,
        /// A human-readable description of the route or policy.
        rule: String,
    },
    /// The path depends on a policy we can't evaluate, such as a TCP port match or a `jump` action.
    Undecided {
        /// The router that the rule belongs to.
        router: Arc<str>,
        /// A human-readable description of the policy.
        rule: String,
    },
}
