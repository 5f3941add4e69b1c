//! Runs the benchmark scenarios sequentially, each with a timeout. Scenarios with the same UDN
//! count share a lab. Each round repeats all scenarios with new labs, because a lab keeps traces of
//! what ran on it, such as its daemons' memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use anyhow::anyhow;
use neighsteer_tests::{
    demo::{Progress, report_activity, simultaneous},
    lab::{self, Lab, LabError, Versions},
    performance::{Failure, Figure, Run},
};

use crate::{
    machine,
    plan::{ClusterSize, Plan},
    scenarios::{
        busy, churn, frames, gateway, healing, hosts, nodes, pings, programs, rest, start,
    },
};

type LabScenario = fn(&Lab, &Plan, &mut Vec<Figure>) -> anyhow::Result<()>;

/// Scenarios that run on the shared lab.
const LAB_SCENARIOS: [(&str, LabScenario); 7] = [
    ("hosts", hosts::measure),
    ("frames", frames::measure),
    ("gateway", gateway::measure),
    ("healing", healing::measure),
    ("pings", pings::measure),
    ("churn", churn::measure),
    ("start", start::measure),
];

type Measure<'a> = Box<dyn Fn(&mut Runner<'_>) -> anyhow::Result<()> + 'a>;

/// One scenario at one size.
struct Step<'a> {
    scenario: &'static str,
    /// Describes the size in progress and failure messages.
    label: String,
    measure: Measure<'a>,
}

struct Runner<'a> {
    plan: &'a Plan,
    /// The shared lab, if one is running.
    lab: Option<Lab>,
    /// The results so far, with separate figures for each round.
    run: Run,
}

/// Runs the given scenarios, calling `save` with the results so far after each step.
///
/// A failed step is recorded and does not stop the run. If the process is interrupted, all
/// remaining steps are recorded as failures.
///
/// # Errors
/// Fails if the machine details cannot be collected.
pub(crate) fn run(
    plan: Plan,
    scenarios: BTreeSet<&str>,
    save: impl Fn(&Run),
) -> anyhow::Result<Run> {
    lab::remove_labs_on_signals()?;
    let mut steps = steps(&plan);
    steps.retain(|step| scenarios.contains(step.scenario));
    let mut runner = Runner {
        plan: &plan,
        lab: None,
        run: Run {
            machine: machine::read(plan.ovnkube)?,
            quick: plan.quick,
            seconds: 0,
            figures: Vec::new(),
            failures: Vec::new(),
            earlier: BTreeMap::new(),
        },
    };

    let mut progress = Progress::new();
    let start = Instant::now();
    progress.begin(u64::try_from(steps.len())? * u64::from(plan.rounds));
    let all_steps =
        (1..=plan.rounds).flat_map(|round| steps.iter().enumerate().map(move |step| (round, step)));
    for (round, (index, step)) in all_steps {
        if index == 0 {
            runner.stop_shared_lab();
        }
        let (scenario, measure) = (step.scenario, &step.measure);
        let label = format!("{}, round {round}", step.label);
        progress.step(format_args!("{scenario}, {label}"));
        let deadline = (Instant::now() + plan.step_timeout).min(start + plan.run_timeout);
        lab::set_time_limit(Some(deadline));
        let result = if lab::is_interrupted() {
            Err(LabError::Interrupted.into())
        } else {
            catch_unwind(AssertUnwindSafe(|| measure(&mut runner)))
                .unwrap_or_else(|_| Err(anyhow!("the scenario panicked")))
        };
        lab::set_time_limit(None);
        if let Err(error) = result {
            let error = format!("{error:#}");
            report_activity(format_args!("not measured: {error}"));
            runner.run.failures.push(Failure {
                section: scenario.to_owned(),
                what: label,
                error,
            });
        }
        runner.run.seconds = start.elapsed().as_secs();
        save(&runner.results());
    }
    runner.stop_shared_lab();
    progress.end();
    Ok(runner.results())
}

/// Returns one step per scenario and size, in execution order.
fn steps(plan: &Plan) -> Vec<Step<'_>> {
    let mut steps = vec![Step {
        scenario: "programs",
        label: "tc and XDP".to_owned(),
        measure: Box::new(|runner| programs::measure(runner.plan, &mut runner.run.figures)),
    }];

    for &udns in &plan.udn_counts {
        for (scenario, measure) in LAB_SCENARIOS {
            if plan.sizes(scenario).contains(&udns) {
                let measure: Measure<'_> =
                    Box::new(move |runner| runner.run_on_shared_lab(udns, measure));
                steps.push(Step {
                    scenario,
                    label: format!("UDNs: {udns}"),
                    measure,
                });
            }
        }
    }

    steps.push(Step {
        scenario: "rest",
        label: format!("labs: {}", plan.idle_labs.len()),
        measure: Box::new(run_idle_scenario),
    });
    steps.push(Step {
        scenario: "busy",
        label: "live datapath flows".to_owned(),
        measure: Box::new(run_busy_scenario),
    });

    let ovn = plan.ovn;
    for &size in &plan.cluster_sizes {
        let ClusterSize {
            followers,
            other_nodes,
        } = size;
        steps.push(Step {
            scenario: "nodes",
            label: format!("OVN {ovn}, followers × nodes: {followers} × {other_nodes}"),
            measure: Box::new(move |runner| run_nodes_scenario(runner, size)),
        });
    }

    steps
}

fn run_idle_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    runner.stop_shared_lab();
    let cases = rest::start_cases(runner.plan)?;
    if let Some(case) = cases.first() {
        runner.record_versions(&case.lab)?;
    }
    rest::measure(&cases, runner.plan, &mut runner.run.figures)
}

fn run_busy_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    runner.stop_shared_lab();
    let lab = busy::start_lab(runner.plan)?;
    runner.record_versions(&lab)?;
    busy::measure(&lab, &mut runner.run.figures)
}

fn run_nodes_scenario(runner: &mut Runner<'_>, size: ClusterSize) -> anyhow::Result<()> {
    runner.stop_shared_lab();
    let ovn = runner.plan.ovn;
    let lab = nodes::start_lab(ovn, runner.plan.ovnkube, size.followers)?;
    runner.record_versions(&lab)?;
    nodes::measure(&lab, ovn, size.other_nodes, &mut runner.run.figures)
}

impl Runner<'_> {
    /// Returns the results so far, with the rounds combined.
    fn results(&self) -> Run {
        let mut run = self.run.clone();
        run.figures = Figure::merge_rounds(&run.figures);
        run.with_ratios()
    }

    /// Stops the shared lab's daemons, so that they do not compete with those of another lab.
    fn stop_shared_lab(&mut self) {
        self.lab = None;
    }

    /// Runs a scenario, reusing the previous lab if its size matches and starting a new one
    /// otherwise.
    fn run_on_shared_lab(&mut self, udns: u16, measure: LabScenario) -> anyhow::Result<()> {
        let lab = match self.lab.take().filter(|lab| lab.state().udns == udns) {
            Some(lab) => lab,
            None => {
                report_activity("starting OVN");
                // Pods go on the default network, a tenth of the UDNs, and the last UDN.
                let udns_with_pods = udns.div_ceil(10).max(simultaneous::UDNS).min(udns);
                // Don't shuffle: the scenarios measure the first and last UDNs in the fan-out.
                Lab::builder()
                    .udns(udns)
                    .shuffle(false)
                    .release(self.plan.ovnkube)
                    .pods_on_networks((0..=udns_with_pods).chain([udns]))
                    .version(self.plan.ovn)
                    .start()?
            }
        };
        self.record_versions(&lab)?;
        // After a failure the lab's state is unknown, so it is not reused.
        measure(&lab, self.plan, &mut self.run.figures)?;
        self.lab = Some(lab);
        Ok(())
    }

    fn record_versions(&mut self, lab: &Lab) -> anyhow::Result<()> {
        let Versions { ovn, open_vswitch } = lab.versions()?;
        self.run.machine.ovn = ovn;
        self.run.machine.open_vswitch = open_vswitch;
        Ok(())
    }
}
