//! Audits a bridge against the steering design (OKEP-6691), using its router group, flows, ports
//! and FDB, along with traces of sample frames.
//!
//! In that design, ARP and NDP from the uplink reach only one gateway router, the source. The other
//! routers, its followers, get copies of its MAC bindings. A flow that still copies such frames to
//! several routers is a fan-out.

mod delivery;
mod fan_outs;
mod fields;
mod finding;
mod mirrored;
mod next_tables;
mod no_flood;
mod observed;
mod region;
mod rules;
#[cfg(test)]
mod tests;
mod traffic_kind;
mod translation;

use std::{net::IpAddr, sync::Arc};

pub use delivery::{Delivery, Disagreement, TracedFrame, deliveries, disagreements, unrequested};
pub use fields::Fields;
pub(crate) use finding::RouterRows;
pub use finding::{FanOut, Finding, Lookups};
pub use mirrored::check_mirrored_rows;
use neighsteer_common::ids::Mac;
use neighsteer_openflow::flow::Flow;
use neighsteer_ovn::{
    model::{
        frames::{ALL_NODES, Message, NeighbourMessage},
        rows::Rows,
        topology::{BridgeGroup, Topology},
    },
    steering::plan::{
        BridgePlan, COOKIE, FALLBACK_COOKIE, ManagerBehaviours, RESOLVER_LEASE, ServiceScope,
        is_steering,
    },
};
pub use no_flood::FollowerNoFlood;
pub use observed::{Observed, PortNames};
use serde::Serialize;
pub use traffic_kind::TrafficKind;
pub use translation::{DatapathPorts, RESUBMIT_LIMIT, Step, Translation, Visit};

/// The sender MAC for traced frames. It is locally administered and not used by any host.
pub(super) const PROBE_MAC: Mac = Mac([0x02, 0x6e, 0x65, 0x69, 0x67, 0x68]);

/// The audit result for one bridge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BridgeAudit {
    /// The bridge.
    pub bridge: Arc<str>,
    /// Whether a steering flow (table 0, priority 52) is installed, by any program.
    pub steered: bool,
    /// The ways in which the bridge deviates from OKEP-6691.
    pub findings: Vec<Finding>,
    /// The resubmit count and routers reached for each traced frame.
    pub lookups: Vec<Lookups>,
}

/// Audits one bridge against `plan`. A bridge without steering flows is reported as `NotSteered`
/// and only checked for MAC mismatches, fan-outs and the resubmit limit.
#[must_use]
pub fn audit(
    group: &BridgeGroup,
    plan: &BridgePlan,
    observed: &Observed,
    lookups: Vec<Lookups>,
) -> BridgeAudit {
    let steered = is_steered(observed);
    let followers_need_flooding = needs_floods(observed);

    let mut findings = Vec::new();
    if steered {
        findings.extend(rules::check_flows(group, plan, observed));
        findings.extend(rules::check_flood_flags(group, observed));
        if followers_need_flooding {
            findings.retain(|finding| !matches!(finding, Finding::FollowerFloods { .. }));
        }
        // The plan depends on which flows the bridge's manager, normally ovnkube-node, installs.
        let adapted = plan.adapted_to(&ManagerBehaviours::from_flows(&observed.flows));
        findings.extend(rules::check_forwarding_entry(&adapted, observed));
    } else {
        findings.push(Finding::NotSteered);
    }
    findings.extend(rules::check_shared_mac(group));

    let fan_outs = fan_outs::fan_outs(group, observed, steered);
    let shadowed = rules::check_shadowed_flows(plan, observed, &fan_outs);
    findings.extend(fan_outs.into_iter().map(Finding::FanOut));
    findings.extend(shadowed);
    if steered {
        let mut traces = lookups.clone();
        if followers_need_flooding {
            // Multicast frames are then expected to reach the followers as well as the source.
            traces.retain(|trace| {
                let reaches_source = trace.source;
                !(trace.frame.is_multicast() && reaches_source)
            });
        }
        let wrong_receivers = rules::check_receivers(&traces, &findings);
        findings.extend(wrong_receivers);
    }

    let truncated = lookups.iter().filter(|trace| trace.over_limit);
    findings.extend(truncated.map(|trace| Finding::LookupLimit {
        frame: trace.frame,
        lookups: trace.lookups,
    }));
    BridgeAudit {
        bridge: Arc::clone(&group.bridge),
        steered,
        findings,
        lookups,
    }
}

/// Reports each bridge that has gateway routers but was excluded from the topology, along with the
/// reason.
#[must_use]
pub fn skipped_bridges(topology: &Topology, rows: &Rows) -> Vec<BridgeAudit> {
    let is_bridge = |name: &str| rows.bridges.values().any(|bridge| *bridge.name == *name);
    topology
        .skipped
        .iter()
        .filter(|skipped| is_bridge(&skipped.object))
        .map(|skipped| BridgeAudit {
            bridge: Arc::clone(&skipped.object),
            steered: false,
            findings: vec![Finding::LeftOut {
                reason: skipped.reason.to_string(),
            }],
            lookups: Vec::new(),
        })
        .collect()
}

/// Whether any steering flow is installed.
#[must_use]
pub fn is_steered(observed: &Observed) -> bool {
    observed
        .flows
        .iter()
        .any(|installed| is_steering(&installed.flow))
}

/// Whether the followers' ports must keep flooding enabled. They must if ovnkube-node relies on
/// flooding to reach the routers, and no fallback flows would take over from lost steering flows, as
/// with `--no-lasting-flows`.
#[must_use]
pub fn needs_floods(observed: &Observed) -> bool {
    ManagerBehaviours::from_flows(&observed.flows).relies_on_floods()
        && observed
            .flows
            .iter()
            .all(|installed| installed.flow.cookie != FALLBACK_COOKIE)
}

/// Whether an agent holds the resolver lease. Returns `None` if none of our flows on the bridge
/// depend on it.
///
/// The resolver is the part of the agent that handles followers' ARP requests and NS. Its lease is
/// a flow that expires unless the agent renews it.
#[must_use]
pub fn resolver_lease(observed: &Observed) -> Option<bool> {
    let flows = || observed.flows.iter().map(|installed| &installed.flow);
    // Skip table 0: older releases, which predate the lease, use the resolver's priorities there
    // for other flows.
    let is_resolver_flow =
        |flow: &Flow| flow.cookie == COOKIE && flow.table != 0 && rules::is_for_resolver(flow);
    let has_resolver = flows().any(is_resolver_flow);
    // The flows that let a flooding router bypass the agent share this cookie, but they also match
    // on an ingress port.
    let is_lease =
        |flow: &Flow| flow.cookie == RESOLVER_LEASE.cookie && flow.matches.in_port.is_none();
    if !has_resolver {
        return None;
    }
    Some(flows().any(is_lease))
}

/// Builds the frames to trace for each of the node's address families: a unicast ARP reply and a
/// gratuitous ARP request for IPv4, and a unicast and an all-nodes NA for IPv6. They are never
/// actually sent.
#[must_use]
pub fn probes(group: &BridgeGroup) -> Vec<(TrafficKind, Vec<u8>)> {
    // Each entry is (traffic kind, message, sender address, target address).
    let mut probes = Vec::new();
    let addresses = &group.node_addresses;
    if let Some(&node) = addresses.iter().find(|ip| ip.is_ipv4()) {
        let ip = neighbour_of(node);
        probes.push((TrafficKind::UnicastArp, Message::ArpReply, ip, node));
        probes.push((TrafficKind::BroadcastArp, Message::ArpRequest, ip, ip));
    }
    if let Some(&node) = addresses.iter().find(|ip| ip.is_ipv6()) {
        let ip = neighbour_of(node);
        let message = Message::NeighborAdvertisement;
        probes.push((TrafficKind::UnicastNa, message, ip, node));
        probes.push((TrafficKind::MulticastNa, message, ip, ALL_NODES.into()));
    }

    let build_probe = |(kind, message, ip, to)| {
        let probe = NeighbourMessage {
            message,
            to,
            ..NeighbourMessage::answer(group, ip, PROBE_MAC)
        };
        Some((kind, probe.to_frame().ok()?))
    };
    probes.into_iter().filter_map(build_probe).collect()
}

/// Builds one request per address family, targeting the service address whose ARP bypass reaches
/// the most routers. Returns nothing unless every finding is a fan-out caused by such a bypass.
///
/// An ARP bypass is ovnkube-node's flow for the ARP requests or NS for one service address.
#[must_use]
pub fn bypass_probes(group: &BridgeGroup, findings: &[Finding]) -> Vec<(TrafficKind, Vec<u8>)> {
    let scope = ServiceScope::from_group(group);
    let bypasses = findings
        .iter()
        .map(|finding| match finding {
            Finding::FanOut(fan_out) => {
                Some((fan_out.routers, scope.service_address(&fan_out.flow)?))
            }
            _ => None,
        })
        .collect::<Option<Vec<_>>>()
        .unwrap_or_default();
    let build_probe = |(kind, message): (TrafficKind, Message)| {
        let &(_, to) = bypasses
            .iter()
            .filter(|(_, ip)| ip.is_ipv4() == kind.is_arp())
            .max()?;
        let request = NeighbourMessage {
            message,
            to,
            ..NeighbourMessage::answer(
                group,
                neighbour_of(group.own_address(to).unwrap_or(to)),
                PROBE_MAC,
            )
        };
        Some((kind, request.to_frame().ok()?))
    };
    let requests = [
        (TrafficKind::BroadcastArp, Message::ArpRequest),
        (TrafficKind::MulticastNs, Message::NeighborSolicitation),
    ];
    requests.into_iter().filter_map(build_probe).collect()
}

/// Derives a neighbour address by flipping the lowest bit of the node's address. The result is in
/// the same subnet, provided the subnet has room for a second host.
pub(super) fn neighbour_of(node: IpAddr) -> IpAddr {
    match node {
        IpAddr::V4(address) => IpAddr::V4((address.to_bits() ^ 1).into()),
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() ^ 1).into()),
    }
}
