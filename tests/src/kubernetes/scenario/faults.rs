//! Injects network faults (a duplicate address, a cut uplink and an unreachable node) and checks
//! how the kubectl plugin reports them.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Result, bail, ensure};
use neighsteer_common::ids::Mac;
use serde_json::{Value, json};

use super::context::{StepContext, check_first_pings};
use crate::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::arp_announcement,
    kubernetes::{
        network::{HOST_INTERFACE, with_port_down},
        shape::{POD, TENANT},
        user::CommandOutput,
        wait::retry_until,
    },
    lab::{GATEWAY_IPV4, GATEWAY_MAC},
};

/// The address claimed by both hosts.
pub(super) const DUPLICATE_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 50);
const HOSTS: [(&str, Mac); 2] = [
    ("host1", Mac([0x52, 0x54, 0, 0, 0, 0x0a])),
    ("host2", Mac([0x52, 0x54, 0, 0, 0, 0x0b])),
];

/// Checks that `why` locates the tenant pod, and reports the gateway's MAC and another node.
pub(super) fn why(context: &StepContext) -> Result<()> {
    let first = context.cluster.first_node()?;
    let last = context.cluster.last_node()?;
    let pod_location = format!(
        "{}/{} on {}, network tenant-1",
        POD.namespace, POD.name, last.name
    );
    let expected = [&pod_location, &GATEWAY_MAC.to_string(), &first.name];
    let output = why_gateway(context)?.expect_exit(EXIT_OK)?;
    output
        .expect_output(&expected.map(String::as_str))
        .map(drop)
}

/// Checks that a duplicate address is reported as a single incident that lists every node.
pub(super) fn duplicate_address(context: &StepContext) -> Result<()> {
    let nodes = &context.cluster.nodes;
    let names = json!(nodes.iter().map(|node| &node.name).collect::<Vec<_>>());
    with_duplicate_address(context, "dup", |announce| {
        retry_until("a single incident that lists every node", || {
            announce()?;
            let incident = only_incident(context)?;
            ensure!(incident["cause"] == "address-disputed", "{incident}");
            ensure!(
                incident["subject"] == DUPLICATE_IP.to_string(),
                "{incident}"
            );
            ensure!(incident["nodes"] == names, "{incident}");
            let on_all_nodes = format!("on {0} of {0} nodes", nodes.len());
            context
                .run_plugin("incidents")?
                .expect_output(&[&on_all_nodes])?;
            let neighbors = context.run_plugin(&format!("neighbors {DUPLICATE_IP}"))?;
            let macs = HOSTS.map(|(_, mac)| mac.to_string());
            neighbors
                .expect_exit(EXIT_FAULT)?
                .expect_output(&[&macs[0], &macs[1]])
                .map(drop)
        })
    })
}

/// Creates two hosts with the same address and runs `action`, passing it a callback that makes them
/// announce the address in turn. Then removes the hosts and waits for all incidents to close.
pub(super) fn with_duplicate_address(
    context: &StepContext,
    prefix: &str,
    action: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<()> {
    let lab = &context.cluster.first_node()?.lab;
    let switches = &context.cluster.switches;
    let mut hosts = Vec::new();
    for (name, mac) in HOSTS {
        let host = switches.add_host(lab, &format!("{prefix}-{name}"), mac, DUPLICATE_IP)?;
        hosts.push((host, [arp_announcement(mac, DUPLICATE_IP)]));
    }
    let result = action(&|| {
        // Go through the hosts twice, so that the address flips back and forth.
        for (host, frames) in hosts.iter().chain(&hosts) {
            lab.send(host, HOST_INTERFACE, frames, Duration::ZERO)?;
        }
        Ok(())
    });
    for (host, _) in hosts {
        host.ip(&format!("link del {HOST_INTERFACE}\n"))?;
    }
    // No router has a row, so `why` asks all hosts, and each agent sees that the conflict is resolved.
    for node in &context.cluster.nodes {
        context.run_on_node(node, &format!("why default {DUPLICATE_IP}"))?;
    }
    result.and(wait_until_healthy(context))
}

/// Disconnects one node from the external network, and checks that only that node is blamed.
pub(super) fn cut_uplink(context: &StepContext) -> Result<()> {
    let node = context.cluster.last_node()?;
    let others = context.cluster.nodes.len() - 1;
    check_first_pings(node)?;
    with_port_down(&context.cluster.switches.segment, &node.name, || {
        // The routers keep their bindings, so the fault only shows up through unanswered pings.
        retry_until("an incident on that node only", || {
            // Ping once from every node, and three more times from the disconnected one.
            for sender in context.cluster.nodes.iter().chain([node; 3]) {
                sender
                    .lab
                    .ping(TENANT, GATEWAY_IPV4.into(), Duration::from_secs(1))?;
            }
            let open = open_incidents(context)?;
            let is_only_on_node = |incident: &Value| incident["nodes"] == json!([node.name]);
            ensure!(open.iter().all(is_only_on_node), "{open:?}");
            let expected = ["reported by only 1 of", &format!("on {}:", node.name)];
            context
                .run_plugin("incidents")?
                .expect_output(&expected)
                .map(drop)
        })?;
        let passes_elsewhere = format!("passes on {others} of {others} other");
        let advice = format!("look at {}", node.name);
        let output = why_gateway(context)?.expect_exit(EXIT_FAULT)?;
        output
            .expect_output(&["has no carrier", &passes_elsewhere, &advice])
            .map(drop)
    })?;
    retry_until("the gateway to answer again", || check_first_pings(node))?;
    wait_until_healthy(context)
}

/// Disconnects one node from the control plane, and checks that `status` lists it as unanswered.
pub(super) fn unreachable_node(context: &StepContext) -> Result<()> {
    let first = context.cluster.first_node()?;
    let last = context.cluster.last_node()?;
    with_port_down(&context.cluster.switches.control, &first.name, || {
        let status = context
            .run_plugin("status --output json")?
            .expect_exit(EXIT_FAULT)?
            .json()?;
        let unanswered: Vec<_> = status["unanswered"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, _)| name)
            .collect();
        ensure!(unanswered == [&first.name], "{status}");
        ensure!(status["nodes"][&last.name].is_object(), "{status}");
        Ok(())
    })?;
    wait_until_healthy(context)
}

fn why_gateway(context: &StepContext) -> Result<CommandOutput> {
    context.run_plugin(&format!(
        "why {}/{} {GATEWAY_IPV4}",
        POD.namespace, POD.name
    ))
}

fn open_incidents(context: &StepContext) -> Result<Vec<Value>> {
    let mut report = context
        .run_plugin("incidents --output json")?
        .expect_exit(EXIT_FAULT)?
        .json()?;
    Ok(serde_json::from_value(report["open"].take())?)
}

fn only_incident(context: &StepContext) -> Result<Value> {
    match <[Value; 1]>::try_from(open_incidents(context)?) {
        Ok([incident]) => Ok(incident),
        Err(open) => bail!("expected exactly one incident: {open:?}"),
    }
}

fn wait_until_healthy(context: &StepContext) -> Result<()> {
    retry_until("the cluster to be healthy again", || {
        context.run_plugin("incidents")?.expect_exit(EXIT_OK)?;
        context.run_plugin("status")?.expect_exit(EXIT_OK).map(drop)
    })
}
