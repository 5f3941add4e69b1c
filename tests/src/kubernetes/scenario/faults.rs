//! Injects network faults (a duplicate address, a cut uplink and an unreachable node) and checks
//! how the kubectl plugin reports them.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Result, bail, ensure};
use neighsteer::ids::Mac;
use serde_json::{Value, json};

use super::scene::{Scene, check_first_pings};
use crate::{
    frames::arp_announcement,
    kubernetes::{
        network::{HOST_INTERFACE, with_port_down},
        shape::{POD, TENANT},
        user::CommandOutput,
        wait::until,
    },
    lab::{GATEWAY_IPV4, GATEWAY_MAC},
};

/// The address claimed by both hosts.
pub(super) const DUPLICATE: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 50);
const HOSTS: [(&str, Mac); 2] = [
    ("host1", Mac([0x52, 0x54, 0, 0, 0, 0x0a])),
    ("host2", Mac([0x52, 0x54, 0, 0, 0, 0x0b])),
];

pub(super) fn why(scene: &Scene) -> Result<()> {
    let first = scene.cluster.first()?;
    let last = scene.cluster.last()?;
    let from = format!(
        "{}/{} on {}, network tenant-1",
        POD.namespace, POD.name, last.name
    );
    let expected = [&from, &GATEWAY_MAC.to_string(), &first.name];
    let why = why_gateway(scene)?.expect_exit(0)?;
    why.expect_output(&expected.map(String::as_str)).map(drop)
}

pub(super) fn duplicate_address(scene: &Scene) -> Result<()> {
    let nodes = &scene.cluster.nodes;
    let names = json!(nodes.iter().map(|node| &node.name).collect::<Vec<_>>());
    with_duplicate(scene, "dup", |announce| {
        until("one incident on all nodes", || {
            announce()?;
            let incident = only_incident(scene)?;
            let is_expected = incident["cause"] == "address-disputed"
                && incident["subject"] == DUPLICATE.to_string()
                && incident["nodes"] == names;
            ensure!(is_expected, "{incident}");
            let all = format!("on {0} of {0} nodes", nodes.len());
            scene.plugin("incidents")?.expect_output(&[&all])?;
            let neighbors = scene.plugin(&format!("neighbors {DUPLICATE}"))?;
            let macs = HOSTS.map(|(_, mac)| mac.to_string());
            neighbors
                .expect_exit(1)?
                .expect_output(&[&macs[0], &macs[1]])
                .map(drop)
        })
    })
}

/// Creates two hosts with the same address and runs `action`, passing it a callback that makes them
/// announce the address in turn. Then removes the hosts and waits for all incidents to close.
pub(super) fn with_duplicate(
    scene: &Scene,
    prefix: &str,
    action: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<()> {
    let lab = &scene.cluster.first()?.lab;
    let switches = &scene.cluster.switches;
    let mut hosts = Vec::new();
    for (name, mac) in HOSTS {
        let host = switches.add_host(lab, &format!("{prefix}-{name}"), mac, DUPLICATE)?;
        hosts.push((host, [arp_announcement(mac, DUPLICATE)]));
    }
    let result = action(&|| {
        for (host, frames) in hosts.iter().chain(&hosts) {
            lab.send(host, HOST_INTERFACE, frames, Duration::ZERO)?;
        }
        Ok(())
    });
    for (host, _) in hosts {
        host.ip(&format!("link del {HOST_INTERFACE}\n"))?;
    }
    // Trigger a probe so that each agent sees that the conflict is resolved.
    for node in &scene.cluster.nodes {
        scene.on_node(node, &format!("why default {DUPLICATE}"))?;
    }
    result.and(until_healthy(scene))
}

pub(super) fn cut_uplink(scene: &Scene) -> Result<()> {
    let node = scene.cluster.last()?;
    let others = scene.cluster.nodes.len() - 1;
    check_first_pings(node)?;
    with_port_down(&scene.cluster.switches.segment, &node.name, || {
        // The routers keep their bindings, so the fault only shows up through unanswered pings.
        until("an incident on that node only", || {
            for sender in scene.cluster.nodes.iter().chain([node; 3]) {
                sender
                    .lab
                    .ping(TENANT, GATEWAY_IPV4.into(), Duration::from_secs(1))?;
            }
            let open = open_incidents(scene)?;
            let is_only_on_node = |incident: &Value| incident["nodes"] == json!([node.name]);
            ensure!(open.iter().all(is_only_on_node), "{open:?}");
            let expected = ["reported by only 1 of", &format!("on {}:", node.name)];
            scene
                .plugin("incidents")?
                .expect_output(&expected)
                .map(drop)
        })?;
        let passes = format!("passes on {others} of {others} other");
        let advice = format!("look at {}", node.name);
        let why = why_gateway(scene)?.expect_exit(1)?;
        why.expect_output(&["has no carrier", &passes, &advice])
            .map(drop)
    })?;
    until("the gateway to answer again", || check_first_pings(node))?;
    until_healthy(scene)
}

pub(super) fn unreachable_node(scene: &Scene) -> Result<()> {
    let first = scene.cluster.first()?;
    let last = scene.cluster.last()?;
    with_port_down(&scene.cluster.switches.control, &first.name, || {
        let status = scene
            .plugin("status --output json")?
            .expect_exit(1)?
            .json()?;
        let unanswered = status["unanswered"].as_object().into_iter().flatten();
        let is_expected = unanswered.map(|(name, _)| name).eq([&first.name])
            && status["nodes"][&last.name].is_object();
        ensure!(is_expected, "{status}");
        Ok(())
    })?;
    until_healthy(scene)
}

fn why_gateway(scene: &Scene) -> Result<CommandOutput> {
    scene.plugin(&format!(
        "why {}/{} {GATEWAY_IPV4}",
        POD.namespace, POD.name
    ))
}

fn open_incidents(scene: &Scene) -> Result<Vec<Value>> {
    let mut report = scene
        .plugin("incidents --output json")?
        .expect_exit(1)?
        .json()?;
    Ok(serde_json::from_value(report["open"].take())?)
}

fn only_incident(scene: &Scene) -> Result<Value> {
    match <[Value; 1]>::try_from(open_incidents(scene)?) {
        Ok([incident]) => Ok(incident),
        Err(open) => bail!("expected exactly one incident: {open:?}"),
    }
}

fn until_healthy(scene: &Scene) -> Result<()> {
    until("the cluster to be healthy again", || {
        scene.plugin("incidents")?.expect_exit(0)?;
        scene.plugin("status")?.expect_exit(0).map(drop)
    })
}
