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

/// Where a packet ends up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// It leaves by the gateway router's external port.
    External {
        /// The neighbors that it is sent to: the address itself, or all next hops of the best routes.
        next_hops: Vec<IpAddr>,
        /// Its source address after the router's SNAT, if that is known.
        source: Option<IpAddr>,
    },
    /// It is handed to the host by the management port, as in gateway mode local.
    Host,
    /// It is for a pod subnet or another internal subnet of the network.
    Internal(Prefix),
    /// It is for this Service, as `namespace/name`.
    Service(Arc<str>),
    /// It is rerouted to this address of another node, as for an EgressIP there.
    OtherNode(IpAddr),
    /// This router has no route for it.
    NoRoute(Arc<str>),
    /// A router drops it by a route or policy.
    Dropped {
        /// The router.
        router: Arc<str>,
        /// The route or policy.
        rule: String,
    },
    /// It depends on a policy whose match cannot be evaluated from the addresses alone.
    Undecided {
        /// The router.
        router: Arc<str>,
        /// The policy.
        rule: String,
    },
}
