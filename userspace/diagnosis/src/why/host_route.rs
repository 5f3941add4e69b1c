//! Compares the host's route to an address with the path of a pod's packets.

use std::net::IpAddr;

use neighsteer_ovn::model::topology::BridgeGroup;

use super::{Check, Part, Route};

/// The start of the names of OVN-Kubernetes' management ports.
const MANAGEMENT_PORT_PREFIX: &str = "ovn-k8s-mp";

/// The route that the host's own packets take to an address.
#[derive(Clone, Debug)]
pub struct HostRoute {
    /// The outgoing interface.
    pub interface: String,
    /// The next hop, or `None` if the address is on that interface's link.
    pub next_hop: Option<IpAddr>,
    /// Whether this is a default route.
    pub is_default: bool,
}

impl HostRoute {
    /// Returns a check if the host leaves the cluster by another way than the gateway router, whose
    /// way is `route`.
    #[must_use]
    pub fn compare(&self, group: &BridgeGroup, route: &Route, address: IpAddr) -> Option<Check> {
        let interface = &self.interface;
        let way = match self.next_hop {
            _ if interface.starts_with(MANAGEMENT_PORT_PREFIX) => return None,
            Some(hop) if route.neighbors.contains(&hop) || group.on_link.is_masquerade(hop) => {
                return None;
            }
            None if group.on_link.contains(address) => return None,
            Some(hop) => format!("through another next hop, {hop} on {interface}"),
            None => format!("directly on {interface}"),
        };
        let found = format!(
            "the host reaches {address} {way}, and pods do not follow the host's routes in shared \
             gateway mode"
        );
        // A node may well have its default route on a management network.
        Some(if self.is_default {
            Part::Route.note(found)
        } else {
            Part::Route.unknown(
                found,
                "if only that way leads there, add the route to the gateway routers' next hop, or \
                 use local gateway mode (routingViaHost)",
            )
        })
    }
}
