//! Implements `neighsteer topology`, which lists the gateway routers on each bridge and explains
//! why any objects were skipped.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, io};

use neighsteer_common::ids::OfPort;
use neighsteer_contract::words::count;
use neighsteer_ovn::{
    mirroring::statics::Strategy,
    model::topology::{
        BridgeGroup, GatewayRouter, IngressPort, SkipReason, Skipped, Topology,
        host_endpoint::HostEndpoint,
    },
};
use serde::Serialize;

use super::status::nodes::describe_strategy;
use crate::{
    agent::api::{agent_status::AgentStatus, socket::Command},
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::source::{FromArgs, Source},
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer topology`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer topology
  neighsteer topology --output json | jq '.skipped[]'")]
pub(crate) struct TopologyArgs {
    #[command(flatten)]
    from: FromArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    state: StateArgs,
}

/// The output of `topology`: the bridges with their routers, and the running agent's strategy for
/// node IPs.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    topology: &'a Topology,
    /// How followers resolve node IPs. `None` unless an agent is steering and was started with
    /// `--nodes`.
    node_ips: Option<NodeIps>,
}

/// The strategy for resolving node IPs, and why it was chosen.
#[derive(Serialize)]
struct NodeIps {
    strategy: Strategy,
    why: String,
}

/// Prints this node's bridges and their gateway routers, followed by any skipped objects.
pub(crate) async fn run(args: &TopologyArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let caveat = "a bundle cannot show what has changed since it was recorded";
    let source = Source::open(&args.from, &args.connection, &args.state, caveat, output)?;
    let model = source.model_of_every_chassis().await?;
    let status = source.query_agent::<AgentStatus>(Command::Status).await;
    // The strategy does not apply while the agent is observing or paused.
    let nodes = status
        .ok()
        .filter(AgentStatus::should_steer)
        .and_then(|status| status.nodes);
    let node_ips = nodes.and_then(|nodes| {
        Some(NodeIps {
            strategy: nodes.strategy?,
            why: nodes.why?,
        })
    });
    let report = Report {
        topology: model.topology(),
        node_ips,
    };
    output.report(&report, |output| {
        print(report.topology, output)?;
        if let Some(NodeIps { strategy, why }) = &report.node_ips {
            writeln!(output)?;
            writeln!(output, "{}", describe_strategy(*strategy, why))?;
        }
        Ok(())
    })?;
    Ok(Finding::Clean)
}

fn print(topology: &Topology, output: &mut Output<'_>) -> io::Result<()> {
    let chassis = topology.chassis.as_deref().unwrap_or("unknown");
    let bridges = topology.groups.len();
    let offload = if topology.hardware_offload {
        ", hardware offload"
    } else {
        ""
    };
    writeln!(output, "chassis {chassis}, bridges: {bridges}{offload}")?;
    for group in &topology.groups {
        writeln!(output)?;
        writeln!(output, "{}", heading(group))?;
        if let Some(path) = &group.uplink_path {
            output.lines("uplink ", [group.describe_uplink()])?;
            output.lines("frames are not counted: ", &path.not_counted)?;
        }
        let numeric_columns = [1];
        output.table(
            "role|ofport|port or router|network",
            member_rows(group),
            numeric_columns,
        )?;
    }
    if !topology.skipped.is_empty() {
        writeln!(output)?;
        output.table("left out|why", skipped_rows(&topology.skipped), [])?;
    }
    Ok(())
}

/// Builds a `[name, reason]` row for each skipped router, port, bridge or setting. Remote routers
/// are collapsed into one row per chassis, since a large zone has many of them.
fn skipped_rows(skipped: &[Skipped]) -> Vec<[String; 2]> {
    let mut lines = Vec::new();
    let mut routers_by_chassis: BTreeMap<&str, usize> = BTreeMap::new();
    for entry in skipped {
        match &entry.reason {
            SkipReason::OtherChassis(chassis) => {
                *routers_by_chassis.entry(chassis).or_default() += 1
            }
            reason => lines.push([entry.object.to_string(), reason.to_string()]),
        }
    }
    lines.extend(routers_by_chassis.into_iter().map(|(chassis, routers)| {
        let why = format!("pinned to chassis {chassis}");
        [count(routers, "router"), why]
    }));
    lines
}

fn heading(group: &BridgeGroup) -> String {
    let datapath = match &*group.datapath_type {
        "" => "system",
        other => other,
    };
    let vlan = match group.gateway_vlan {
        Some(vlan) => format!("gateway VLAN {vlan}"),
        None => "no gateway VLAN".to_owned(),
    };
    let families = match (group.ipv4, group.ipv6) {
        (true, true) => "IPv4 and IPv6",
        (true, false) => "IPv4",
        (false, true) => "IPv6",
        (false, false) => "no address",
    };
    let addresses = group.node_addresses.iter().map(ToString::to_string);
    let local_port_mac = match group.mismatched_host_mac {
        Some(mac) => format!(" (its local port has {mac})"),
        None => String::new(),
    };
    let role = if group.is_egress_gateway {
        ", egress gateway"
    } else {
        ""
    };
    format!(
        "bridge {} ({datapath}{role}): address {}{local_port_mac}, {vlan}, {families}, node {}",
        group.bridge,
        group.bridge_mac,
        addresses.collect::<Vec<_>>().join(" ")
    )
}

/// Builds the table rows for a bridge's ports and routers. Patch ports only appear in the JSON
/// output, since their names just repeat the router names.
fn member_rows(group: &BridgeGroup) -> Vec<[String; 4]> {
    let row = |role: &str, ofport: OfPort, name: &str, network: &str| {
        [role, &ofport.to_string(), name, network].map(str::to_owned)
    };
    let port_row = |role, port: &IngressPort| row(role, port.ofport, &port.name, "-");
    let router_row = |role, router: &GatewayRouter| {
        let network = neighsteer_ovn::model::gateway::network_name(router.network.as_deref());
        row(role, router.ofport, &router.name, &network)
    };
    let mut rows: Vec<_> = group
        .ingress_ports()
        .filter(|port| !group.secondary.contains(port))
        .map(|uplink| port_row("uplink", uplink))
        .collect();
    rows.extend(
        group
            .secondary
            .iter()
            .map(|secondary| port_row("secondary", secondary)),
    );
    if let HostEndpoint::Representor { name, ofport } = &group.host {
        rows.push(row("host", *ofport, name, "-"));
    }
    rows.push(router_row("source", &group.source));
    rows.extend(
        group
            .followers
            .iter()
            .map(|follower| router_row("follower", follower)),
    );
    rows
}
