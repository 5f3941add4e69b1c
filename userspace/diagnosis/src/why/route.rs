//! The first step of `why`: works out whether a pod's packet leaves through the bridge and, if so,
//! which neighbours it is sent to.

use std::{net::IpAddr, sync::Arc};

use neighsteer_ovn::model::{
    constants::GATEWAY_ROUTER_PREFIX,
    gateway::{Gateway, Northbound, Path, Role, network_name},
    prefix::Prefix,
    topology::{BridgeGroup, GatewayRouter},
};

use super::{Check, Part, comma_separated, next_hops};

const DEFAULT_ROUTE_ADVICE: &str = "give the host a default route on the bridge, or set \
    ovnkube-node's --gateway-nexthop, and then restart ovnkube-node";

/// The result of the route check for an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The check, as `why` prints it.
    pub check: Check,
    /// The neighbours to check next.
    pub neighbors: Vec<IpAddr>,
    /// Whether packets are forwarded by the host (local gateway mode) rather than the gateway
    /// router.
    pub is_by_host: bool,
    /// The packet's source address after SNAT on the gateway router, if known.
    pub source: Option<IpAddr>,
    /// A pod's address that leaves the gateway router as it is, because no SNAT rule covers it.
    pub without_snat: Option<IpAddr>,
}

/// Checks the route to `address`. `pod` holds the sending pod's addresses, or is empty to check the
/// router's network as a whole.
#[must_use]
pub fn check_route(
    northbound: &Northbound,
    (group, gateway): (&BridgeGroup, &Gateway),
    router: &GatewayRouter,
    pod: &[IpAddr],
    address: IpAddr,
) -> Route {
    let router_name = &router.name;
    let bridge = &group.bridge;
    let role = gateway.role(address);
    let mut neighbors = Vec::new();
    let mut is_by_host = false;
    let mut snat_address = None;
    let no_neighbour = |what: String, advice: &str| {
        let found = format!("{address} is {what}: there is no neighbour on {bridge} to check");
        Part::Route.unknown(found, advice)
    };
    let trace_advice = "trace the packet with ovnkube-trace or ovn-trace";
    let host_advice = "check the host's firewall and the service that listens there";

    // Networks are isolated, so find out whether the address belongs to another one.
    let pod_in_other_network = if role == Role::Remote {
        northbound
            .pods()
            .find(|pod| pod.network != router.network && pod.addresses.contains(&address))
    } else {
        None
    };
    let foreign_service_network = northbound
        .service(address, &router.network)
        .filter(|(network, _)| **network != router.network)
        .map(|(network, _)| network_name(network.as_deref()));

    // Follow OVN's routes and policies, collecting the next hops that it skips.
    let mut unused_hops = Vec::new();
    let path = northbound.follow(router, pod, address, &mut unused_hops);
    let is_dummy = |hop: &IpAddr| group.on_link.is_dummy_next_hop(*hop);
    let lacks_default_gateway = || {
        let source = &group.source;
        group.own_address(address).is_some()
            && northbound.path(source, &[], address) == Path::NoRoute(Arc::clone(&source.name))
    };
    let mut check = match (role, path) {
        (Role::Node, _) if router.network.is_none() => {
            Part::Route.ok(format!("{address} is this node's own address"))
        }
        (Role::Node, _) => no_neighbour("this node's own address".to_owned(), host_advice),
        (_, Path::Service(service)) if let Some(network) = foreign_service_network => Part::Route.unknown(
            format!(
                "{address} is an address of the Service {service}, which belongs to \
                the network {network}"
            ),
            "networks are isolated from each other: use an external address of that Service, and \
             check that a load balancer such as MetalLB announces it",
        ),
        (_, Path::Service(service)) => Part::Route.unknown(
            format!("{address} is an address of the Service {service}: OVN sends a pod's packets to its endpoints"),
            "check the Service's endpoints, and run this command for one that is outside the \
             cluster",
        ),
        (Role::Nat, _) => no_neighbour(
            "this node's own EgressIP or NAT address".to_owned(),
            "run this command for the address that the pod sends to",
        ),
        (Role::Host, _) => no_neighbour(format!("this node's own address on {bridge}"), host_advice),
        (Role::Masquerade, _) => no_neighbour(
            "this node's own masquerade address".to_owned(),
            trace_advice,
        ),
        (_, Path::Internal(subnet)) => no_neighbour(
            format!("in {subnet}, a pod subnet or internal subnet of this network"),
            trace_advice,
        ),
        (_, Path::NoRoute(router)) if lacks_default_gateway() => Part::Route.failed(
            format!("the node has no default gateway, so {router} has no route to {address}"),
            DEFAULT_ROUTE_ADVICE,
        ),
        (_, Path::NoRoute(router)) => Part::Route.failed(
            format!("{router} has no route to {address}"),
            "check the node's routes and next hops for this address family: ovnkube-node \
             copies them to OVN",
        ),
        (_, Path::Dropped { router, rule }) => Part::Route.failed(
            format!("{router} drops packets for {address} by {rule}"),
            "find out who wrote it: see its external_ids in \
             `ovn-nbctl list Logical_Router_Policy` or `Logical_Router_Static_Route`",
        ),
        (_, Path::Undecided { router, rule }) => Part::Route.unknown(
            format!(
                "the path depends on {rule} of {router}, which cannot be \
                 evaluated from addresses alone"
            ),
            trace_advice,
        ),
        (_, Path::OtherNode(hop)) => Part::Route.unknown(
            format!("a policy reroutes the packet to {hop} outside this node, as happens with an \
                 EgressIP"),
            "run this command on the node that has the EgressIP",
        ),
        _ if let Some(pod) = pod_in_other_network => no_neighbour(
            format!(
                "a pod's address in the network {}",
                network_name(pod.network.as_deref())
            ),
            "networks are isolated from each other: use a Service with an external address",
        ),
        (_, Path::Host) => {
            is_by_host = true;
            if role.is_neighbor() {
                neighbors.push(address);
            }
            Part::Route.unknown(
                format!(
                    "pod traffic leaves through the management port, not {router_name} \
                     (gateway mode local): the host's routes, firewall and neighbour table are \
                     not checked"
                ),
                format!(
                    "on the node, run `ip neigh show dev {bridge}` and {}",
                    route_lookup_command(router, pod, address)
                ),
            )
        }
        (_, Path::External { next_hops, .. }) if next_hops.iter().all(is_dummy) => {
            let found = format!(
                "the node has no default gateway: {router_name} sends packets for {address} to \
                 the dummy next hop {}, which no host has",
                comma_separated(&next_hops)
            );
            Part::Route.failed(found, DEFAULT_ROUTE_ADVICE)
        }
        (_, Path::External { next_hops, source }) => {
            neighbors = next_hops;
            snat_address = source;
            Part::Route.ok(if neighbors == [address] {
                format!("{address} is a neighbour of {router_name} on {bridge}")
            } else {
                format!(
                    "{router_name} reaches {address} through {} on {bridge}",
                    comma_separated(&neighbors)
                )
            })
        }
    };

    // Report the skipped next hops, unless the packet stays on this node.
    if role.is_own() {
        unused_hops.clear();
    }
    unused_hops.sort_by_key(|hop| hop.next_hop);
    if let Some(outage) = next_hops::check_outage(&unused_hops, &check.found) {
        check = outage;
        neighbors.clear();
    } else {
        check
            .found
            .push_str(&next_hops::describe_unused(&unused_hops));
    }
    if pod.is_empty() && !neighbors.is_empty() && has_per_pod_routes(northbound, router) {
        check
            .found
            .push_str("; a pod with an external gateway is checked only if you pass its name");
    }
    let needs_snat = !is_by_host && !neighbors.is_empty();
    Route {
        without_snat: northbound
            .source_without_snat(router, pod, address)
            .filter(|_| needs_snat),
        check,
        neighbors,
        is_by_host,
        source: snat_address,
    }
}

/// Builds a command that shows how the host would route a pod's packet. Each UDN has its own
/// routing table, selected by ingress port.
fn route_lookup_command(router: &GatewayRouter, pod: &[IpAddr], address: IpAddr) -> String {
    let source = pod
        .iter()
        .find(|ip| ip.is_ipv4() == address.is_ipv4())
        .map_or_else(|| "POD_IP".to_owned(), ToString::to_string);
    let lookup = format!("ip route get {address} from {source} iif");
    if router.network.is_none() {
        return format!("`{lookup} ovn-k8s-mp0`");
    }
    let is_shell_safe = |name: &&str| {
        name.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };
    let suffix = router.name.strip_prefix(GATEWAY_ROUTER_PREFIX);
    let port = match suffix.filter(is_shell_safe) {
        Some(name) => format!(
            "$(ovs-vsctl --bare --columns=name find Interface external_ids:iface-id=k8s-{name})"
        ),
        None => "MANAGEMENT_PORT".to_owned(),
    };
    format!("`{lookup} {port}`, which reads the table of the network's VRF")
}

/// Returns `true` if the router has source-based routes for individual addresses.
fn has_per_pod_routes(northbound: &Northbound, router: &GatewayRouter) -> bool {
    let routes = &northbound.routes;
    routes
        .router(&router.name)
        .into_iter()
        .flat_map(|router| routes.routes_of(router))
        .any(|route| route.is_by_source && route.prefix.is_some_and(Prefix::is_host))
}
