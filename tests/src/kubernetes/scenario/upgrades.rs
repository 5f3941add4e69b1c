//! Tests upgrades where the new pod starts alongside the old one, including failed upgrades and
//! the rollback to the last release.
//!
//! In a command, `…` stands for the usual Helm arguments, which `docs::expand` fills in.

use std::{net::Ipv4Addr, sync::mpsc, thread};

use anyhow::{Context as _, Result, anyhow, ensure};
use neighsteer_common::ids::Mac;
use serde_json::Value;

use super::{
    context::{KUBECTL, Mode, StepContext, check_first_pings},
    docs, rollout,
};
use crate::{
    kubernetes::{network::HOST_INTERFACE, shape::TENANT, wait::retry_until},
    lab::run,
    new_neighbours::NewNeighbours,
};

/// MAC of the host that simulates new neighbours by repeatedly adding addresses.
const HOST_MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 0x0c]);
const HOST_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 60);

/// The image tag of the last release, and the name of the folder with its sources.
const LAST_RELEASE: &str = "0.8.0-4aba3bd3";

/// A cookie match for `ovs-ofctl`.
const SHARED_LOOKUP_FLOWS: &str = "cookie=0x6e6569676c6f6f6b/-1";

pub(super) fn to_another_build(context: &StepContext) -> Result<()> {
    roll_out_under_traffic(context, &docs::UPGRADE.replace("TAG", "next"))?;
    context.expect_agents(Mode::Steer, "neighsteer:next")
}

/// Runs `helm_command` and its rollout while a pod keeps connecting to new neighbours. No
/// connection may need a TCP retry.
fn roll_out_under_traffic(context: &StepContext, helm_command: &str) -> Result<()> {
    let lab = &context.cluster.last_node()?.lab;
    let switches = &context.cluster.switches;
    let host = switches.add_host(lab, "neighbours", HOST_MAC, HOST_IPV4)?;
    let neighbours = NewNeighbours::prepare(lab, TENANT)?.on_host(&host, HOST_INTERFACE);
    let retries = thread::scope(|scope| {
        let (stop, stop_rx) = mpsc::channel();
        let neighbours = &neighbours;
        let client_thread = scope.spawn(move || neighbours.connect_until(&stop_rx));
        context.run_documented(helm_command)?;
        context.run_documented(docs::WAIT_FOR_ROLLOUT)?;
        // The rollout is reported as complete while the last old pod is still terminating.
        for node in &context.cluster.nodes {
            retry_until("the new agent to be the only one on its node", || {
                context.run_on_node(node, "status")?.expect_exit(0)
            })?;
        }
        drop(stop);
        let retries = client_thread
            .join()
            .map_err(|_| anyhow!("the client thread panicked"))?;
        anyhow::Ok(retries?)
    })?;
    let total = neighbours.connections();
    ensure!(
        total > 0 && retries.is_empty(),
        "expected connections without retries; {total} were made, \
         and these were retried: {retries:?}"
    );
    // Deleting the interface frees the switch's port at once, for the next rollout's host.
    host.ip(&format!("link delete {HOST_INTERFACE}\n"))?;
    Ok(host.remove()?)
}

pub(super) fn to_a_missing_tag(context: &StepContext) -> Result<()> {
    // Keep the kubelets from pulling the image.
    let upgrade = docs::UPGRADE.replace("TAG", "missing") + " --set image.pullPolicy=Never";
    ensure_old_agents_survive(
        context,
        &upgrade,
        &pod_status_check(context, "ErrImageNeverPull"),
    )
}

pub(super) fn to_a_failing_agent(context: &StepContext) -> Result<()> {
    let upgrade = "helm upgrade … --set global.neighsteer.settings.ovn-nb=unix:/nowhere";
    ensure_old_agents_survive(
        context,
        upgrade,
        &pod_status_check(context, "CrashLoopBackOff"),
    )
}

pub(super) fn to_agent_killed_after_takeover(context: &StepContext) -> Result<()> {
    // The failing liveness probe makes the kubelet kill each new agent after 15 to 20 s.
    let upgrade = "helm upgrade … --set livenessProbe.httpGet.path=/nowhere \
        --set livenessProbe.failureThreshold=4";
    ensure_old_agents_survive(context, upgrade, &|| {
        let logs_command = format!("{KUBECTL} logs --selector k8s-app=neighsteer --tail -1");
        let logs = context.cluster.user.run_unchecked(&logs_command)?;
        logs.expect_output(&["taking the node back"]).map(drop)
    })
}

/// Returns a check that passes once `kubectl get pods` shows `status`.
fn pod_status_check(context: &StepContext, status: &str) -> impl Fn() -> Result<()> {
    move || {
        let output = context
            .cluster
            .user
            .run_unchecked(&format!("{KUBECTL} get pods"))?;
        output.expect_exit(0)?.expect_output(&[status]).map(drop)
    }
}

/// Starts an upgrade, waits for `has_failed` to pass, then rolls back. The old pods must keep
/// running throughout.
fn ensure_old_agents_survive(
    context: &StepContext,
    upgrade: &str,
    has_failed: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let pod_uids = || -> Result<Vec<Value>> {
        context
            .cluster
            .nodes
            .iter()
            .map(|node| context.pod(node))
            .map(|pod| Ok(pod?["metadata"]["uid"].clone()))
            .collect()
    };
    let before = pod_uids()?;
    context.run_documented(upgrade)?;
    retry_until("a new pod to fail", has_failed)?;
    // Wait longer than the readiness probe delay, so that a pod wrongly reported as ready would
    // have replaced the old one.
    let rollout = format!("{KUBECTL} rollout status daemonset neighsteer --timeout 60s");
    context
        .cluster
        .user
        .run_unchecked(&rollout)?
        .expect_exit(1)?;
    let gate = context.run_plugin("status --wait=5s")?;
    ensure!(gate.code != Some(0), "the gate passed:\n{}", gate.stdout);
    context.run_documented(docs::ROLL_BACK)?;
    // `pod_uids` fails while a node has two agent pods.
    let after = retry_until("the new pod to be removed", pod_uids)?;
    ensure!(after == before, "an old pod was replaced");
    context
        .cluster
        .nodes
        .iter()
        .try_for_each(|node| context.expect_agent(node, Mode::Steer))
}

pub(super) fn from_last_release_and_back(context: &StepContext) -> Result<()> {
    let image = format!("neighsteer:{LAST_RELEASE}");
    let install = format!(
        "{} --set steer=true,image.tag={LAST_RELEASE}",
        docs::INSTALL
    );
    let mut shell = context.cluster.user.command("sh");
    shell
        .args(["-c", &install])
        .current_dir(context.folder.join(LAST_RELEASE));
    run(&mut shell).context("cannot install the last release's chart")?;
    context.expect_agents(Mode::Steer, &image)?;

    for (helm_command, image) in [(docs::UPGRADE, rollout::IMAGE), (docs::ROLL_BACK, &image)] {
        roll_out_under_traffic(context, helm_command)?;
        context.expect_agents(Mode::Steer, image)?;
        // The reused values don't configure healing, so it is enabled along with steering.
        expect_healing(context)?;
        expect_shared_lookup(context)?;
        expect_healthy_nodes(context)?;
        context.run_documented(docs::GATE_ALL)?;
    }

    rollout::change_first_node(context, docs::UPGRADE_ONE, "steering")?;
    rollout::change_all_nodes(context, docs::UPDATE_ALL, "steering")?;
    context.expect_agents(Mode::Steer, rollout::IMAGE)?;
    rollout::expect_steering_count(context, context.cluster.nodes.len())?;
    rollout::remove(context)
}

fn expect_healing(context: &StepContext) -> Result<()> {
    retry_until("healing to become active on every node", || {
        for node in &context.cluster.nodes {
            let pod = context.pod(node)?;
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let log = context
                .cluster
                .user
                .run_unchecked(&format!("{KUBECTL} logs {name}"))?;
            log.expect_output(&["healing is active"])?;
        }
        Ok(())
    })
}

/// Waits until `audit` finds nothing on any node, and checks the pods' first pings.
fn expect_healthy_nodes(context: &StepContext) -> Result<()> {
    for node in &context.cluster.nodes {
        retry_until("`audit` to find nothing", || {
            context.run_on_node(node, "audit")?.expect_exit(0)
        })?;
        check_first_pings(node)?;
    }
    Ok(())
}

fn expect_shared_lookup(context: &StepContext) -> Result<()> {
    context.cluster.nodes.iter().try_for_each(|node| {
        retry_until("the shared lookup's flows", || {
            let flows = node
                .lab
                .ofctl_on("br-int", &["dump-flows"], &[SHARED_LOOKUP_FLOWS])?;
            ensure!(flows.contains("actions="), "{flows}");
            Ok(())
        })
    })
}
