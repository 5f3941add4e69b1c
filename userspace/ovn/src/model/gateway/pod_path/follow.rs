//! Simulates a pod's packet hop by hop through the logical routers to determine where it ends up.

use std::{net::IpAddr, sync::Arc};

use super::{Path, northbound::Northbound, policy_match::Packet, route_choice::UnusedNextHop};
use crate::model::{
    constants::{EXTERNAL_PORT_PREFIX, GATEWAY_ROUTER_PREFIX},
    routes::{Router, RouterPort},
    topology::GatewayRouter,
};

/// Hop limit for the simulation. A packet normally crosses two routers: the cluster router and the
/// gateway router.
const MAX_ROUTERS: usize = 3;

impl Northbound {
    /// Computes the path to `destination` from a pod in `gateway`'s network. `pod_ips` may be empty,
    /// to model an arbitrary pod on this node.
    #[must_use]
    pub fn path(&self, gateway: &GatewayRouter, pod_ips: &[IpAddr], destination: IpAddr) -> Path {
        self.follow(gateway, pod_ips, destination, &mut Vec::new())
    }

    /// Like [`path`](Self::path), but also collects matching next hops that northd ignores into
    /// `unused_hops`.
    pub fn follow(
        &self,
        gateway: &GatewayRouter,
        pod_ips: &[IpAddr],
        destination: IpAddr,
        unused_hops: &mut Vec<UnusedNextHop>,
    ) -> Path {
        let no_route = || Path::NoRoute(Arc::clone(&gateway.name));
        let Some(gateway_router) = self.routes.router(&gateway.name) else {
            return no_route();
        };
        let is_external = |port: &RouterPort| port.name == gateway.external_port;

        // A packet for a Service's address goes to the Service, unless the router has that address.
        let owns_destination_ip = |port: &RouterPort| port.has_address(destination);
        if let Some((_, service)) = self.service(destination, &gateway.network)
            && !self
                .routes
                .ports_of(gateway_router)
                .any(owns_destination_ip)
        {
            return Path::Service(Arc::clone(service));
        }

        let management_ips = self.management_addresses(&gateway.name);
        let Some(source) = self.source_address(gateway, gateway_router, pod_ips, destination)
        else {
            return no_route();
        };

        // Start at the cluster router, if the network has one, and follow the next hops.
        let is_cluster_router =
            |router: &&Router| router.is_cluster_router && router.network == gateway_router.network;
        let mut router = self
            .routes
            .routers
            .values()
            .find(is_cluster_router)
            .unwrap_or(gateway_router);
        // An address on the link over which the packet enters `router`.
        let mut ingress_address = source;
        for _ in 0..MAX_ROUTERS {
            let inport = self.routes.port_towards(router, ingress_address);
            let packet = Packet {
                inport: inport.map(|port| &*port.name),
                source,
                destination,
            };
            let forwarding = match self.forward(router, &packet, unused_hops) {
                Ok(forwarding) => forwarding,
                // The packet's path ends at this router.
                Err(path) => return path,
            };
            let hops = forwarding.next_hops;
            if forwarding.port.is_some_and(is_external) {
                return Path::External {
                    next_hops: if hops.is_empty() {
                        vec![destination]
                    } else {
                        hops.into_iter().collect()
                    },
                    source: self.snat_address(router, source),
                };
            }

            let is_on_gateway_router = |hop: &IpAddr| {
                self.routes
                    .ports_of(gateway_router)
                    .any(|port| port.has_address(*hop))
            };
            if hops.iter().any(|hop| management_ips.contains(hop)) {
                return Path::Host;
            }
            if let Some(hop) = hops.iter().copied().find(is_on_gateway_router)
                && router.name != gateway_router.name
            {
                router = gateway_router;
                ingress_address = hop;
                continue;
            }
            if let Some(subnet) = forwarding.subnet {
                return Path::Internal(subnet);
            }
            return hops
                .first()
                .map_or_else(no_route, |hop| Path::OtherNode(*hop));
        }
        no_route()
    }

    /// Chooses a source address in the same IP family as `destination`. Prefers the pod's address,
    /// then the management port's, then that of an internal port on the gateway router.
    ///
    /// The management port can stand in for an arbitrary pod, since it is in the node's pod subnet
    /// and isn't subject to per-pod policies.
    fn source_address(
        &self,
        gateway: &GatewayRouter,
        gateway_router: &Router,
        pod_ips: &[IpAddr],
        destination: IpAddr,
    ) -> Option<IpAddr> {
        // With an egress-gateway bridge, a router has two external ports.
        let external_suffix = format!("{EXTERNAL_PORT_PREFIX}{}", gateway.name);
        let internal_addresses = self
            .routes
            .ports_of(gateway_router)
            .filter(|port| port.name != gateway.external_port)
            .filter(|port| !port.name.ends_with(&external_suffix))
            .flat_map(|port| &port.networks)
            .map(|network| network.address);
        pod_ips
            .iter()
            .chain(self.management_addresses(&gateway.name))
            .copied()
            .chain(internal_addresses)
            .find(|ip| ip.is_ipv4() == destination.is_ipv4())
    }

    /// Returns a source address of the sender, if no SNAT rule of the gateway router covers any.
    ///
    /// The default network may have a rule for each pod. So without `pod_ips`, any pod of the
    /// network counts, and a default network without pods needs no rule.
    #[must_use]
    pub fn source_without_snat(
        &self,
        gateway: &GatewayRouter,
        pod_ips: &[IpAddr],
        destination: IpAddr,
    ) -> Option<IpAddr> {
        let router = self.routes.router(&gateway.name)?;
        let source = self.source_address(gateway, router, pod_ips, destination)?;
        let pods = self.pods().filter(|pod| {
            pod_ips.is_empty() && pod.network == gateway.network && pod.name().is_some()
        });
        let mut pod_addresses = pods.flat_map(|pod| &pod.addresses).peekable();
        if pod_ips.is_empty() && gateway.network.is_none() {
            pod_addresses.peek()?;
        }
        let is_covered = pod_addresses
            .chain([&source])
            .filter(|ip| ip.is_ipv4() == source.is_ipv4())
            .any(|ip| {
                self.routes
                    .snat_of(router)
                    .any(|rule| rule.logical_prefix.contains(*ip))
            });
        (!is_covered).then_some(source)
    }

    /// Returns the address that the most specific unconditional SNAT rule gives to `source`.
    fn snat_address(&self, router: &Router, source: IpAddr) -> Option<IpAddr> {
        let rules = self
            .routes
            .snat_of(router)
            .filter(|rule| !rule.has_match && rule.logical_prefix.contains(source));
        let most_specific = rules.max_by_key(|rule| rule.logical_prefix.length)?;
        Some(most_specific.external_ip)
    }

    /// Returns the management port addresses for a gateway router. Router `GR_SUFFIX` corresponds
    /// to port `k8s-SUFFIX`.
    fn management_addresses(&self, gateway: &str) -> &[IpAddr] {
        gateway
            .strip_prefix(GATEWAY_ROUTER_PREFIX)
            .and_then(|suffix| self.management.get(suffix))
            .map_or(&[], Vec::as_slice)
    }
}
