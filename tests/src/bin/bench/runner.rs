//! Runs the benchmark scenarios sequentially, each with a timeout. Scenarios with the same UDN
//! count share a lab.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};

use anyhow::anyhow;
use neighsteer_tests::{
    demo::{Progress, report_activity, together},
    lab::{self, Lab, LabError, Versions},
    performance::{Failure, Figure, Run},
};

use crate::{
    machine,
    plan::{Plan, active_udns},
    scenarios::{
        busy, churn, files, frames, gateway, healing, hosts, nodes, pings, programs, rest, rows,
        start, zone,
    },
};

type LabScenario = fn(&Lab, &Plan, &mut Vec<Figure>) -> anyhow::Result<()>;

/// Scenarios that run on the shared lab. `rows` and `hosts` run first because the daemons never
/// release memory.
const LAB_SCENARIOS: [(&str, LabScenario); 9] = [
    ("rows", rows::measure),
    ("hosts", hosts::measure),
    ("frames", frames::measure),
    ("gateway", gateway::measure),
    ("healing", healing::measure),
    ("pings", pings::measure),
    ("churn", churn::measure),
    ("start", start::measure),
    ("files", files::measure),
];

type Measure<'a> = Box<dyn Fn(&mut Runner<'_>) -> anyhow::Result<()> + 'a>;

struct Runner<'a> {
    plan: &'a Plan,
    lab: Option<Lab>,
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
    steps.retain(|(scenario, ..)| scenarios.contains(scenario));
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
    progress.begin(u64::try_from(steps.len())?);
    for (scenario, what, measure) in steps {
        progress.step(format_args!("{scenario}, {what}"));
        let deadline = (Instant::now() + plan.step_timeout).min(start + plan.run_timeout);
        lab::limit(Some(deadline));
        let result = if is_interrupted() {
            Err(LabError::Interrupted.into())
        } else {
            catch_unwind(AssertUnwindSafe(|| measure(&mut runner)))
                .unwrap_or_else(|_| Err(anyhow!("the scenario panicked")))
        };
        lab::limit(None);
        if let Err(error) = result {
            let error = format!("{error:#}");
            report_activity(format_args!("not measured: {error}"));
            runner.run.failures.push(Failure {
                section: scenario.to_owned(),
                what,
                error,
            });
        }
        runner.run.seconds = start.elapsed().as_secs();
        save(&runner.run);
    }
    runner.lab = None;
    progress.end();
    Ok(runner.run.with_ratios())
}

/// Returns whether SIGINT or SIGTERM was received. Either signal makes every subsequent wait fail.
fn is_interrupted() -> bool {
    let outcome = lab::wait_until(Duration::ZERO, "nothing", || Ok::<_, &str>(()));
    matches!(outcome, Err(LabError::Interrupted))
}

/// Returns one step per scenario and size, in execution order.
fn steps(plan: &Plan) -> Vec<(&'static str, String, Measure<'_>)> {
    let programs: Measure<'_> =
        Box::new(|runner| programs::measure(runner.plan, &mut runner.run.figures));
    let mut steps = vec![("programs", "tc and XDP".to_owned(), programs)];

    for &udns in &plan.networks {
        for (scenario, measure) in LAB_SCENARIOS {
            if plan.sizes(scenario).contains(&udns) {
                let measure: Measure<'_> = Box::new(move |runner| runner.on_lab(udns, measure));
                steps.push((scenario, format!("UDNs: {udns}"), measure));
            }
        }
    }

    let measure: Measure<'_> = Box::new(|runner| {
        runner.lab = None;
        let cases = rest::cases(runner.plan)?;
        if let Some(case) = cases.first() {
            runner.record_versions(&case.lab)?;
        }
        rest::measure(&cases, runner.plan, &mut runner.run.figures)
    });
    steps.push(("rest", format!("labs: {}", plan.rest.len()), measure));

    let measure: Measure<'_> = Box::new(|runner| {
        runner.lab = None;
        let lab = busy::lab(runner.plan)?;
        runner.record_versions(&lab)?;
        busy::measure(&lab, &mut runner.run.figures)
    });
    steps.push(("busy", "live datapath flows".to_owned(), measure));

    for &(ovn, followers, others) in &plan.nodes {
        let measure: Measure<'_> = Box::new(move |runner| {
            // Stop the previous lab, whose daemons would compete with the next one.
            runner.lab = None;
            let lab = nodes::lab(ovn, runner.plan.ovnkube, followers)?;
            if ovn == runner.plan.ovn {
                runner.record_versions(&lab)?;
            }
            nodes::measure(&lab, ovn, others, &mut runner.run.figures)
        });
        let what = format!("OVN {ovn}, followers × nodes: {followers} × {others}");
        steps.push(("nodes", what, measure));
    }

    let measure: Measure<'_> = Box::new(|runner| {
        runner.lab = None;
        let lab = Lab::builder()
            .version(runner.plan.ovn)
            .release(runner.plan.ovnkube)
            .start()?;
        runner.record_versions(&lab)?;
        zone::measure(lab, runner.plan, &mut runner.run.figures)
    });
    steps.push((
        "zone",
        format!("networks and nodes: {}", plan.zone),
        measure,
    ));
    steps
}

impl Runner<'_> {
    /// Runs a scenario, reusing the previous lab if its size matches and starting a new one
    /// otherwise.
    fn on_lab(&mut self, udns: u16, measure: LabScenario) -> anyhow::Result<()> {
        let lab = match self.lab.take().filter(|lab| lab.state().udns == udns) {
            Some(lab) => lab,
            None => {
                report_activity("starting OVN");
                let pods = active_udns(udns).max(together::UDNS).min(udns);
                // Don't shuffle: the scenarios measure the first and last UDNs in the fan-out.
                Lab::builder()
                    .udns(udns)
                    .shuffle(false)
                    .release(self.plan.ovnkube)
                    .pods((0..=pods).chain([udns]))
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
