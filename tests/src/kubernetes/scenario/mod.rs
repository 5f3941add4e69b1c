//! `cluster test`: what an administrator does with neighsteer, from its installation to its removal.

mod bundle;
mod docs;
mod false_alarm;
mod faults;
mod rights;
mod rollout;
mod scene;
mod upgrades;

use std::path::Path;

use anyhow::{Result, ensure};

use self::scene::Scene;
use super::{cluster::Cluster, node::Node, user::TRANSCRIPT};
use crate::{demo::Progress, lab::check_interrupted};

/// What a step's failure means for the next ones.
#[derive(PartialEq)]
enum Then {
    Stop,
    Continue,
}

type Step = (&'static str, fn(&Scene) -> Result<()>, Then);

const STEPS: [Step; 21] = [
    (
        "the chart is installed, and the agents observe",
        rollout::install,
        Then::Stop,
    ),
    (
        "check finds room on every node",
        rollout::check,
        Then::Continue,
    ),
    ("one node steers", rollout::steer_one, Then::Stop),
    ("all nodes steer", rollout::steer_all, Then::Stop),
    ("why finds a pod's node", faults::why, Then::Continue),
    (
        "the documented roles are enough, and needed",
        rights::least_roles,
        Then::Continue,
    ),
    (
        "a duplicate address is one incident",
        faults::duplicate_address,
        Then::Continue,
    ),
    (
        "a cut uplink is reported for that node alone",
        faults::cut_uplink,
        Then::Continue,
    ),
    (
        "a node that does not answer is named",
        faults::unreachable_node,
        Then::Continue,
    ),
    (
        "a bundle gives the live answers elsewhere",
        bundle::read_elsewhere,
        Then::Continue,
    ),
    (
        "a tag that does not exist leaves the agents running",
        upgrades::to_a_missing_tag,
        Then::Stop,
    ),
    (
        "a failing agent leaves them running",
        upgrades::to_a_failing_agent,
        Then::Stop,
    ),
    (
        "they come back if a new agent ends after it has taken over",
        upgrades::to_an_agent_that_ends_after_taking_over,
        Then::Stop,
    ),
    (
        "no connection waits for a retry during an upgrade",
        upgrades::to_another_build,
        Then::Stop,
    ),
    (
        "the agents go back to observing",
        rollout::go_back,
        Then::Stop,
    ),
    ("removal leaves nothing", rollout::remove, Then::Stop),
    (
        "the former release steers, and the plugin reads it",
        rollout::install_former,
        Then::Stop,
    ),
    ("it is upgraded", rollout::upgrade, Then::Stop),
    ("it is rolled back", rollout::roll_back, Then::Stop),
    (
        "after another upgrade, removal leaves nothing",
        rollout::upgrade_and_remove,
        Then::Stop,
    ),
    (
        "the last release is upgraded, and rolled back",
        upgrades::from_the_last_release_and_back,
        Then::Stop,
    ),
];

/// The number of steps that [`play`] announces.
pub(super) fn steps() -> u64 {
    STEPS.len() as u64
}

/// Runs the steps, and prints a line for each.
pub(super) fn play(
    cluster: &Cluster,
    folder: &Path,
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
    let mut results = Vec::new();
    for (name, step, then) in STEPS {
        progress.step(name);
        let result = step(&scene);
        let stops = result.is_err() && (stop_at_first || then == Then::Stop);
        results.push(result);
        if stops || check_interrupted().is_err() {
            break;
        }
    }
    progress.end();
    for (nth, (name, ..)) in STEPS.iter().enumerate() {
        match results.get(nth) {
            Some(Ok(())) => println!("ok      {name}"),
            Some(Err(error)) => println!("FAILED  {name}: {error:#}"),
            None => println!("not run {name}"),
        }
    }
    let passed = results.iter().flatten().count();
    ensure!(
        passed == STEPS.len(),
        "{passed} of {} steps passed; {} has all commands and their output",
        STEPS.len(),
        folder.join(TRANSCRIPT).display()
    );
    Ok(())
}
