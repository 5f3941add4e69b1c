//! Tests the procedures in docs/rollout.md: installing, enabling steering, going back and
//! uninstalling.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    context::{Mode, StepContext, check_first_pings},
    docs,
};
use crate::{
    exit_code::EXIT_OK,
    kubernetes::{node::Node, wait::retry_until},
    lab::wait_until,
};

pub(super) const IMAGE: &str = concat!("neighsteer:", env!("CARGO_PKG_VERSION"));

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

/// Waits until the plugin reports every node as healthy, with the first `steering_count` nodes in
/// steering mode.
pub(super) fn expect_steering_count(context: &StepContext, steering_count: usize) -> Result<()> {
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
