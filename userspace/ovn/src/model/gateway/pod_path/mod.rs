//! The path that a pod's packet takes through its network's logical routers.

mod follow;
mod northbound;
mod policy_match;
mod route_choice;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, sync::Arc};

pub use self::northbound::{Northbound, Pod};
pub(crate) use self::route_choice::Unused;
use crate::model::prefix::Prefix;

/// Where a pod's packet goes, according to the routes and policies of its network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// The packet leaves by the gateway router's external port.
    External {
        /// The neighbours that may get the packet: its destination if that is on-link, else all next hops of the best
        /// routes.
        next_hops: Vec<IpAddr>,
        /// The packet's source address after the router's SNAT, if that is known.
        source: Option<IpAddr>,
    },
    /// The packet goes to the host through the management port, as in gateway mode `local`.
    Host,
    /// The destination is in this pod subnet, or other internal subnet, of the pod's network.
    Internal(Prefix),
    /// The destination is the address of a Service, named here as `namespace/name`.
    Service(Arc<str>),
    /// A route or policy sends the packet to this next hop inside OVN, which is taken to be on another node, such as
    /// the one that has the pod's `EgressIP`.
    OtherNode(IpAddr),
    /// The router with this name has no route for the packet.
    NoRoute(Arc<str>),
    /// A route or policy drops the packet.
    Dropped {
        /// The name of the router that has the rule.
        router: Arc<str>,
        /// A description of the route or policy, for messages.
        rule: String,
    },
    /// The path is unknown, because it depends on a policy whose match or action is not evaluated, such as a match on
    /// TCP ports or a `jump`.
    Undecided {
        /// The name of the router that has the rule.
        router: Arc<str>,
        /// A description of the policy, for messages.
        rule: String,
    },
}
