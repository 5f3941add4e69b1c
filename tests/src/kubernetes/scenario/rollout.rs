//! The steps of docs/rollout.md.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{
    docs, false_alarm,
    scene::{KUBECTL, Scene, first_pings_arrive},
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
    ensure_bridges_are_as_before(scene)
}

pub(super) fn check(scene: &Scene) -> Result<()> {
    expect_fleet(scene, 0)?;
    let names: Vec<_> = scene.cluster.nodes.iter().map(|node| &*node.name).collect();
    scene.plugin("check")?.ending_with(0)?.printing(&names)?;
    ensure_bridges_are_as_before(scene)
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
            scene.on_node(first, command)?.ending_with(0)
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
    ensure_bridges_are_as_before(scene)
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
        let left: Vec<_> = names
            .lines()
            .filter(|name| name.contains("neighsteer"))
            .collect();
        ensure!(left.is_empty(), "{}", left.join(", "));
        Ok(())
    })?;
    ensure_as_before(scene, |_| true)?;
    scene.cluster.nodes.iter().try_for_each(first_pings_arrive)
}

/// `helm uninstall` of steering agents, without the pods that clean up.
pub(super) fn uninstall(scene: &Scene) -> Result<()> {
    scene.follow_docs(&format!("{} --set steer=true", docs::INSTALL))?;
    scene.expect_agents(true, IMAGE)?;
    scene.follow_docs(docs::UNINSTALL)?;
    wait_until(
        Duration::from_mins(1),
        "our flows and flags to be removed",
        || {
            ensure_as_before(scene, |line| {
                line.contains("actions=") || line.starts_with("no-flood ")
            })
        },
    )?;
    for node in &scene.cluster.nodes {
        first_pings_arrive(node)?;
    }

    // The next step needs nodes without our programs and meters.
    scene.follow_docs(&format!(
        "{} --set global.neighsteer.remove=true",
        docs::INSTALL
    ))?;
    remove(scene)
}

/// Installs the chart of an earlier release, steering. The image's tag is the name of the release's folder.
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
        .ending_with(0)?
        .printing(&["steered"])?;
    let gateway = scene.plugin(&format!("neighbors {GATEWAY_IPV4}"))?;
    gateway
        .ending_with(0)?
        .printing(&[&GATEWAY_MAC.to_string()])?;
    // That chart grants no NET_RAW for a probe.
    let why = format!("why {}/{} {GATEWAY_IPV4} --passive", POD.0, POD.1);
    scene
        .plugin(&why)?
        .ending_with(0)?
        .printing(&[&TENANT.gateway_router()])?;
    let bundle = scene.plugin("bundle ~/former-case")?;
    bundle.ending_with(0)?.printing(&["too old"])?;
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

/// Waits until the plugin lists every node, finds no problem, and shows `steering` nodes as steering.
fn expect_fleet(scene: &Scene, steering: usize) -> Result<()> {
    until("the plugin to report a healthy cluster", || {
        let ran = scene.plugin("status")?;
        let status = &ran.stdout;
        for (nth, node) in scene.cluster.nodes.iter().enumerate() {
            let mode = if nth < steering {
                "steering"
            } else {
                "observing"
            };
            let mut lines = status.lines();
            let has_line = lines.any(|line| line.starts_with(&node.name) && line.contains(mode));
            ensure!(has_line, "no line has {} as {mode}:\n{status}", node.name);
        }
        if ran.code == Some(1) {
            let json = |command| scene.plugin(&format!("{command} --output json"))?.json();
            return false_alarm::ensure_only_finding(&json("status")?, &json("incidents")?);
        }
        ran.ending_with(0)?;
        scene.plugin("incidents")?.ending_with(0).map(drop)
    })
}

/// Fails if a node has changed by more than an observer's program and state file.
fn ensure_bridges_are_as_before(scene: &Scene) -> Result<()> {
    ensure_as_before(scene, |line| {
        !["pin ", "state ", "filter "]
            .iter()
            .any(|kind| line.starts_with(kind))
    })
}

pub(super) fn ensure_as_before(scene: &Scene, is_relevant: impl Fn(&str) -> bool) -> Result<()> {
    for (node, before) in scene.cluster.nodes.iter().zip(&scene.before) {
        let now = node.inventory()?;
        let added = now.difference(before).filter(|line| is_relevant(line));
        let added = added.map(|line| format!("\n+ {line}"));
        let lost = before.difference(&now).map(|line| format!("\n- {line}"));
        let changes: String = added.chain(lost).collect();
        ensure!(changes.is_empty(), "{} has changed:{changes}", node.name);
    }
    Ok(())
}
