//! Tests upgrades where the new pod starts alongside the old one, including failed upgrades and
//! rollbacks to older releases.

use std::{net::Ipv4Addr, sync::mpsc, thread};

use anyhow::{Result, anyhow, ensure};
use neighsteer::ids::Mac;
use serde_json::Value;

use super::{
    docs, full_node, rollout,
    scene::{KUBECTL, Scene, check_first_pings},
};
use crate::{
    kubernetes::{network::HOST_INTERFACE, shape::TENANT, wait::until},
    lab::BRIDGE,
    new_neighbours::NewNeighbours,
};

/// MAC of the host that simulates new neighbours by repeatedly adding addresses.
const HOST_MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 0x0c]);
const HOST_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 60);

// Cookie matches for `ovs-ofctl`.
const FALLBACK_FLOWS: &str = "cookie=0x6e65696766616c6c/-1";
const SHARED_LOOKUP_FLOWS: &str = "cookie=0x6e6569676c6f6f6b/-1";

pub(super) fn to_another_build(scene: &Scene) -> Result<()> {
    let lab = &scene.cluster.last()?.lab;
    let switches = &scene.cluster.switches;
    let host = switches.add_host(lab, "neighbours", HOST_MAC, HOST_IPV4)?;
    let neighbours = NewNeighbours::prepare(lab, TENANT)?.on_host(&host, HOST_INTERFACE);
    let retries = thread::scope(|scope| {
        let (stop, stop_rx) = mpsc::channel();
        let neighbours = &neighbours;
        let client_thread = scope.spawn(move || neighbours.connect_until(&stop_rx));
        scene.follow_docs(&docs::UPGRADE.replace("TAG", "next"))?;
        scene.follow_docs(docs::WAIT)?;
        // The rollout is reported as complete while the last old pod is still terminating.
        for node in &scene.cluster.nodes {
            until("a node's new agent to run alone", || {
                scene.on_node(node, "status")?.expect_exit(0)
            })?;
        }
        drop(stop);
        let retries = client_thread
            .join()
            .map_err(|_| anyhow!("the pod's thread has panicked"))?;
        anyhow::Ok(retries?)
    })?;
    let total = neighbours.connections();
    ensure!(
        total > 0 && retries.is_empty(),
        "of {total} connections, these waited for a retry: {retries:?}"
    );
    scene.expect_agents(true, "neighsteer:next")
}

pub(super) fn to_a_missing_tag(scene: &Scene) -> Result<()> {
    // Keep the kubelets from pulling the image.
    let upgrade = docs::UPGRADE.replace("TAG", "missing") + " --set image.pullPolicy=Never";
    ensure_old_agents_survive(
        scene,
        &upgrade,
        &pod_status_check(scene, "ErrImageNeverPull"),
    )
}

pub(super) fn to_a_failing_agent(scene: &Scene) -> Result<()> {
    let upgrade = "helm upgrade … --set global.neighsteer.settings.ovn-nb=unix:/nowhere";
    ensure_old_agents_survive(scene, upgrade, &pod_status_check(scene, "CrashLoopBackOff"))
}

pub(super) fn to_agent_killed_after_takeover(scene: &Scene) -> Result<()> {
    // The failing liveness probe makes the kubelet kill each new agent after 15 to 20 s.
    let upgrade = "helm upgrade … --set livenessProbe.httpGet.path=/nowhere \
        --set livenessProbe.failureThreshold=4";
    ensure_old_agents_survive(scene, upgrade, &|| {
        let logs = format!("{KUBECTL} logs --selector k8s-app=neighsteer --tail -1");
        let logs = scene.cluster.user.attempt(&logs)?;
        logs.expect_output(&["taking the node back"]).map(drop)
    })
}

/// Returns a check that passes once `kubectl get pods` shows `status`.
fn pod_status_check(scene: &Scene, status: &str) -> impl Fn() -> Result<()> {
    move || {
        let output = scene.cluster.user.attempt(&format!("{KUBECTL} get pods"))?;
        output.expect_exit(0)?.expect_output(&[status]).map(drop)
    }
}

/// Starts an upgrade, waits for `has_failed` to pass, then rolls back. The old pods must keep
/// running throughout.
fn ensure_old_agents_survive(
    scene: &Scene,
    upgrade: &str,
    has_failed: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let pods = || -> Result<Vec<Value>> {
        scene
            .cluster
            .nodes
            .iter()
            .map(|node| scene.pod(node))
            .map(|pod| Ok(pod?["metadata"]["uid"].clone()))
            .collect()
    };
    let before = pods()?;
    scene.follow_docs(upgrade)?;
    until("a new pod to fail", has_failed)?;
    // Wait longer than the readiness probe delay, so that a pod wrongly reported as ready would
    // have replaced the old one.
    let rollout = format!("{KUBECTL} rollout status daemonset neighsteer --timeout 60s");
    scene.cluster.user.attempt(&rollout)?.expect_exit(1)?;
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
    let ignored_values = "--set fullnameOverride=other,namespaceOverride=shop,rbac.create=false,\
        commonLabels.team=net,monitorng=1";
    rollout::install_release(scene, image, ignored_values)?;
    scene.expect_agents(true, image)?;

    // Use the current chart with the old image, whose agent cannot wait for another agent to hand
    // over.
    let expected_mentions = [
        "fullnameOverride",
        "namespaceOverride",
        "rbac.create",
        "monitorng",
        "maxSurge",
    ];
    user.attempt(&docs::expand("helm upgrade …"))?
        .expect_exit(0)?
        .expect_output(&expected_mentions)?;
    scene.expect_agents(true, image)?;
    let list_by_label = format!("{KUBECTL} get daemonsets --selector team=net --output name");
    user.attempt(&list_by_label)?
        .expect_output(&["/neighsteer"])?;

    rollout::upgrade(scene)?;
    scene.follow_docs(&format!("{} 1", docs::ROLL_BACK))?;
    scene.expect_agents(true, image)?;
    rollout::upgrade_and_remove(scene)
}

pub(super) fn from_0_2_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.2.0-15b93395";
    rollout::install_release(scene, image, "")?;
    scene.expect_agents(true, image)?;
    // `--reuse-values` carries over the old chart's priority class, which allows preemption.
    full_node::upgrade(scene)?;
    scene.follow_docs(docs::ROLL_BACK)?;
    scene.expect_agents(true, image)?;
    for node in &scene.cluster.nodes {
        // `audit` in 0.2.0 flags the fallback flows, so delete them before checking that it is
        // otherwise clean.
        node.lab
            .ofctl_on(BRIDGE, &["del-flows"], &[FALLBACK_FLOWS])?;
        until("`audit` to find nothing", || {
            scene.on_node(node, "audit")?.expect_exit(0)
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
    // 0.3.0 is unaware of our flows in br-int, so they have to expire on their own.
    expect_shared_lookup(scene, false)?;
    expect_healthy_nodes(scene)?;
    rollout::upgrade_and_remove(scene)
}

pub(super) fn from_0_4_0_and_back(scene: &Scene) -> Result<()> {
    let image = "neighsteer:0.4.0-ca3b8118";
    rollout::install_release(scene, image, "")?;
    scene.expect_agents(true, image)?;
    rollout::upgrade(scene)?;
    // The reused values don't configure healing, so it is enabled along with steering by default.
    until("every agent to heal", || {
        for node in &scene.cluster.nodes {
            let pod = scene.pod(node)?;
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let log = scene
                .cluster
                .user
                .attempt(&format!("{KUBECTL} logs {name}"))?;
            log.expect_output(&["healing is active"])?;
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
            scene.on_node(node, "audit")?.expect_exit(0)
        })?;
        check_first_pings(node)?;
    }
    Ok(())
}

/// Waits until the shared lookup flows are present on, or absent from, every node.
fn expect_shared_lookup(scene: &Scene, expect_present: bool) -> Result<()> {
    scene.cluster.nodes.iter().try_for_each(|node| {
        until("the shared lookup's flows to be added or removed", || {
            let flows = node
                .lab
                .ofctl_on("br-int", &["dump-flows"], &[SHARED_LOOKUP_FLOWS])?;
            ensure!(flows.contains("actions=") == expect_present, "{flows}");
            Ok(())
        })
    })
}
