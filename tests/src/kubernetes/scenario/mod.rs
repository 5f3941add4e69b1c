//! The `cluster test` scenario. Walks through an administrator's workflow on a real cluster, from
//! installing neighsteer to removing it.

mod bundle;
mod context;
mod docs;
mod dpf;
mod egress_ips;
mod faults;
mod full_node;
mod one_off;
mod rights;
mod rollout;
mod upgrades;

use std::path::Path;

use anyhow::{Result, ensure};

use self::context::StepContext;
use super::{cluster::Cluster, node::Node, user::TRANSCRIPT};
use crate::{demo::Progress, lab::check_interrupted};

/// Whether to run the remaining steps after a step fails.
#[derive(Clone, Copy, PartialEq)]
enum OnFailure {
    Stop,
    Continue,
}

struct Step {
    name: &'static str,
    run: fn(&StepContext) -> Result<()>,
    on_failure: OnFailure,
}

/// The steps in order. Each starts from the state that the previous one left.
const STEPS: [Step; 23] = [
    Step {
        name: "a one-off `audit` from the image gives a verdict",
        run: one_off::audit,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "the chart is installed, and the agents observe",
        run: rollout::install,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "`check` finds every node below the resubmit limit",
        run: rollout::check,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "one node steers",
        run: rollout::steer_one,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "all nodes steer",
        run: rollout::steer_all,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "`why` finds the node that a pod runs on",
        run: faults::why,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "the documented roles are necessary and sufficient",
        run: rights::minimal_roles,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "a duplicate address is reported as a single incident",
        run: faults::duplicate_address,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "a cut uplink is reported only for that node",
        run: faults::cut_uplink,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "an unresponsive node is reported",
        run: faults::unreachable_node,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "a bundle read offline matches the live node",
        run: bundle::compare_offline_with_live,
        on_failure: OnFailure::Continue,
    },
    Step {
        name: "upgrading to a missing image tag leaves the old agents running",
        run: upgrades::to_a_missing_tag,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "upgrading to a failing agent leaves the old agents running",
        run: upgrades::to_a_failing_agent,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "the old agents resume if a new agent exits after taking over",
        run: upgrades::to_agent_killed_after_takeover,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "no connection waits for a retry during an upgrade",
        run: upgrades::to_another_build,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "an upgrade evicts no pod from a full node",
        run: full_node::upgrade,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "the agents go back to observing",
        run: rollout::return_to_observing,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "removal leaves nothing behind",
        run: rollout::remove,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "flows and port flags are restored within a minute of a plain uninstall",
        run: rollout::uninstall,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "the last release can be upgraded and rolled back, and no connection waits for a retry",
        run: upgrades::from_last_release_and_back,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "an EgressIP heals with the chart's role, and is not announced without the right to list EgressIPs",
        run: egress_ips::heal_only_with_right,
        on_failure: OnFailure::Stop,
    },
    Step {
        name: "one node heals, and then all",
        run: rollout::heal_one_then_all,
        on_failure: OnFailure::Stop,
    },
    Step {
        // DPF (DOCA Platform Framework) runs the agent on a DPU, on behalf of a host.
        name: "under DPF, the agent uses its host's node name and the host cluster's credentials",
        run: dpf::install,
        on_failure: OnFailure::Stop,
    },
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
pub(super) fn run_steps(
    cluster: &Cluster,
    folder: &Path,
    numbers: &[usize],
    stop_at_first_failure: bool,
    progress: &mut Progress,
) -> Result<()> {
    // Record each node's flows, port flags and files, to check later that removal restores them.
    let initial_snapshots = cluster
        .nodes
        .iter()
        .map(Node::state_snapshot)
        .collect::<Result<_>>()?;
    let context = StepContext {
        cluster,
        folder,
        initial_snapshots,
    };

    let steps: Vec<_> = (1_usize..)
        .zip(STEPS)
        .filter(|(number, _)| numbers.contains(number))
        .collect();
    let mut results = Vec::new();
    for (_, step) in &steps {
        progress.step(step.name);
        let result = (step.run)(&context);
        let should_stop =
            result.is_err() && (stop_at_first_failure || step.on_failure == OnFailure::Stop);
        results.push(result);
        if should_stop || check_interrupted().is_err() {
            break;
        }
    }
    progress.end();

    for (index, (number, Step { name, .. })) in steps.iter().enumerate() {
        match results.get(index) {
            Some(Ok(())) => println!("ok      {number:2} {name}"),
            Some(Err(error)) => println!("FAILED  {number:2} {name}: {error:#}"),
            None => println!("not run {number:2} {name}"),
        }
    }
    let passed = results.iter().filter(|result| result.is_ok()).count();
    ensure!(
        passed == steps.len(),
        "{passed} of {} steps passed; see {} for all commands and their output",
        steps.len(),
        folder.join(TRANSCRIPT).display()
    );
    Ok(())
}
