//! Checks each bridge shared by gateway routers for `doctor`: whether its ports are set up
//! correctly, and whether the expected program is steering it.

use neighsteer_contract::words::count;
use neighsteer_datapath::{hook::Hook, load, netlink};
use neighsteer_diagnosis::{audit, evidence::BlindSpot, node_checks::has_manager_synced};
use neighsteer_openflow::{flow::InstalledFlow, ids::Cookie, switch::Switch};
use neighsteer_ovn::{
    model::topology::{BridgeGroup, SkipReason, UplinkPath, host_endpoint::HostEndpoint},
    steering::plan::{
        COOKIE, FALLBACK_COOKIE, Gates, Install, conflicting_flows, manager_flows, plan,
    },
};

use super::{node_checks, report::Report};
use crate::{
    agent::{
        api::{agent_status::AgentStatus, problems::cannot_heal_alone},
        config::{Config, Connection},
        ebpf::{drop_support::why_cannot_drop, no_evidence::why_no_evidence},
        errors::format_error_chain,
        mode::NodeMode,
        model::Model,
        monitor::kernel,
    },
    cli::client::node_checks::read_live_bridge_state,
};

/// The agent's settings and state, which determine the flows that `doctor` expects to find.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedSteering {
    /// Whether the bridges should be steered now.
    pub(super) steering: bool,
    /// Whether an agent is running, even if it is unresponsive.
    pub(super) is_agent_running: bool,
    /// The set of flows that the agent installs (`--flows`).
    pub(super) install: Install,
}

pub(super) async fn check(
    report: &mut Report,
    model: &Model,
    connection: &Connection,
    config: Option<&Config>,
    agent: Option<&AgentStatus>,
    expected: ExpectedSteering,
) {
    let hook = config.map_or(Some(Hook::Tc), |config| config.hook);
    let mut topology = model.topology().clone();
    if hook == Some(Hook::Tc) && load::has_tcx() == Some(false) {
        let shared = topology
            .groups
            .iter()
            .flat_map(BridgeGroup::counted_interfaces)
            .filter(|name| netlink::filter::has_shared_block(name))
            .map(ToString::to_string)
            .collect();
        topology.exclude_shared_blocks(model.rows(), &shared);
    }
    let topology = &topology;
    check_skipped_bridges(report, model);
    if topology.groups.is_empty() && !report.has_errors() {
        let found = "no gateway routers of this node share a bridge";
        let advice = "run `neighsteer topology` to see what was left out";
        report.error("bridges", found, advice);
    }
    for bridge in model.unknown_bridges() {
        let check = format!("bridge {bridge}");
        let found = "--host-representor names this bridge, but it does not exist";
        report.error(check, found, "correct --host-representor");
    }

    let switch = Switch::new(&connection.ovs_run_directory);
    for group in &topology.groups {
        check_ports(report, group, connection.host.mode);
        if topology.hardware_offload && group.has_kernel_datapath() {
            check_qdiscs(report, group);
        }
        // A blind spot limits incident detection, but is not a fault.
        if let Some(blind_spot) = BlindSpot::detect(topology, group) {
            report.ok(format!("incidents on {}", group.bridge), blind_spot);
        }
        if let Some(reason) = config.and_then(|config| why_cannot_drop(group, config)) {
            let check = format!("dropping on {}", group.bridge);
            let advice = if group.is_dpdk() {
                "use --validate count"
            } else {
                "use --datapath xdp, or --validate count"
            };
            report.error(check, reason, advice);
        }
        let no_evidence = why_no_evidence(topology, group, hook);
        // A running agent reports this problem itself.
        if let Some(reason) = no_evidence
            && config.is_some_and(|config| config.is_told_to_heal && !config.gates.steering())
            && agent.is_none_or(|agent| !agent.heal_needs_steering.contains(&group.bridge))
        {
            let problem = cannot_heal_alone(&group.bridge, reason);
            let check = format!("healing on {}", group.bridge);
            report.warn(check, problem.found, problem.advice.unwrap_or_default());
        }

        let check = format!("steering on {}", group.bridge);
        let advice = "check ovs-vswitchd and the bridge's management socket";
        let dumps = tokio::try_join!(
            switch.dump_flows(&group.bridge, None),
            switch.ports(&group.bridge)
        );
        let (flows, ports) = match dumps {
            Ok(dumps) => dumps,
            Err(error) => {
                report.error(&check, format_error_chain(&error), advice);
                continue;
            }
        };
        check_host(report, group, &flows);
        check_steering(report, &check, group, &flows, expected);

        // Gather the input of the node checks, including what the agent has observed.
        let mut subject = read_live_bridge_state(connection, group, model.rows()).await;
        subject.setup.no_evidence = no_evidence;
        if let Some(agent) = agent {
            subject.observed = agent.observed(&group.bridge);
        }
        let will_steer = expected.steering && !expected.is_agent_running;
        node_checks::check_bridge(report, connection, &subject, &flows, &ports, will_steer).await;

        if let Some(flags) = audit::FollowerNoFlood::find(group, &flows, &ports) {
            let check = format!("no-flood on {}", group.bridge);
            // The flags become harmless once the agent is steering.
            if expected.steering {
                report.warn(check, flags.description(), flags.advice());
            } else {
                report.error(check, flags.description(), flags.advice());
            }
        }
    }
}

/// Reports the bridges that were excluded from the topology.
fn check_skipped_bridges(report: &mut Report, model: &Model) {
    let topology = model.topology();
    for skipped_bridge in audit::skipped_bridges(topology, model.rows()) {
        let check = format!("bridge {}", skipped_bridge.bridge);
        for finding in &skipped_bridge.findings {
            let skipped = topology
                .skipped
                .iter()
                .find(|skipped| skipped.object == skipped_bridge.bridge);
            let advice = match skipped.map(|skipped| &skipped.reason) {
                Some(SkipReason::NoUplink(_)) => {
                    "add the uplink to the bridge, or name the right port in the bridge's \
                     external_ids:bridge-uplink"
                }
                Some(SkipReason::NoRepresentor(_)) => {
                    "the host's port must be on the bridge, and ovnkube-node's flows, the static \
                     FDB entry and any --host-representor must agree on it"
                }
                _ => {
                    "compare the bridge in `ovs-vsctl show` with the same bridge on a working \
                     node, and read the log of ovnkube-node, which sets it up"
                }
            };
            report.error(&check, finding, advice);
        }
    }
}

fn check_ports(report: &mut Report, group: &BridgeGroup, mode: NodeMode) {
    let host = match &group.host {
        HostEndpoint::Local => "its own port".to_owned(),
        HostEndpoint::Representor { name, ofport } => format!("representor {name} (port {ofport})"),
    };
    let check = &format!("bridge {}", group.bridge);
    let uplink = group.uplink_name();
    let mac = group.bridge_mac;
    let source = &group.source.name;
    let found = format!(
        "uplink {uplink}, host behind {host}, address {mac}, source {source}, {}",
        count(group.followers.len(), "follower")
    );
    report.ok(check, found);
    if let Some((found, advice)) = group.describe_mac_mismatch() {
        report.error(check, found, advice);
    }
    if let Some(path) = &group.uplink_path {
        check_uplink_path(report, group, path);
    }
    for interface in group
        .counted_interfaces()
        .chain(group.counted_representor())
    {
        if nix::net::if_::if_nametoindex(&**interface).is_err() {
            report.warn(
                check,
                format!(
                    "interface {interface} is not in this network namespace: no program can be \
                     attached to it"
                ),
                "restore the interface, or run this in the network namespace of Open vSwitch",
            );
        }
    }
    if !group.ipv4 && mode == NodeMode::Dpu {
        let found = "the bridge is not steered: its gateway has no IPv4 address, which a DPU needs";
        report.error(check, found, "give the node an IPv4 address on its network");
    }
}

/// Checks the host's own connection to the bridge.
fn check_host(report: &mut Report, group: &BridgeGroup, flows: &[InstalledFlow]) {
    let links = kernel::host_links([group]);
    let lost_setup = links.lost_setup(group);
    let lost_setup = lost_setup.filter(|_| has_manager_synced(group, flows));
    if let Some(fault) = links.interface_fault(group).or(lost_setup) {
        let found = format!("{}; {}", fault.what, fault.effect);
        report.error(format!("bridge {}", group.bridge), found, fault.advice);
    }
}

/// Warns about clsact qdiscs created before `hw-offload` was enabled. The agent does not remove
/// them, since they may now contain offloaded flows.
fn check_qdiscs(report: &mut Report, group: &BridgeGroup) {
    let interfaces = group
        .counted_interfaces()
        .chain(group.counted_representor());
    for interface in interfaces.chain(&group.other_ports) {
        if netlink::filter::is_in_clsact(interface) {
            report.warn(
                format!("offload on {interface}"),
                "the eBPF program is in a clsact qdisc, which ovs-vswitchd cannot replace, so \
                 ovs-vswitchd may have turned off conntrack offload",
                format!(
                    "reboot the node, or run `tc qdisc del dev {interface} clsact` and restart \
                     ovs-vswitchd"
                ),
            );
        }
    }
}

fn check_uplink_path(report: &mut Report, group: &BridgeGroup, path: &UplinkPath) {
    let check = &format!("uplink of {}", group.bridge);
    let found = group.describe_uplink();
    match path.failed_interfaces().next() {
        Some(interface) => {
            let advice = format!("check {interface}, its cable and its switch port");
            report.warn(check, found, advice);
        }
        None => report.ok(check, found),
    }
    if let Some(reason) = &path.not_counted {
        let found = format!("its frames are not counted: {reason}");
        if group.is_dpdk() || reason == UplinkPath::SHARED_BLOCK {
            return report.ok(check, found);
        }
        let advice =
            "steering still works, but incidents and `neighbors` have less data for this bridge";
        report.warn(check, found, advice);
    }
}

fn count_with_cookie(flows: &[InstalledFlow], cookie: Cookie) -> usize {
    flows
        .iter()
        .filter(|installed| installed.flow.cookie == cookie)
        .count()
}

/// Infers from the flows which program is steering a bridge, and reports whether that matches
/// `expected`.
pub(super) fn check_steering(
    report: &mut Report,
    check: &str,
    group: &BridgeGroup,
    flows: &[InstalledFlow],
    expected: ExpectedSteering,
) {
    let should_steer = expected.steering;
    // Plan the flows as if steering were on, to compare them with the installed ones.
    let network_segmentation = true;
    let disable_udn_arp_ndp_flood = true;
    let Ok(gates) = Gates::new(network_segmentation, disable_udn_arp_ndp_flood) else {
        return;
    };
    let desired_plan = plan(group, gates, Install::Overlay);
    // Foreign flows belong to another program, but have the match and priority of one of ours.
    let foreign_count = conflicting_flows(&desired_plan, flows).len();
    let our_count = count_with_cookie(flows, COOKIE);
    let our_flows = count(our_count, "flow");
    let foreign_flows = count(foreign_count, "flow");
    let manager_note = match manager_flows(flows) {
        Some(flows) => format!("; OVN-Kubernetes manages the bridge ({flows})"),
        None => String::new(),
    };

    // With `--flows complete` and the feature gate off, our flows are installed but don't steer.
    let our_flows_steer = should_steer || expected.install == Install::Overlay;
    let is_steered_by_us = our_count > 0 && our_flows_steer;
    if is_steered_by_us && !expected.is_agent_running {
        let is_unmanaged = manager_note.is_empty();
        let effect = if is_unmanaged {
            "if a neighbour's MAC changes, followers keep the old MAC until their MAC_Binding \
             rows age out"
        } else {
            "they will expire within seconds, and ARP and NDP will be copied to every router again"
        };
        let found = format!(
            "the bridge has {our_flows} from neighsteer, but no agent is running: \
             {effect}{manager_note}"
        );
        let advice = "start the agent, or run `neighsteer cleanup`";
        return report.error(check, found, advice);
    }

    // Fallback flows keep followers with no-flood flags reachable after the steering flows expire.
    let fallback_count = count_with_cookie(flows, FALLBACK_COOKIE);
    let is_unsteered = our_count == 0 && foreign_count == 0;
    let has_only_our_flows = our_count > 0 && foreign_count == 0;
    let expects_no_flows = !should_steer && expected.install == Install::Overlay;
    let (found, advice) = if fallback_count > 0 && !expected.is_agent_running {
        (
            format!(
                "a previous agent left behind its no-flood flags and {}, which never expire",
                count(fallback_count, "fallback flow")
            ),
            "start the agent, or run `neighsteer cleanup`; the flags and the flows must be \
             removed together",
        )
    } else if foreign_count > 0 && should_steer {
        (
            format!("another program has {foreign_flows} with the same match and priority as ours"),
            "replace --steer with --heal, or turn steering off in that program (ovnkube: \
             --disable-udn-arp-ndp-flood=false); until then the agent does not steer this bridge",
        )
    } else if is_unsteered && should_steer {
        let advice = if expected.is_agent_running {
            "see `neighsteer status` and the agent's log"
        } else {
            "start the agent, then see `neighsteer status`"
        };
        (
            "neighsteer has no steering flows on the bridge".to_owned(),
            advice,
        )
    } else if has_only_our_flows && expects_no_flows {
        (
            format!(
                "the bridge has {our_flows} from neighsteer, although steering is off or paused"
            ),
            "if the agent has `--flows complete`, run `doctor` with it too; otherwise see \
             `neighsteer status`",
        )
    } else if foreign_count > 0 {
        let found = format!("another program steers the bridge with {foreign_flows}{manager_note}");
        return report.ok(check, found);
    } else {
        return report.ok(
            check,
            format!("the bridge has {our_flows} of ours{manager_note}"),
        );
    };
    report.warn(check, format!("{found}{manager_note}"), advice);
}
