//! Tests the procedures in docs/rollout.md: installing, enabling steering, upgrading, rolling back
//! and uninstalling.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{
    context::{Mode, StepContext, check_first_pings},
    docs, false_alarm,
};
use crate::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    kubernetes::{
        node::Node,
        shape::{POD, TENANT},
        wait::retry_until,
    },
    lab::{GATEWAY_IPV4, GATEWAY_MAC, run, wait_until},
};

pub(super) const IMAGE: &str = concat!("neighsteer:", env!("CARGO_PKG_VERSION"));
const ALPHA_IMAGE: &str = "neighsteer:0.1.0-a98ed01";

pub(super) fn install(context: &StepContext) -> Result<()> {
    context.run_documented(docs::INSTALL)?;
    context.expect_agents(Mode::Observe, IMAGE)?;
    ensure_bridges_unchanged(context)
}

/// Runs the plugin's `check`, which must list every node and change nothing.
pub(super) fn check(context: &StepContext) -> Result<()> {
    expect_steering_count(context, 0)?;
    let names: Vec<_> = context
        .cluster
        .nodes
        .iter()
        .map(|node| node.name.as_str())
        .collect();
    context
        .run_plugin("check")?
        .expect_exit(EXIT_OK)?
        .expect_output(&names)?;
    ensure_bridges_unchanged(context)
}

/// Installs observers, enables healing on one node and then on all, and removes the chart.
pub(super) fn heal_one_then_all(context: &StepContext) -> Result<()> {
    install(context)?;
    change_first_node(context, docs::HEAL_ONE, "healing")?;
    let status = context.run_plugin("status")?.stdout;
    ensure_row_shows(&status, context.cluster.last_node()?, "observing")?;
    change_all_nodes(context, docs::HEAL_ALL, "healing")?;
    ensure_bridges_unchanged(context)?;
    remove(context)
}

/// Runs `helm_command`, restarts the first node's pod, and checks that the gate passes only once
/// that node is in `state`.
pub(super) fn change_first_node(
    context: &StepContext,
    helm_command: &str,
    state: &str,
) -> Result<()> {
    let node = context.cluster.first_node()?;
    context.run_documented(helm_command)?;
    context.run_documented(&docs::RESTART_ONE.replace("NODE", &node.name))?;
    let gate = docs::GATE_ONE.replace("NODE", &node.name);
    ensure_row_shows(&context.cluster.user.run(&gate)?, node, state)
}

/// Runs `helm_command`, and checks that the gate passes only once all nodes are in `state`.
pub(super) fn change_all_nodes(
    context: &StepContext,
    helm_command: &str,
    state: &str,
) -> Result<()> {
    context.run_documented(helm_command)?;
    context.run_documented(docs::WAIT_FOR_ROLLOUT)?;
    let status = context.cluster.user.run(docs::GATE_ALL)?;
    for node in &context.cluster.nodes {
        ensure_row_shows(&status, node, state)?;
    }
    Ok(())
}

/// Checks the row of `node` in the output of the plugin's `status`.
fn ensure_row_shows(status: &str, node: &Node, state: &str) -> Result<()> {
    let name = &node.name;
    let has_row = status
        .lines()
        .any(|line| line.starts_with(name) && line.contains(state));
    ensure!(
        has_row,
        "the status does not show {name} as {state}:\n{status}"
    );
    Ok(())
}

/// Enables steering, and restarts only the first node's pod so that the others keep observing.
pub(super) fn steer_one(context: &StepContext) -> Result<()> {
    let first = context.cluster.first_node()?;
    change_first_node(context, docs::STEER_ONE, "steering")?;
    for node in &context.cluster.nodes {
        let mode = if node.name == first.name {
            Mode::Steer
        } else {
            Mode::Observe
        };
        context.expect_agent(node, mode)?;
    }
    for command in ["audit", "bindings"] {
        retry_until(&format!("`{command}` to find nothing"), || {
            context.run_on_node(first, command)?.expect_exit(EXIT_OK)
        })?;
    }
    expect_steering_count(context, 1)
}

pub(super) fn steer_all(context: &StepContext) -> Result<()> {
    change_all_nodes(context, docs::STEER_ALL, "steering")?;
    context.expect_agents(Mode::Steer, IMAGE)?;
    expect_steering_count(context, context.cluster.nodes.len())
}

pub(super) fn return_to_observing(context: &StepContext) -> Result<()> {
    change_all_nodes(context, docs::OBSERVE, "observing")?;
    context.expect_agents(Mode::Observe, IMAGE)?;
    ensure_bridges_unchanged(context)
}

pub(super) fn remove(context: &StepContext) -> Result<()> {
    for command in docs::REMOVE {
        context.run_documented(command)?;
    }

    let kinds = "pods,daemonsets,controllerrevisions,configmaps,secrets,serviceaccounts,\
                 roles,rolebindings,clusterroles,clusterrolebindings,priorityclasses";
    retry_until("the chart's objects to be removed", || {
        let names = context.cluster.user.run(&format!(
            "kubectl get {kinds} --all-namespaces --output name"
        ))?;
        let leftovers: Vec<_> = names
            .lines()
            .filter(|name| name.contains("neighsteer"))
            .collect();
        ensure!(
            leftovers.is_empty(),
            "these objects still exist: {}",
            leftovers.join(", ")
        );
        Ok(())
    })?;
    let any_added_line = |_: &str| true;
    ensure_unchanged(context, any_added_line)?;
    context.cluster.nodes.iter().try_for_each(check_first_pings)
}

/// Runs a plain `helm uninstall` while the agents are steering, skipping the cleanup pods.
pub(super) fn uninstall(context: &StepContext) -> Result<()> {
    context.run_documented(&format!("{} --set steer=true", docs::INSTALL))?;
    context.expect_agents(Mode::Steer, IMAGE)?;
    context.run_documented(docs::UNINSTALL)?;
    wait_until(
        Duration::from_mins(1),
        "our flows and flags to be removed",
        || {
            ensure_unchanged(context, |line| {
                // Ignore everything except flows and port flags.
                line.contains("actions=") || line.starts_with("no-flood ")
            })
        },
    )?;
    for node in &context.cluster.nodes {
        check_first_pings(node)?;
    }

    // Remove the leftover eBPF programs and meters before the next step.
    context.run_documented(&format!(
        "{} --set global.neighsteer.remove=true",
        docs::INSTALL
    ))?;
    remove(context)
}

/// Installs an older release's chart with steering enabled. The release directory is named after
/// the image tag.
pub(super) fn install_release(context: &StepContext, image: &str, options: &str) -> Result<()> {
    let tag = image.trim_start_matches("neighsteer:");
    let mut helm = context.cluster.user.command("sh");
    let line = format!(
        "{} --values deploy/helm/neighsteer/values-steer.yaml --set global.neighsteer.image.tag={tag} {options}",
        docs::INSTALL
    );
    helm.args(["-c", &line])
        .current_dir(context.folder.join(tag));
    run(&mut helm)
        .context("cannot install an earlier chart")
        .map(drop)
}

/// Installs the alpha release, and checks that the current plugin works with its agents.
pub(super) fn install_alpha(context: &StepContext) -> Result<()> {
    install_release(context, ALPHA_IMAGE, /* options */ "")?;
    context.expect_agents(Mode::Steer, ALPHA_IMAGE)?;
    context
        .run_plugin("check")?
        .expect_exit(EXIT_OK)?
        .expect_output(&["steered"])?;
    let gateway = context.run_plugin(&format!("neighbors {GATEWAY_IPV4}"))?;
    gateway
        .expect_exit(EXIT_OK)?
        .expect_output(&[&GATEWAY_MAC.to_string()])?;
    // Use `--passive` because the old chart doesn't grant NET_RAW, which probes require.
    let why = format!(
        "why {}/{} {GATEWAY_IPV4} --passive",
        POD.namespace, POD.name
    );
    context
        .run_plugin(&why)?
        .expect_exit(EXIT_OK)?
        .expect_output(&[&TENANT.gateway_router()])?;
    let bundle = context.run_plugin("bundle ~/alpha-bundles")?;
    bundle.expect_exit(EXIT_OK)?.expect_output(&["too old"])?;
    expect_steering_count(context, context.cluster.nodes.len())
}

pub(super) fn upgrade(context: &StepContext) -> Result<()> {
    context.run_documented(docs::UPGRADE)?;
    context.expect_agents(Mode::Steer, IMAGE)?;
    expect_steering_count(context, context.cluster.nodes.len())
}

pub(super) fn roll_back(context: &StepContext) -> Result<()> {
    context.run_documented(docs::ROLL_BACK)?;
    context.expect_agents(Mode::Steer, ALPHA_IMAGE)
}

pub(super) fn upgrade_and_remove(context: &StepContext) -> Result<()> {
    upgrade(context)?;
    remove(context)
}

/// Waits until the plugin reports every node as healthy, with the first `steering_count` nodes in
/// steering mode.
fn expect_steering_count(context: &StepContext, steering_count: usize) -> Result<()> {
    retry_until("the plugin to report a healthy cluster", || {
        let output = context.run_plugin("status")?;
        let status = &output.stdout;
        for (index, node) in context.cluster.nodes.iter().enumerate() {
            let mode = if index < steering_count {
                "steering"
            } else {
                "observing"
            };
            ensure_row_shows(status, node, mode)?;
        }
        // The only tolerated fault is the known false alarm of an older release.
        if output.code == Some(EXIT_FAULT) {
            let plugin_json = |command| {
                context
                    .run_plugin(&format!("{command} --output json"))?
                    .json()
            };
            return false_alarm::ensure_only_finding(
                &plugin_json("status")?,
                &plugin_json("incidents")?,
            );
        }
        output.expect_exit(EXIT_OK)?;
        context
            .run_plugin("incidents")?
            .expect_exit(EXIT_OK)
            .map(drop)
    })
}

/// Checks that the nodes are unchanged, ignoring the eBPF program and state file that an observer
/// adds.
fn ensure_bridges_unchanged(context: &StepContext) -> Result<()> {
    let observer_prefixes = ["pin ", "state ", "filter "];
    let is_from_observer = |line: &str| {
        observer_prefixes
            .iter()
            .any(|prefix| line.starts_with(prefix))
    };
    ensure_unchanged(context, |line| !is_from_observer(line))
}

/// Compares a text snapshot of each node's state with the initial one. Any lost line is an error;
/// an added line is an error only if it satisfies `is_relevant`.
pub(super) fn ensure_unchanged(
    context: &StepContext,
    is_relevant: impl Fn(&str) -> bool,
) -> Result<()> {
    for (node, before) in context.cluster.nodes.iter().zip(&context.initial_snapshots) {
        let now = node.state_snapshot()?;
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
