//! The `cluster test` scenario. Walks through an administrator's workflow on a real cluster, from
//! installing neighsteer to removing it.

mod bundle;
mod docs;
mod dpf;
mod false_alarm;
mod faults;
mod full_node;
mod one_off;
mod rights;
mod rollout;
mod scene;
mod upgrades;

use std::path::Path;

use anyhow::{Result, ensure};

use self::scene::Scene;
use super::{cluster::Cluster, node::Node, user::TRANSCRIPT};
use crate::{demo::Progress, lab::check_interrupted};

/// Whether to run the remaining steps after a step fails.
#[derive(Clone, Copy, PartialEq)]
enum OnFailure {
    Stop,
    Continue,
}

type Step = (&'static str, fn(&Scene) -> Result<()>, OnFailure);

const STEPS: [Step; 28] = [
    (
        "audit runs once from the image, and gives a verdict",
        one_off::audit,
        OnFailure::Continue,
    ),
    (
        "the chart is installed, and the agents observe",
        rollout::install,
        OnFailure::Stop,
    ),
    (
        "check finds room on every node",
        rollout::check,
        OnFailure::Continue,
    ),
    ("one node steers", rollout::steer_one, OnFailure::Stop),
    ("all nodes steer", rollout::steer_all, OnFailure::Stop),
    ("why finds a pod's node", faults::why, OnFailure::Continue),
    (
        "the documented roles are necessary and sufficient",
        rights::least_roles,
        OnFailure::Continue,
    ),
    (
        "a duplicate address is one incident",
        faults::duplicate_address,
        OnFailure::Continue,
    ),
    (
        "a cut uplink is reported only for that node",
        faults::cut_uplink,
        OnFailure::Continue,
    ),
    (
        "an unresponsive node is reported",
        faults::unreachable_node,
        OnFailure::Continue,
    ),
    (
        "a bundle read offline matches the live node",
        bundle::read_elsewhere,
        OnFailure::Continue,
    ),
    (
        "a tag that does not exist leaves the agents running",
        upgrades::to_a_missing_tag,
        OnFailure::Stop,
    ),
    (
        "a failing agent leaves them running",
        upgrades::to_a_failing_agent,
        OnFailure::Stop,
    ),
    (
        "the old agents resume if a new agent exits after taking over",
        upgrades::to_agent_killed_after_takeover,
        OnFailure::Stop,
    ),
    (
        "no connection waits for a retry during an upgrade",
        upgrades::to_another_build,
        OnFailure::Stop,
    ),
    (
        "an upgrade evicts no pod from a full node",
        full_node::upgrade,
        OnFailure::Stop,
    ),
    (
        "the agents go back to observing",
        rollout::go_back,
        OnFailure::Stop,
    ),
    ("removal leaves nothing", rollout::remove, OnFailure::Stop),
    (
        "a minute after a plain uninstall, flows and flags are as before",
        rollout::uninstall,
        OnFailure::Stop,
    ),
    (
        "0.1.0-alpha.2 steers, and the plugin reads it",
        rollout::install_former,
        OnFailure::Stop,
    ),
    ("it is upgraded", rollout::upgrade, OnFailure::Stop),
    ("it is rolled back", rollout::roll_back, OnFailure::Stop),
    (
        "after another upgrade, removal leaves nothing",
        rollout::upgrade_and_remove,
        OnFailure::Stop,
    ),
    (
        "0.1.0 is upgraded with the values that it ignored, and rolled back",
        upgrades::from_0_1_0_and_back,
        OnFailure::Stop,
    ),
    (
        "0.2.0 is upgraded, and rolled back",
        upgrades::from_0_2_0_and_back,
        OnFailure::Stop,
    ),
    (
        "0.3.0 is upgraded, and rolled back",
        upgrades::from_0_3_0_and_back,
        OnFailure::Stop,
    ),
    (
        "0.4.0 is upgraded, and rolled back",
        upgrades::from_0_4_0_and_back,
        OnFailure::Stop,
    ),
    (
        "with DPF's values, an agent has its host's name and the hosts' credentials",
        dpf::install,
        OnFailure::Stop,
    ),
];

/// Validates and returns the 1-based step numbers to run. An empty list selects every step.
pub(super) fn steps(numbers: &[usize]) -> Result<Vec<usize>> {
    let last = STEPS.len();
    let all_exist = numbers.iter().all(|number| (1..=last).contains(number));
    ensure!(all_exist, "step numbers must be from 1 to {last}");
    let is_chosen = |number: &usize| numbers.is_empty() || numbers.contains(number);
    Ok((1..=last).filter(is_chosen).collect())
}

/// Runs the steps, and prints a line for each.
pub(super) fn play(
    cluster: &Cluster,
    folder: &Path,
    numbers: &[usize],
    stop_at_first: bool,
    progress: &mut Progress,
) -> Result<()> {
    let before = cluster
        .nodes
        .iter()
        .map(Node::inventory)
        .collect::<Result<_>>()?;
    let scene = Scene {
        cluster,
        folder,
        before,
    };

    let steps: Vec<_> = (1_usize..)
        .zip(STEPS)
        .filter(|(number, _)| numbers.contains(number))
        .collect();
    let mut results = Vec::new();
    for &(_, (name, step, on_failure)) in &steps {
        progress.step(name);
        let result = step(&scene);
        let should_stop = result.is_err() && (stop_at_first || on_failure == OnFailure::Stop);
        results.push(result);
        if should_stop || check_interrupted().is_err() {
            break;
        }
    }
    progress.end();

    for (index, (number, (name, ..))) in steps.iter().enumerate() {
        match results.get(index) {
            Some(Ok(())) => println!("ok      {number:2} {name}"),
            Some(Err(error)) => println!("FAILED  {number:2} {name}: {error:#}"),
            None => println!("not run {number:2} {name}"),
        }
    }
    let passed = results.iter().filter(|result| result.is_ok()).count();
    ensure!(
        passed == steps.len(),
        "{passed} of {} steps passed; {} has all commands and their output",
        steps.len(),
        folder.join(TRANSCRIPT).display()
    );
    Ok(())
}
