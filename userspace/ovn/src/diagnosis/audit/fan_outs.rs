//! Finds the flows that hand neighbour or multicast traffic to several gateway routers.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use clap::ValueEnum as _;

use super::{
    FanOut, Observed, TrafficKind,
    next_tables::next_tables,
    region::{Region, UNTAGGED},
};
use crate::{
    ids::OfPort,
    model::topology::BridgeGroup,
    model::topology::host_endpoint::host_port,
    openflow::{Action, Cookie, ExtraAction, Flow, Port, Protocol},
};

/// 0.4.0 has a fan-out of its own in this table. Frames reach it only without a flow with [`LEASE_OF_0_4`].
const FAN_OUT_TABLE_OF_0_4: u8 = 60;
const LEASE_OF_0_4: Cookie = Cookie::own(*b"ster");

/// The flows that traffic reaches and that hand it to more than one gateway router, in the order of
/// the pipeline.
///
/// A flow counts as out of reach only if, for each kind of traffic that it would take, a single
/// flow of a higher priority takes all of it. In doubt it counts as within reach.
pub(super) fn fan_outs(group: &BridgeGroup, observed: &Observed, is_steered: bool) -> Vec<FanOut> {
    // Each patch port that is neither the uplink nor of a secondary localnet network has a gateway router behind
    // it, whether or not it is in the group.
    let ingress: BTreeSet<OfPort> = group.ingress_ports().map(|port| port.ofport).collect();
    let routers = &observed.names.patches - &ingress;
    let flooding = observed.ports.iter().filter(|port| !port.no_flood);
    let flooding = &routers & &flooding.map(|port| port.ofport).collect();
    let source = &flooding & &BTreeSet::from([group.source.ofport]);

    let mut flows: Vec<&Flow> = observed
        .flows
        .iter()
        .map(|installed| &installed.flow)
        .collect();
    if flows.iter().any(|flow| flow.cookie == LEASE_OF_0_4) {
        // `walk` does not follow the lease's mark, which keeps all frames from that fan-out.
        flows.retain(|flow| !flow.cookie.is_own() || flow.table != FAN_OUT_TABLE_OF_0_4);
    }
    flows.sort_by_key(|flow| (flow.table, Reverse(flow.priority), &flow.matches));
    let flows: Vec<_> = flows
        .into_iter()
        .enumerate()
        .map(|(position, flow)| Entry::new(position, flow, &routers))
        .collect();

    let mut found: BTreeMap<usize, FanOut> = BTreeMap::new();
    for (kind, region) in traffic_by_port(group, observed) {
        let in_port = region.fields.in_port;
        // On a steered bridge, a follower without no-flood is a finding of its own. `OtherMulticast` would add each
        // flow for IP that ends with `NORMAL`.
        let counts_followers = !is_steered && kind != TrafficKind::OtherMulticast;
        let flooded = if counts_followers { &flooding } else { &source };
        let reached = |entry: &Entry<'_>| entry.reached(kind, in_port, flooded);
        for (entry, reached) in walk(&flows, &region, reached) {
            let fan_out = found.entry(entry.position).or_insert_with(|| FanOut {
                flow: entry.flow.clone(),
                outputs: entry.ports,
                routers: 0,
                traffic: BTreeSet::new(),
                in_ports: BTreeSet::new(),
            });
            fan_out.routers = fan_out.routers.max(reached);
            if entry.ports == 0 {
                fan_out.outputs = fan_out.routers;
            }
            fan_out.traffic.insert(kind);
            let port = in_port.map(|port| observed.names.name(port));
            fan_out.in_ports.extend(port);
        }
    }

    for fan_out in found.values_mut() {
        let matches = &fan_out.flow.matches;
        let is_arp_or_ndp =
            matches.protocol == Some(Protocol::Arp) || matches.icmpv6_type.is_some();
        if is_arp_or_ndp && fan_out.traffic.len() > 1 {
            // The flow matches only ARP or NDP, which the other kinds already name.
            fan_out.traffic.remove(&TrafficKind::OtherMulticast);
        }
    }
    found.into_values().collect()
}

/// The traffic of each port that ARP or NDP can enter by.
///
/// Hosts outside send all kinds, and this node's host all ARP and NDP. Routers send no NDP to the shared address: they
/// get no NS from it. Routers that no flow with several outputs names as ingress port are alike: the first follower
/// stands for them.
fn traffic_by_port(group: &BridgeGroup, observed: &Observed) -> Vec<(TrafficKind, Region)> {
    let names = &observed.names;
    let ingress = group.ingress_ports().map(|port| Port::from(port.ofport));
    let others = group.other_ports.iter().filter_map(|name| names.port(name));
    let outside: BTreeSet<Port> = ingress.chain(others).collect();
    let host = [Port::Local, host_port(&group.host)];

    let outputs_to_several = |flow: &&Flow| {
        let is_output = |action: &&Action| matches!(action, Action::Output(_));
        flow.actions.iter().filter(is_output).nth(1).is_some()
    };
    let flows = observed.flows.iter().map(|installed| &installed.flow);
    let named = flows
        .filter(outputs_to_several)
        .filter_map(|flow| flow.matches.in_port);

    let routers = group.routers().take(2).map(|router| router.ofport);
    let all = observed.ports.iter().map(|port| port.ofport);
    let rest = routers.chain(all.filter(|ofport| !names.patches.contains(ofport)));
    let ports = outside.iter().copied().chain(host).chain(named);
    let ports: BTreeSet<Port> = ports.chain(rest.map(Port::from)).collect();

    let mut traffic = Vec::new();
    for port in ports {
        let sends = |kind: &&TrafficKind| match kind {
            TrafficKind::OtherMulticast => outside.contains(&port),
            kind if kind.is_arp() => group.ipv4,
            kind if kind.is_multicast() => group.ipv6,
            _ => group.ipv6 && (outside.contains(&port) || host.contains(&port)),
        };
        for kind in TrafficKind::value_variants().iter().filter(sends) {
            let mut region = kind.region(group, port);
            if names.access.contains(&names.name(port)) {
                region.fields.dl_vlan = Some(UNTAGGED);
            }
            if host.contains(&port) {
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

/// A flow, with its number of output ports, and the routers and tables that it sends frames to.
struct Entry<'a> {
    /// The flow's index, in the order of tables and priorities.
    position: usize,
    flow: &'a Flow,
    /// The number of distinct ports in the flow's output actions; with the action `ALL`, the number of gateway routers'
    /// patch ports.
    ports: usize,
    /// The gateway routers' patch ports that the flow outputs to.
    routers: BTreeSet<OfPort>,
    next_tables: Option<BTreeSet<u8>>,
}

impl<'a> Entry<'a> {
    fn new(position: usize, flow: &'a Flow, all: &BTreeSet<OfPort>) -> Self {
        let outputs = flow.actions.iter().filter_map(|action| match action {
            Action::Output(port) => Some(*port),
            _ => None,
        });
        let outputs: BTreeSet<Port> = outputs.collect();
        let is_all = outputs_to_all(flow);
        let is_router = |port: &&OfPort| is_all || outputs.contains(&Port::Number(**port));
        Self {
            position,
            flow,
            ports: if is_all { all.len() } else { outputs.len() },
            routers: all.iter().filter(is_router).copied().collect(),
            next_tables: next_tables(flow),
        }
    }

    /// The number of routers that get a frame by this flow, apart from the one at `in_port`. `flooded` has the routers'
    /// ports that count for a flood.
    fn reached(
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

/// The flows that frames in `region` reach and that output to several routers, each with the number of routers.
fn walk<'a, 'b>(
    flows: &'b [Entry<'a>],
    region: &Region,
    reached: impl Fn(&Entry<'a>) -> usize,
) -> Vec<(&'b Entry<'a>, usize)> {
    let tables: BTreeSet<u8> = flows.iter().map(|entry| entry.flow.table).collect();
    let mut found = Vec::new();
    // A frame keeps its protocol from table to table, whatever else the actions rewrite.
    let mut pending = vec![(0, region.fields.protocol)];
    let mut seen = pending.clone();
    while let Some((table, protocol)) = pending.pop() {
        let mut region = region.clone();
        region.fields.protocol = protocol;
        let table_flows = flows.iter().filter(|entry| entry.flow.table == table);
        let overlapping =
            table_flows.filter_map(|entry| Some((entry, region.intersect(&entry.flow.matches)?)));
        let overlapping: Vec<_> = overlapping.collect();

        for (index, (entry, overlap)) in overlapping.iter().enumerate() {
            let routers = reached(entry);
            if routers < 2 && entry.next_tables.as_ref().is_some_and(BTreeSet::is_empty) {
                continue;
            }
            let above = overlapping
                .iter()
                .take(index)
                .map(|(higher, _)| higher.flow);
            let mut above = above.filter(|higher| higher.priority > entry.flow.priority);
            if above.any(|higher| overlap.is_covered_by(&higher.matches)) {
                continue;
            }
            if routers > 1 {
                found.push((*entry, routers));
            }

            let leads_to = |table: &&u8| {
                entry
                    .next_tables
                    .as_ref()
                    .is_none_or(|next_tables| next_tables.contains(table))
            };
            for table in tables.iter().filter(leads_to) {
                let next = (*table, overlap.fields.protocol);
                if !seen.contains(&next) {
                    seen.push(next);
                    pending.push(next);
                }
            }
        }
    }
    found
}
