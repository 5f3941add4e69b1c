//! Upgrades in which the new pod starts beside the old one.

use std::{net::Ipv4Addr, sync::mpsc, thread};

use anyhow::{Result, anyhow, ensure};
use neighsteer::ids::Mac;
use serde_json::Value;

use super::{
    docs, full_node, rollout,
    scene::{KUBECTL, Scene, first_pings_arrive},
};
use crate::{
    kubernetes::{network::HOST_INTERFACE, shape::TENANT, wait::until},
    lab::BRIDGE,
    new_neighbours::NewNeighbours,
};

/// The MAC of the host that gets one new address after another.
const HOST_MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 0x0c]);
const HOST_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 60);

pub(super) fn to_another_build(scene: &Scene) -> Result<()> {
    let lab = &scene.cluster.last()?.lab;
    let switches = &scene.cluster.switches;
    let host = switches.add_host(lab, "neighbours", HOST_MAC, HOST_IPV4)?;
    let neighbours = NewNeighbours::prepare(lab, TENANT)?.on_host(&host, HOST_INTERFACE);
    let late = thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel();
        let neighbours = &neighbours;
        let connecting = scope.spawn(move || neighbours.connect_until(&stopped));
        scene.follow_docs(&docs::UPGRADE.replace("TAG", "next"))?;
        scene.follow_docs(docs::WAIT)?;
        // The rollout is over while the last old pod still ends.
        for node in &scene.cluster.nodes {
            until("a node's new agent to run alone", || {
                scene.on_node(node, "status")?.ending_with(0)
            })?;
        }
        drop(stop);
        let late = connecting
            .join()
            .map_err(|_| anyhow!("the pod's thread has panicked"))?;
        anyhow::Ok(late?)
    })?;
    let all = neighbours.connections();
    ensure!(
        all > 0 && late.is_empty(),
        "of {all} connections, these waited for a retry: {late:?}"
    );
    scene.expect_agents(true, "neighsteer:next")
}

pub(super) fn to_a_missing_tag(scene: &Scene) -> Result<()> {
    // Keep the kubelets from pulling the image.
    let upgrade = docs::UPGRADE.replace("TAG", "missing") + " --set image.pullPolicy=Never";
    old_agents_stay(scene, &upgrade, &pod_in(scene, "ErrImageNeverPull"))
}

pub(super) fn to_a_failing_agent(scene: &Scene) -> Result<()> {
    let upgrade = "helm upgrade … --set global.neighsteer.settings.ovn-nb=unix:/nowhere";
    old_agents_stay(scene, upgrade, &pod_in(scene, "CrashLoopBackOff"))
}

pub(super) fn to_an_agent_that_ends_after_taking_over(scene: &Scene) -> Result<()> {
    // The kubelet kills each new agent 15 to 20 s after its start.
    let upgrade = "helm upgrade … --set livenessProbe.httpGet.path=/nowhere \
        --set livenessProbe.failureThreshold=4";
    old_agents_stay(scene, upgrade, &|| {
        let logs = format!("{KUBECTL} logs --selector k8s-app=neighsteer --tail -1");
        let logs = scene.cluster.user.attempt(&logs)?;
        logs.printing(&["taking the node back"]).map(drop)
    })
}

/// A check that passes once `kubectl get pods` shows this status.
fn pod_in(scene: &Scene, status: &str) -> impl Fn() -> Result<()> {
    move || {
        let listed = scene.cluster.user.attempt(&format!("{KUBECTL} get pods"))?;
        listed.ending_with(0)?.printing(&[status]).map(drop)
    }
}

/// Upgrades, waits until `has_failed` passes, and rolls back. The old pods must have run all the time.
fn old_agents_stay(
    scene: &Scene,
    upgrade: &str,
    has_failed: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let pods = || -> Result<Vec<Value>> {
        let pods = scene.cluster.nodes.iter().map(|node| scene.pod(node));
        pods.map(|pod| Ok(pod?["metadata"]["uid"].clone()))
            .collect()
    };
    let before = pods()?;
    scene.follow_docs(upgrade)?;
    until("a new pod to fail", has_failed)?;
    // Longer than the readiness probe's delay, after which a pod that seemed ready would have replaced the old one.
    let rollout = format!("{KUBECTL} rollout status daemonset neighsteer --timeout 60s");
    scene.cluster.user.attempt(&rollout)?.ending_with(1)?;
    scene.follow_docs(docs::ROLL_BACK)?;
    let after = until("the new pod to be removed", pods)?;
    ensure!(after == before, "an old pod was replaced");
    scene
        .cluster
        .nodes
        .iter()
        .try_for_each(|node| scene.expect_agent(node, true))
}

pub(super) fn from_0_1_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.1.0-5ecc4e67";
    let user = &scene.cluster.user;
    let ignored = "--set fullnameOverride=other,namespaceOverride=shop,rbac.create=false,\
        commonLabels.team=net,monitorng=1";
    rollout::install_release(scene, image, ignored)?;
    scene.expect_agents(true, image)?;
    // The current chart with the old image, whose agent cannot wait for another.
    let named = [
        "fullnameOverride",
        "namespaceOverride",
        "rbac.create",
        "monitorng",
        "maxSurge",
    ];
    user.attempt(&docs::typed("helm upgrade …"))?
        .ending_with(0)?
        .printing(&named)?;
    scene.expect_agents(true, image)?;
    let labelled = format!("{KUBECTL} get daemonsets --selector team=net --output name");
    user.attempt(&labelled)?.printing(&["/neighsteer"])?;
    rollout::upgrade(scene)?;
    scene.follow_docs(&format!("{} 1", docs::ROLL_BACK))?;
    scene.expect_agents(true, image)?;
    rollout::upgrade_and_remove(scene)
}

pub(super) fn from_0_2_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.2.0-15b93395";
    rollout::install_release(scene, image, "")?;
    scene.expect_agents(true, image)?;
    // `--reuse-values` brings that chart's priority class, which preempts.
    full_node::upgrade(scene)?;
    scene.follow_docs(docs::ROLL_BACK)?;
    scene.expect_agents(true, image)?;
    for node in &scene.cluster.nodes {
        // That release's `audit` reports the fallback flows, and must find nothing else.
        node.lab
            .ofctl_on(BRIDGE, &["del-flows"], &["cookie=0x6e65696766616c6c/-1"])?;
        until("`audit` to find nothing", || {
            scene.on_node(node, "audit")?.ending_with(0)
        })?;
    }
    rollout::upgrade_and_remove(scene)
}

pub(super) fn from_0_3_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.3.0-cc9940c3";
    rollout::install_release(scene, image, "")?;
    scene.expect_agents(true, image)?;
    rollout::upgrade(scene)?;
    expect_shared_lookup(scene, true)?;
    scene.follow_docs(docs::ROLL_BACK)?;
    scene.expect_agents(true, image)?;
    // That release does not know our flows in br-int, so they must expire.
    expect_shared_lookup(scene, false)?;
    expect_healthy_nodes(scene)?;
    rollout::upgrade_and_remove(scene)
}

pub(super) fn from_0_4_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.4.0-ca3b8118";
    rollout::install_release(scene, image, "")?;
    scene.expect_agents(true, image)?;
    rollout::upgrade(scene)?;
    // The reused values do not mention healing, so it comes with steering.
    until("every agent to heal", || {
        for node in &scene.cluster.nodes {
            let pod = scene.pod(node)?;
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let log = scene
                .cluster
                .user
                .attempt(&format!("{KUBECTL} logs {name}"))?;
            log.printing(&["healing is active"])?;
        }
        Ok(())
    })?;

    scene.follow_docs(docs::ROLL_BACK)?;
    scene.expect_agents(true, image)?;
    expect_shared_lookup(scene, true)?;
    expect_healthy_nodes(scene)?;
    rollout::upgrade_and_remove(scene)
}

/// Waits until `audit` finds nothing on any node, and checks the pods' first pings.
fn expect_healthy_nodes(scene: &Scene) -> Result<()> {
    for node in &scene.cluster.nodes {
        until("`audit` to find nothing", || {
            scene.on_node(node, "audit")?.ending_with(0)
        })?;
        first_pings_arrive(node)?;
    }
    Ok(())
}

/// Waits until the shared lookup's flows are on every node, or on none.
fn expect_shared_lookup(scene: &Scene, is_wanted: bool) -> Result<()> {
    scene.cluster.nodes.iter().try_for_each(|node| {
        until("the shared lookup's flows to be added or removed", || {
            let cookie = ["cookie=0x6e6569676c6f6f6b/-1"];
            let flows = node.lab.ofctl_on("br-int", &["dump-flows"], &cookie)?;
            ensure!(flows.contains("actions=") == is_wanted, "{flows}");
            Ok(())
        })
    })
}
