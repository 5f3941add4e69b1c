//! Tests the procedures in docs/rollout.md: installing, enabling steering, upgrading, rolling back
//! and uninstalling.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{
    docs, false_alarm,
    scene::{KUBECTL, Scene, check_first_pings},
};
use crate::{
    kubernetes::{
        shape::{POD, TENANT},
        wait::until,
    },
    lab::{GATEWAY_IPV4, GATEWAY_MAC, run, wait_until},
};

pub(super) const IMAGE: &str = concat!("neighsteer:", env!("CARGO_PKG_VERSION"));
const FORMER_IMAGE: &str = "neighsteer:0.1.0-a98ed01";

pub(super) fn install(scene: &Scene) -> Result<()> {
    scene.follow_docs(docs::INSTALL)?;
    scene.expect_agents(false, IMAGE)?;
    ensure_bridges_unchanged(scene)
}

pub(super) fn check(scene: &Scene) -> Result<()> {
    expect_fleet(scene, 0)?;
    let names: Vec<_> = scene.cluster.nodes.iter().map(|node| &*node.name).collect();
    scene
        .plugin("check")?
        .expect_exit(0)?
        .expect_output(&names)?;
    ensure_bridges_unchanged(scene)
}

pub(super) fn steer_one(scene: &Scene) -> Result<()> {
    let first = scene.cluster.first()?;
    scene.follow_docs(docs::STEER_ONE)?;
    let delete = format!(
        "{KUBECTL} delete pod --field-selector spec.nodeName={}",
        first.name
    );
    scene.cluster.user.run(&delete)?;
    for node in &scene.cluster.nodes {
        scene.expect_agent(node, node.name == first.name)?;
    }
    for command in ["audit", "bindings"] {
        until(&format!("`{command}` to find nothing"), || {
            scene.on_node(first, command)?.expect_exit(0)
        })?;
    }
    expect_fleet(scene, 1)
}

pub(super) fn steer_all(scene: &Scene) -> Result<()> {
    scene.follow_docs(docs::STEER_ALL)?;
    scene.expect_agents(true, IMAGE)?;
    expect_fleet(scene, scene.cluster.nodes.len())
}

pub(super) fn go_back(scene: &Scene) -> Result<()> {
    scene.follow_docs(docs::OBSERVE)?;
    scene.expect_agents(false, IMAGE)?;
    ensure_bridges_unchanged(scene)
}

pub(super) fn remove(scene: &Scene) -> Result<()> {
    for command in docs::REMOVE {
        scene.follow_docs(command)?;
    }

    let kinds = "pods,daemonsets,controllerrevisions,configmaps,secrets,serviceaccounts,\
                 roles,rolebindings,clusterroles,clusterrolebindings,priorityclasses";
    until("the chart's objects to be removed", || {
        let names = scene.cluster.user.run(&format!(
            "kubectl get {kinds} --all-namespaces --output name"
        ))?;
        let leftovers: Vec<_> = names
            .lines()
            .filter(|name| name.contains("neighsteer"))
            .collect();
        ensure!(leftovers.is_empty(), "{}", leftovers.join(", "));
        Ok(())
    })?;
    ensure_unchanged(scene, |_| true)?;
    scene.cluster.nodes.iter().try_for_each(check_first_pings)
}

/// Runs a plain `helm uninstall` while the agents are steering, skipping the cleanup pods.
pub(super) fn uninstall(scene: &Scene) -> Result<()> {
    scene.follow_docs(&format!("{} --set steer=true", docs::INSTALL))?;
    scene.expect_agents(true, IMAGE)?;
    scene.follow_docs(docs::UNINSTALL)?;
    wait_until(
        Duration::from_mins(1),
        "our flows and flags to be removed",
        || {
            ensure_unchanged(scene, |line| {
                line.contains("actions=") || line.starts_with("no-flood ")
            })
        },
    )?;
    for node in &scene.cluster.nodes {
        check_first_pings(node)?;
    }

    // Remove the leftover eBPF programs and meters before the next step.
    scene.follow_docs(&format!(
        "{} --set global.neighsteer.remove=true",
        docs::INSTALL
    ))?;
    remove(scene)
}

/// Installs an older release's chart with steering enabled. The release directory is named after
/// the image tag.
pub(super) fn install_release(scene: &Scene, image: &str, options: &str) -> Result<()> {
    let name = image.trim_start_matches("neighsteer:");
    let mut helm = scene.cluster.user.command("sh");
    let line = format!(
        "{} --values deploy/helm/neighsteer/values-steer.yaml --set global.neighsteer.image.tag={name} {options}",
        docs::INSTALL
    );
    helm.args(["-c", &line])
        .current_dir(scene.folder.join(name));
    run(&mut helm)
        .context("cannot install an earlier chart")
        .map(drop)
}

pub(super) fn install_former(scene: &Scene) -> Result<()> {
    install_release(scene, FORMER_IMAGE, "")?;
    scene.expect_agents(true, FORMER_IMAGE)?;
    scene
        .plugin("check")?
        .expect_exit(0)?
        .expect_output(&["steered"])?;
    let gateway = scene.plugin(&format!("neighbors {GATEWAY_IPV4}"))?;
    gateway
        .expect_exit(0)?
        .expect_output(&[&GATEWAY_MAC.to_string()])?;
    // Use `--passive` because the old chart doesn't grant NET_RAW, which probes require.
    let why = format!(
        "why {}/{} {GATEWAY_IPV4} --passive",
        POD.namespace, POD.name
    );
    scene
        .plugin(&why)?
        .expect_exit(0)?
        .expect_output(&[&TENANT.gateway_router()])?;
    let bundle = scene.plugin("bundle ~/former-case")?;
    bundle.expect_exit(0)?.expect_output(&["too old"])?;
    expect_fleet(scene, scene.cluster.nodes.len())
}

pub(super) fn upgrade(scene: &Scene) -> Result<()> {
    scene.follow_docs(docs::UPGRADE)?;
    scene.expect_agents(true, IMAGE)?;
    expect_fleet(scene, scene.cluster.nodes.len())
}

pub(super) fn roll_back(scene: &Scene) -> Result<()> {
    scene.follow_docs(docs::ROLL_BACK)?;
    scene.expect_agents(true, FORMER_IMAGE)
}

pub(super) fn upgrade_and_remove(scene: &Scene) -> Result<()> {
    upgrade(scene)?;
    remove(scene)
}

/// Waits until the plugin reports every node as healthy, with the first `steering` nodes in
/// steering mode.
fn expect_fleet(scene: &Scene, steering: usize) -> Result<()> {
    until("the plugin to report a healthy cluster", || {
        let output = scene.plugin("status")?;
        let status = &output.stdout;
        for (index, node) in scene.cluster.nodes.iter().enumerate() {
            let mode = if index < steering {
                "steering"
            } else {
                "observing"
            };
            let has_line = status
                .lines()
                .any(|line| line.starts_with(&node.name) && line.contains(mode));
            ensure!(has_line, "no line has {} as {mode}:\n{status}", node.name);
        }
        if output.code == Some(1) {
            let json = |command| scene.plugin(&format!("{command} --output json"))?.json();
            return false_alarm::ensure_only_finding(&json("status")?, &json("incidents")?);
        }
        output.expect_exit(0)?;
        scene.plugin("incidents")?.expect_exit(0).map(drop)
    })
}

/// Checks that the nodes are unchanged, ignoring the eBPF program and state file that an observer
/// adds.
fn ensure_bridges_unchanged(scene: &Scene) -> Result<()> {
    ensure_unchanged(scene, |line| {
        !["pin ", "state ", "filter "]
            .iter()
            .any(|kind| line.starts_with(kind))
    })
}

pub(super) fn ensure_unchanged(scene: &Scene, is_relevant: impl Fn(&str) -> bool) -> Result<()> {
    for (node, before) in scene.cluster.nodes.iter().zip(&scene.before) {
        let now = node.inventory()?;
        let added = now
            .difference(before)
            .filter(|line| is_relevant(line))
            .map(|line| format!("\n+ {line}"));
        let lost = before.difference(&now).map(|line| format!("\n- {line}"));
        let changes: String = added.chain(lost).collect();
        ensure!(changes.is_empty(), "{} has changed:{changes}", node.name);
    }
    Ok(())
}
