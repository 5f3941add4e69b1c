//! Detects mismatches between ovnkube-node's flows and the ports on a bridge, and reports them as
//! `stale-flows` or `port-missing`.
//!
//! "Manager" in `MANAGER_COOKIE` and `ManagerBehaviours` means ovnkube-node. Its fan-out flow
//! copies frames for the bridge's MAC to every router's patch port.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::OfPort;
use neighsteer_contract::words::names;
use neighsteer_openflow::{
    flow::{Action, Flow, InstalledFlow},
    ids::Port,
    matching::Match,
};
use neighsteer_ovn::{
    model::{
        gateway::network_name,
        rows::Rows,
        topology::{BridgeGroup, GatewayRouter, Topology},
    },
    steering::plan::{MANAGER_COOKIE, ManagerBehaviours},
};

use super::{
    Fault, Subject,
    fault::{Certainty, format_networks, network_names},
};
use crate::incidents::Cause;

const OMITTED_PORT_EFFECT: &str =
    "the affected pods cannot reach the external network through their gateway router";
const RESTART_ADVICE: &str =
    "restart ovnkube-node on this node, so that it writes its flows for the current ports";

/// The first two routers, the source and one follower, are always traced.
pub(super) const ALWAYS_TRACED_ROUTERS: usize = 2;
/// How many followers have their flows dumped in each round.
pub(super) const FOLLOWERS_PER_ROUND: usize = 8;
/// The priorities of the egress flows that ovnkube-node writes for every router: one for each IP
/// family, and one for all other frames.
const EGRESS_PRIORITIES: [u16; 2] = [IP_EGRESS_PRIORITY, 10];
const IP_EGRESS_PRIORITY: u16 = 100;

/// Returns match filters for the batch of followers selected by `round`. Flows are dumped in
/// batches because a bridge has dozens per network.
#[must_use]
pub fn follower_matches(group: &BridgeGroup, round: usize) -> Vec<Match> {
    let batch = followers_in_round(group, round);
    batch.iter().map(in_port_match).collect()
}

pub(super) fn followers_in_round(group: &BridgeGroup, round: usize) -> &[GatewayRouter] {
    let mut batches = group.followers.chunks(FOLLOWERS_PER_ROUND);
    let index = round.checked_rem(batches.len()).unwrap_or(0);
    batches.nth(index).unwrap_or_default()
}

fn in_port_match(router: &GatewayRouter) -> Match {
    Match {
        in_port: Some(router.ofport.into()),
        ..Match::default()
    }
}

/// Returns match filters covering the flows that [`port_faults`] inspects, and those of the routers
/// whose requests are always traced.
#[must_use]
pub fn common_matches(group: &BridgeGroup) -> Vec<Match> {
    let by_mac = [
        Match {
            dl_dst: Some(group.bridge_mac),
            ..Match::default()
        },
        Match {
            dl_src: Some(group.bridge_mac),
            ..Match::default()
        },
    ];
    let routers = group.routers().take(ALWAYS_TRACED_ROUTERS);
    routers.map(in_port_match).chain(by_mac).collect()
}

/// Returns `true` once ovnkube-node has written its full flows, which it does after it has set up
/// the host's interface. Before that, it has only a few flows of lower priority.
#[must_use]
pub fn has_manager_synced(group: &BridgeGroup, installed: &[InstalledFlow]) -> bool {
    installed.iter().any(|InstalledFlow { flow, .. }| {
        flow.cookie == MANAGER_COOKIE
            && flow.priority == IP_EGRESS_PRIORITY
            && flow.matches.in_port == Some(group.source.ofport.into())
    })
}

/// Compares the port numbers in ovnkube-node's flows with the bridge's ports.
#[must_use]
pub fn port_faults(subject: &Subject, installed: &[InstalledFlow]) -> Vec<Fault> {
    let group = &subject.group;
    let bridge = &group.bridge;
    let source_port = Some(group.source.ofport.into());
    let flows = installed.iter().map(|installed| &installed.flow);
    // Ignore our ARP, NDP and redirect flows. Keep our flows that match any protocol: with
    // `--flows complete`, they replace flows written by ovnkube-node.
    let flows = flows.filter(|flow| !flow.cookie.is_own() || flow.matches.protocol.is_none());

    // Every router should have the same kinds of egress flow as the source.
    let egress = flows.clone().filter(|flow| {
        flow.matches.dl_src == Some(group.bridge_mac) && EGRESS_PRIORITIES.contains(&flow.priority)
    });
    let kind = |flow: &Flow| (flow.priority, flow.matches.protocol);
    let installed_egress: BTreeSet<_> = egress
        .clone()
        .filter_map(|flow| Some((flow.matches.in_port?, kind(flow))))
        .collect();
    let expected_egress_kinds: BTreeSet<_> = egress
        .filter(|flow| flow.cookie == MANAGER_COOKIE && flow.matches.in_port == source_port)
        .map(kind)
        .collect();

    let source_flows: Vec<_> = flows
        .filter(|flow| flow.matches.in_port == source_port)
        .collect();
    let mut faults: Vec<_> = blocked_port_fault(subject).into_iter().collect();
    faults.extend(stale_uplink_fault(subject, &source_flows));

    let ovnkube_flows = ManagerBehaviours::from_flows(installed);
    // ovnkube-node writes the fan-out and egress flows together, so any router in the fan-out
    // should have egress flows too.
    let lacks_egress = |port: OfPort| {
        ovnkube_flows.fan_out_includes(port)
            && expected_egress_kinds
                .iter()
                .any(|kind| !installed_egress.contains(&(Port::from(port), *kind)))
    };
    let omitted_routers: Vec<_> = group
        .routers()
        .filter(|router| ovnkube_flows.fan_out_omits(router.ofport) || lacks_egress(router.ofport))
        .collect();

    if is_ovnkube_starting(group, &ovnkube_flows) {
        let networks = network_names(omitted_routers);
        faults.push(Fault {
            what: format!(
                "ovnkube-node is probably starting: its flows on {bridge} lack the patch ports \
                 of {}",
                format_networks(&networks)
            ),
            effect: OMITTED_PORT_EFFECT.to_owned(),
            advice: Fault::STARTUP_ADVICE.to_owned(),
            networks,
            certainty: Certainty::ExpectedAtStartup,
            ..Fault::for_bridge(bridge, Cause::StaleFlows, "patch ports")
        });
    } else if !omitted_routers.is_empty() {
        let ports = names(omitted_routers.iter().map(|router| router.ofport));
        let networks = network_names(omitted_routers);
        faults.push(Fault {
            what: format!(
                "ovnkube-node's flows on {bridge} lack the patch port ({ports}) of {}",
                format_networks(&networks)
            ),
            effect: OMITTED_PORT_EFFECT.to_owned(),
            advice: RESTART_ADVICE.to_owned(),
            networks,
            ..Fault::for_bridge(bridge, Cause::StaleFlows, "patch ports")
        });
    } else if source_flows.is_empty() && group.is_default_bridge() && !group.followers.is_empty() {
        faults.push(Fault {
            what: format!("{bridge} has no ovnkube-node flow for the default network's patch port"),
            effect: "pods cannot reach the external network through their gateway routers"
                .to_owned(),
            advice: RESTART_ADVICE.to_owned(),
            ..Fault::for_bridge(bridge, Cause::StaleFlows, "patch ports")
        });
    }
    faults
}

/// Returns `true` if the fan-out flow suggests that ovnkube-node is starting.
///
/// Rebuilding the databases renumbers every patch port, and ovnkube-node exits when the default
/// network's port number changes. After restarting, it first installs flows for that network only.
fn is_ovnkube_starting(group: &BridgeGroup, flows: &ManagerBehaviours) -> bool {
    if !group.is_default_bridge() || group.followers.is_empty() {
        return false;
    }
    let is_omitted = |router: &GatewayRouter| flows.fan_out_omits(router.ofport);
    if !group.followers.iter().all(is_omitted) {
        return false;
    }
    // Either every port number is stale, or only the default network has flows so far.
    is_omitted(&group.source) || flows.fan_out_ports_outside(group).is_empty()
}

/// Reports an uplink or patch port that has the no-receive or no-forward flag.
fn blocked_port_fault(subject: &Subject) -> Option<Fault> {
    let group = &subject.group;
    let is_blocked = |port: OfPort| subject.blocked.contains_key(&port);
    let routers: Vec<_> = group
        .routers()
        .filter(|router| is_blocked(router.ofport))
        .collect();
    let (port, name, networks) = if is_blocked(group.uplink.ofport) {
        (
            group.uplink.ofport,
            format!("the uplink {}", group.uplink_name()),
            Vec::new(),
        )
    } else {
        let port = routers.first()?.ofport;
        let networks = network_names(routers);
        (
            port,
            format!("the patch port of {}", format_networks(&networks)),
            networks,
        )
    };
    let bridge = &group.bridge;
    let disabled_action = subject.blocked.get(&port)?;
    Some(Fault {
        what: format!("on {bridge}, {name} has the no-{disabled_action} flag set"),
        effect: "the bridge drops all packets in one direction on that port".to_owned(),
        advice: format!("run `ovs-ofctl mod-port {bridge} {port} {disabled_action}`"),
        networks,
        ..Fault::for_bridge(bridge, Cause::FramesDropped, "port flags")
    })
}

/// Reports flows that still output to the uplink's previous port number.
fn stale_uplink_fault(subject: &Subject, source_flows: &[&Flow]) -> Option<Fault> {
    let group = &subject.group;
    let flows = source_flows
        .iter()
        .filter(|flow| flow.cookie == MANAGER_COOKIE);
    let mut outputs: BTreeSet<OfPort> = flows
        .flat_map(|flow| &flow.actions)
        .filter_map(|action| match action {
            Action::Output(Port::Number(port)) => Some(*port),
            _ => None,
        })
        .collect();
    if outputs.contains(&group.uplink.ofport) {
        return None;
    }

    // A port number is stale if it is unused or has been reused by a patch port. Other ports may be
    // valid outputs, such as a bond member or the host representor.
    outputs.retain(|port| {
        subject
            .names
            .name_on_bridge(&group.bridge, &port.to_string())
            .is_none()
            || group.routers().any(|router| router.ofport == *port)
    });
    let bridge = &group.bridge;
    let uplink = group.uplink_name();
    if outputs.is_empty() {
        return None;
    }
    Some(Fault {
        what: format!(
            "ovnkube-node's flows on {bridge} output to the stale port number {}, but the uplink \
             {uplink} is now port {}",
            names(&outputs),
            group.uplink.ofport
        ),
        effect: "packets that these flows send to the external network are lost".to_owned(),
        advice: RESTART_ADVICE.to_owned(),
        ..Fault::for_bridge(bridge, Cause::StaleFlows, uplink)
    })
}

#[derive(Clone, Debug)]
struct KnownPort {
    bridge: Arc<str>,
    name: Arc<str>,
    /// The network of a patch port; `None` for an uplink.
    network: Option<String>,
}

/// Remembers each bridge's uplink and each router's patch port so that their removal can be
/// detected. The topology alone cannot distinguish a missing port from an unsupported layout,
/// because it skips the bridge or router in both cases.
#[derive(Clone, Debug, Default)]
pub struct KnownPorts {
    /// Keyed by bridge name for uplinks, and by router name for patch ports.
    ports: BTreeMap<Arc<str>, KnownPort>,
}

impl KnownPorts {
    /// Records the current ports and reports any that have disappeared from a bridge or router that
    /// still exists.
    pub fn check(&mut self, topology: &Topology, rows: &Rows) -> Vec<Fault> {
        let skipped: BTreeSet<_> = topology
            .skipped
            .iter()
            .map(|skipped| &skipped.object)
            .collect();
        // A missing port makes the topology skip its bridge or router, so only check those.
        self.ports.retain(|object, _| skipped.contains(object));
        // A skipped bridge still names its uplink, even if we never saw that port working.
        for bridge in rows
            .bridges
            .values()
            .filter(|bridge| skipped.contains(&bridge.name))
        {
            if let Some(uplink) = bridge.external_ids.get("bridge-uplink") {
                self.record_uplink(&bridge.name, uplink);
            }
        }
        let faults = if self.ports.is_empty() {
            Vec::new()
        } else {
            self.missing_port_faults(rows)
        };

        // Remember the working ports for the next check.
        for group in &topology.groups {
            self.record_uplink(&group.bridge, group.uplink_name());
            if group.is_egress_gateway {
                continue;
            }
            for router in group.routers() {
                let network = network_name(router.network.as_deref());
                self.record(
                    &router.name,
                    &group.bridge,
                    &router.patch_port,
                    Some(network),
                );
            }
        }
        faults
    }

    fn record_uplink(&mut self, bridge: &Arc<str>, uplink: &Arc<str>) {
        self.record(bridge, bridge, uplink, None);
    }

    /// Remembers the port `name` on `bridge`. For an uplink, `object` is the bridge and `network`
    /// is `None`. For a patch port, they are the router and its network.
    fn record(
        &mut self,
        object: &Arc<str>,
        bridge: &Arc<str>,
        name: &Arc<str>,
        network: Option<String>,
    ) {
        let bridge = Arc::clone(bridge);
        let name = Arc::clone(name);
        self.ports.insert(
            Arc::clone(object),
            KnownPort {
                bridge,
                name,
                network,
            },
        );
    }

    fn missing_port_faults(&self, rows: &Rows) -> Vec<Fault> {
        let mut existing = BTreeSet::new();
        for port in rows.ports.values() {
            let interfaces = port
                .interfaces
                .iter()
                .filter_map(|uuid| rows.interfaces.get(uuid));
            for interface in interfaces.filter(|interface| interface.ofport.is_some()) {
                existing.extend([&port.name, &interface.name]);
            }
        }

        let mut faults = Vec::new();
        let mut networks_by_bridge = BTreeMap::<_, Vec<_>>::new();
        let missing = self
            .ports
            .values()
            .filter(|port| !existing.contains(&port.name));
        for port in missing {
            let KnownPort {
                bridge,
                name,
                network,
            } = port;
            match network {
                Some(network) => networks_by_bridge
                    .entry(bridge)
                    .or_default()
                    .push(network.clone()),
                None => faults.push(Fault {
                    what: format!("the uplink {name} is not a working port of {bridge}"),
                    effect: "all networks on this bridge are cut off from the external network"
                        .to_owned(),
                    advice: format!(
                        "see `ovs-vsctl show`, put {name} back into the bridge, and restart \
                         ovnkube-node"
                    ),
                    ..Fault::for_bridge(bridge, Cause::PortMissing, name)
                }),
            }
        }
        faults.extend(networks_by_bridge.into_iter().map(|(bridge, networks)| {
            Fault {
                what: format!(
                    "{bridge} has lost the patch port of {}",
                    format_networks(&networks)
                ),
                effect: "the affected gateway routers are cut off from the external network"
                    .to_owned(),
                advice: "ovn-controller creates these ports from `ovn-bridge-mappings`: \
                    read its log and see `neighsteer topology`"
                    .to_owned(),
                networks,
                ..Fault::for_bridge(bridge, Cause::PortMissing, "patch ports")
            }
        }));
        faults
    }
}
