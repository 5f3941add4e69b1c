//! Detects fan-outs: reachable flows that copy neighbour or multicast traffic to more than one
//! gateway router.
//!
//! A *region* is a set of frames, described by OpenFlow match fields.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use clap::ValueEnum as _;
use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    extra_action::ExtraAction,
    flow::{Action, Flow},
    ids::{Cookie, Port},
    matching::Protocol,
};
use neighsteer_ovn::model::topology::{BridgeGroup, host_endpoint::host_port};

use super::{
    FanOut, Observed, TrafficKind,
    next_tables::next_tables,
    region::{Region, UNTAGGED},
};

/// The table where version 0.4.0 installs its own fan-out. It is only reachable while no flow has
/// the [`LEASE_OF_0_4`] cookie.
const FAN_OUT_TABLE_OF_0_4: u8 = 60;
/// The cookie of the expiring flow (the lease) that a running 0.4.0 agent keeps renewing.
const LEASE_OF_0_4: Cookie = Cookie::own(*b"ster");

/// Returns the reachable flows that send traffic to more than one gateway router, in pipeline
/// order.
///
/// The analysis is conservative. A flow is only considered unreachable if every kind of traffic it
/// matches is fully shadowed by a single higher-priority flow.
pub(super) fn fan_outs(group: &BridgeGroup, observed: &Observed, is_steered: bool) -> Vec<FanOut> {
    // Apart from the uplink and secondary localnet ports, every patch port leads to a gateway
    // router, even if that router is not in the group.
    let ingress: BTreeSet<OfPort> = group.ingress_ports().map(|port| port.ofport).collect();
    let routers = &observed.names.patch_ports - &ingress;
    let flooded_ports: BTreeSet<OfPort> = observed
        .ports
        .iter()
        .filter(|port| !port.no_flood)
        .map(|port| port.ofport)
        .collect();
    let flooded_routers = &routers & &flooded_ports;
    let source_port_if_flooded: BTreeSet<OfPort> = flooded_routers
        .iter()
        .copied()
        .filter(|port| *port == group.source.ofport)
        .collect();

    let mut flows: Vec<&Flow> = observed
        .flows
        .iter()
        .map(|installed| &installed.flow)
        .collect();
    if flows.iter().any(|flow| flow.cookie == LEASE_OF_0_4) {
        // The lease sets a mark that makes this fan-out unreachable, but the analysis does not
        // track marks.
        let is_old_fan_out =
            |flow: &Flow| flow.cookie.is_own() && flow.table == FAN_OUT_TABLE_OF_0_4;
        flows.retain(|flow| !is_old_fan_out(flow));
    }
    flows.sort_by_key(|flow| (flow.table, Reverse(flow.priority), &flow.matches));
    let flows: Vec<_> = flows
        .into_iter()
        .enumerate()
        .map(|(position, flow)| AnalysedFlow::new(position, flow, &routers))
        .collect();

    let mut fan_outs: BTreeMap<usize, FanOut> = BTreeMap::new();
    for (kind, region) in traffic_by_port(group, observed) {
        let in_port = region.fields.in_port;
        // Flooding to followers is ignored in two cases. On a steered bridge, followers that lack
        // no-flood are reported separately. For `OtherMulticast`, counting them would flag every IP
        // flow that ends in `NORMAL`.
        let include_followers = !is_steered && kind != TrafficKind::OtherMulticast;
        let flooded = if include_followers {
            &flooded_routers
        } else {
            &source_port_if_flooded
        };
        let count_routers =
            |entry: &AnalysedFlow<'_>| entry.count_reached_routers(kind, in_port, flooded);
        for (entry, reached) in reachable_fan_outs(&flows, &region, count_routers) {
            let fan_out = fan_outs.entry(entry.position).or_insert_with(|| FanOut {
                flow: entry.flow.clone(),
                outputs: entry.output_count,
                routers: 0,
                traffic: BTreeSet::new(),
                in_ports: BTreeSet::new(),
            });
            fan_out.routers = fan_out.routers.max(reached);
            if entry.output_count == 0 {
                // The flow only floods, so report the router ports as its outputs.
                fan_out.outputs = fan_out.routers;
            }
            fan_out.traffic.insert(kind);
            if let Some(port) = in_port {
                fan_out.in_ports.insert(observed.names.name(port));
            }
        }
    }

    for fan_out in fan_outs.values_mut() {
        let matches = &fan_out.flow.matches;
        let is_arp_or_ndp =
            matches.protocol == Some(Protocol::Arp) || matches.icmpv6_type.is_some();
        if is_arp_or_ndp && fan_out.traffic.len() > 1 {
            // The flow only matches ARP or NDP, which the more specific kinds already cover.
            fan_out.traffic.remove(&TrafficKind::OtherMulticast);
        }
    }
    fan_outs.into_values().collect()
}

/// Lists the traffic to expect on each port where ARP or NDP can arrive. Each entry is a kind of
/// traffic and the set of frames that it covers.
///
/// External hosts can send every kind, and the local host can send any ARP or NDP. Unicast NDP is
/// not expected from routers: the host shares their address, so it never sends them an NS to answer.
///
/// The first follower represents all followers, except those whose port is matched by a flow with
/// several outputs.
fn traffic_by_port(group: &BridgeGroup, observed: &Observed) -> Vec<(TrafficKind, Region)> {
    let names = &observed.names;
    let ingress = group.ingress_ports().map(|port| Port::from(port.ofport));
    let others = group.other_ports.iter().filter_map(|name| names.port(name));
    let external_ports: BTreeSet<Port> = ingress.chain(others).collect();
    let host = host_port(&group.host);
    let host_ports = [Port::Local, host];

    let outputs_to_several = |flow: &&Flow| {
        let is_output = |action: &&Action| matches!(action, Action::Output(_));
        flow.actions.iter().filter(is_output).count() > 1
    };
    let matched_ports = observed
        .flows
        .iter()
        .map(|installed| &installed.flow)
        .filter(outputs_to_several)
        .filter_map(|flow| flow.matches.in_port);

    let source_and_first_follower = group.routers().take(2).map(|router| router.ofport);
    let non_patch_ports = observed
        .ports
        .iter()
        .map(|port| port.ofport)
        .filter(|ofport| !names.patch_ports.contains(ofport));
    let ports: BTreeSet<Port> = external_ports
        .iter()
        .copied()
        .chain(host_ports)
        .chain(matched_ports)
        .chain(source_and_first_follower.map(Port::from))
        .chain(non_patch_ports.map(Port::from))
        .collect();

    let mut traffic = Vec::new();
    for port in ports {
        let can_arrive = |kind: &&TrafficKind| match kind {
            TrafficKind::OtherMulticast => external_ports.contains(&port),
            kind if kind.is_arp() => group.ipv4,
            kind if kind.is_multicast() => group.ipv6,
            _ => group.ipv6 && (external_ports.contains(&port) || port == host),
        };
        for kind in TrafficKind::value_variants().iter().filter(can_arrive) {
            let mut region = kind.region(group, port);
            if names.vlan_access_ports.contains(&names.name(port)) {
                region.fields.dl_vlan = Some(UNTAGGED);
            }
            if host_ports.contains(&port) {
                region.fields.dl_src = Some(group.bridge_mac);
            }
            traffic.push((*kind, region));
        }
    }
    traffic
}

/// Whether a flow sends this traffic to all ports without no-flood.
pub(super) fn floods(flow: &Flow, kind: TrafficKind) -> bool {
    let has = |action| flow.actions.contains(&action);
    has(Action::Flood) || (has(Action::Normal) && kind.is_multicast())
}

/// Whether a flow has the action `ALL`, which ignores no-flood flags.
pub(super) fn outputs_to_all(flow: &Flow) -> bool {
    flow.actions.contains(&ExtraAction::All.into())
}

/// A flow together with its precomputed outputs and next tables.
struct AnalysedFlow<'a> {
    /// The flow's index when sorted by table and priority.
    position: usize,
    flow: &'a Flow,
    /// The number of distinct output ports. For the `ALL` action, this is the number of gateway
    /// router patch ports.
    output_count: usize,
    /// The gateway routers' patch ports that the flow outputs to.
    routers: BTreeSet<OfPort>,
    /// The tables where processing may continue. `None` means any table.
    next_tables: Option<BTreeSet<u8>>,
}

impl<'a> AnalysedFlow<'a> {
    fn new(position: usize, flow: &'a Flow, router_ports: &BTreeSet<OfPort>) -> Self {
        let outputs: BTreeSet<Port> = flow
            .actions
            .iter()
            .filter_map(|action| match action {
                Action::Output(port) => Some(*port),
                _ => None,
            })
            .collect();
        let has_all_action = outputs_to_all(flow);
        let is_output = |port: &&OfPort| has_all_action || outputs.contains(&Port::Number(**port));
        Self {
            position,
            flow,
            output_count: if has_all_action {
                router_ports.len()
            } else {
                outputs.len()
            },
            routers: router_ports.iter().filter(is_output).copied().collect(),
            next_tables: next_tables(flow),
        }
    }

    /// Counts the routers this flow delivers a frame to, excluding the one on `in_port`. `flooded`
    /// holds the router ports to include if the flow floods.
    fn count_reached_routers(
        &self,
        kind: TrafficKind,
        in_port: Option<Port>,
        flooded: &BTreeSet<OfPort>,
    ) -> usize {
        let mut reached: BTreeSet<OfPort> = self.routers.clone();
        if floods(self.flow, kind) {
            reached.extend(flooded);
        }
        reached.retain(|port| in_port != Some(Port::Number(*port)));
        reached.len()
    }
}

/// Follows the frames in `region` through the pipeline. Returns each reachable flow that outputs to
/// multiple routers, along with its router count.
fn reachable_fan_outs<'a, 'b>(
    flows: &'b [AnalysedFlow<'a>],
    region: &Region,
    count_routers: impl Fn(&AnalysedFlow<'a>) -> usize,
) -> Vec<(&'b AnalysedFlow<'a>, usize)> {
    let tables: BTreeSet<u8> = flows.iter().map(|entry| entry.flow.table).collect();
    let mut fan_outs = Vec::new();
    // Actions may rewrite other fields, but the protocol is preserved across tables.
    let mut pending = vec![(0, region.fields.protocol)];
    let mut seen = pending.clone();
    while let Some((table, protocol)) = pending.pop() {
        let mut region = region.clone();
        region.fields.protocol = protocol;
        let overlapping: Vec<_> = flows
            .iter()
            .filter(|entry| entry.flow.table == table)
            .filter_map(|entry| Some((entry, region.intersect(&entry.flow.matches)?)))
            .collect();

        for (index, (entry, overlap)) in overlapping.iter().enumerate() {
            let router_count = count_routers(entry);
            let is_fan_out = router_count > 1;
            let ends_pipeline = entry.next_tables.as_ref().is_some_and(BTreeSet::is_empty);
            if !is_fan_out && ends_pipeline {
                continue;
            }
            let mut higher_flows = overlapping
                .iter()
                .take(index)
                .map(|(higher, _)| higher.flow)
                .filter(|higher| higher.priority > entry.flow.priority);
            if higher_flows.any(|higher| overlap.is_covered_by(&higher.matches)) {
                continue;
            }
            if is_fan_out {
                fan_outs.push((*entry, router_count));
            }

            let is_next_table = |table: &&u8| {
                entry
                    .next_tables
                    .as_ref()
                    .is_none_or(|next_tables| next_tables.contains(table))
            };
            for table in tables.iter().filter(is_next_table) {
                let next = (*table, overlap.fields.protocol);
                if !seen.contains(&next) {
                    seen.push(next);
                    pending.push(next);
                }
            }
        }
    }
    fan_outs
}
