//! Runs a batch of histories in parallel on several sets of labs. Any difference between the twins
//! is rerun to rule out noise, then shrunk to a short reproducer.
//!
//! A *history* is a scripted sequence of network events. It is played on *twin* labs, one with the
//! agent and a baseline without it.

use std::fmt::Write as _;
use std::iter;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::diagnoses::{Diagnoses, diagnose};
use super::generate::generate;
use super::history::History;
use super::judge::{Difference, Verdict, judge};
use super::node::{Mode, Node};
use super::ranks;
use super::record::Record;
use super::shrink::shrink;
use super::summary::{Finding, Outcome, Summary};
use crate::lab::{OvnVersion, Release};

/// How many reruns must reproduce a difference to confirm it.
const CONFIRMATIONS: usize = 2;
/// Maximum number of reruns. A race in the agent tends to reproduce, whereas noise rarely hits the
/// same step twice.
const RERUNS: usize = 3;

/// A history with a name for use in reports.
#[derive(Debug, Clone)]
pub struct Case {
    /// The name, such as `seed 7`.
    pub name: String,
    /// The history to play.
    pub history: History,
}

impl Case {
    /// Generates a case from a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self {
            name: format!("seed {seed}"),
            history: generate(seed),
        }
    }

    /// Returns this case with its faults removed.
    #[must_use]
    pub(crate) fn without_faults(&self) -> Self {
        Self {
            name: format!("{} without faults", self.name),
            history: self.history.without_faults(),
        }
    }
}

/// Configuration for running a batch of histories.
#[derive(Debug, Clone)]
pub struct Campaign {
    /// The OVN version used by all labs.
    pub version: OvnVersion,
    /// The OVN-Kubernetes release whose external bridge setup the labs use.
    pub ovnkube: Release,
    /// The modes to test. Each runs in its own lab and is compared against a shared baseline lab
    /// without the agent.
    pub modes: Vec<Mode>,
    /// Number of histories to play concurrently.
    pub jobs: usize,
    /// Time limit for shrinking each difference.
    pub shrink_timeout: Duration,
}

impl Campaign {
    /// Plays and judges the cases, calling `report` as each outcome becomes available.
    ///
    /// # Errors
    /// If a lab fails, or an agent fails to start or exits unexpectedly.
    pub fn run(&self, cases: &[Case], report: impl Fn(&Outcome) + Sync) -> Result<Summary> {
        let next_case = AtomicUsize::new(0);
        let failed = AtomicBool::new(false);
        let outcomes = Mutex::new(Vec::new());
        let cases = sorted_by_size(cases);
        let modes: Vec<_> = iter::once(Mode::NoAgent)
            .chain(self.modes.iter().copied())
            .collect();

        let run_remaining_cases = || {
            let mut nodes = Vec::new();
            while !failed.load(Ordering::Relaxed)
                && let Some(case) = cases.get(next_case.fetch_add(1, Ordering::Relaxed))
            {
                self.ensure_labs(&mut nodes, &modes, case)?;
                let case_outcomes = self
                    .run_case(&mut nodes, case)
                    .with_context(|| format!("{}: {}", case.name, case.history))?;
                for outcome in case_outcomes {
                    report(&outcome);
                    let mut all = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
                    all.push(outcome);
                }
            }
            Ok(())
        };
        in_parallel(0..self.jobs.min(cases.len()), |_| {
            run_remaining_cases().inspect_err(|_| failed.store(true, Ordering::Relaxed))
        })?;
        let outcomes = outcomes.into_inner();
        Ok(Summary {
            outcomes: outcomes.unwrap_or_else(PoisonError::into_inner),
        })
    }

    /// Checks the agent's diagnoses for each case in the given mode. A false diagnosis is only
    /// confirmed if a rerun reproduces it at the same step.
    ///
    /// # Errors
    /// See [`Campaign::run`].
    pub fn diagnose(
        &self,
        mode: Mode,
        cases: &[Case],
        report: impl Fn(&Case, &Diagnoses) + Sync,
    ) -> Result<Diagnoses> {
        let next_case = AtomicUsize::new(0);
        let cases = sorted_by_size(cases);
        let worker_totals = in_parallel(0..self.jobs.min(cases.len()), |_| {
            let mut nodes = Vec::new();
            let mut worker_total = Diagnoses::default();
            while let Some(case) = cases.get(next_case.fetch_add(1, Ordering::Relaxed)) {
                self.ensure_labs(&mut nodes, &[mode], case)?;
                let node = nodes.first_mut().context("no lab is running")?;
                let mut play = || {
                    diagnose(node, &case.history)
                        .with_context(|| format!("{}: {}", case.name, case.history))
                };
                let mut diagnoses = play()?;
                if !diagnoses.false_diagnoses.is_empty() {
                    let rerun_diagnoses = play()?.false_diagnoses;
                    let unconfirmed = diagnoses.false_diagnoses.extract_if(.., |(step, _)| {
                        rerun_diagnoses
                            .iter()
                            .all(|(rerun_step, _)| rerun_step != step)
                    });
                    diagnoses.unconfirmed = unconfirmed.collect();
                }
                report(case, &diagnoses);
                worker_total += diagnoses;
            }
            Ok(worker_total)
        })?;
        let mut total = Diagnoses::default();
        for worker_total in worker_totals {
            total += worker_total;
        }
        Ok(total)
    }

    /// Starts one lab per mode, reusing the running labs if they are the right size for `case`.
    fn ensure_labs(&self, nodes: &mut Vec<Node>, modes: &[Mode], case: &Case) -> Result<()> {
        let size = case.history.size();
        if nodes.first().is_none_or(|node| node.size() != size) {
            nodes.clear();
            *nodes = in_parallel(modes, |mode| {
                Node::with_size(self.version, self.ovnkube, *mode, size)
            })?;
        }
        Ok(())
    }

    /// Plays a case on all nodes, and compares each with the first node, which has no agent.
    fn run_case(&self, nodes: &mut [Node], case: &Case) -> Result<Vec<Outcome>> {
        let history = &case.history;
        let records = in_parallel(nodes.iter_mut(), |node| node.play(history))?;
        let (baseline, agent_nodes) = nodes.split_first_mut().context("no lab is running")?;
        let (without_agent, agent_records) = records
            .split_first()
            .context("the baseline lab produced no record")?;
        let mut outcomes = Vec::new();
        for ((node, with_agent), mode) in agent_nodes.iter_mut().zip(agent_records).zip(&self.modes)
        {
            let mut twins = Twins {
                baseline: &mut *baseline,
                under_test: node,
            };
            let first_run = twins.compare(history, without_agent, with_agent)?;
            let (finding, unconfirmed_runs) = match twins.confirm(&first_run)? {
                // A confirmed difference leaves no unconfirmed runs to count.
                RerunResult::Confirmed(difference, run) => (
                    Some(twins.shrink_to_finding(difference, *run, self.shrink_timeout)?),
                    0,
                ),
                RerunResult::Unconfirmed(worse_runs) => (None, worse_runs),
            };
            let redirected_steps = with_agent
                .steps
                .iter()
                .filter(|step| step.redirected)
                .count();
            let baseline_steps = &first_run.without_agent.steps;
            let has_control = baseline_steps.iter().any(|step| step.control.is_some());
            outcomes.push(Outcome {
                name: case.name.clone(),
                version: self.version,
                ovnkube: self.ovnkube,
                mode: *mode,
                known_limits: first_run.verdict.known_limits,
                redirected_steps,
                outages: with_agent.outages(history),
                first_difference: first_run.verdict.differences.into_iter().next(),
                table: first_run.table,
                finding,
                unconfirmed_runs,
                has_control,
            });
        }
        Ok(outcomes)
    }
}

/// The results of one history on both labs.
#[derive(Clone)]
struct TwinRun {
    history: History,
    without_agent: Record,
    with_agent: Record,
    verdict: Verdict,
    /// A printable table of the steps and their observations.
    table: String,
}

impl TwinRun {
    fn new(history: &History, without_agent: &Record, with_agent: &Record) -> Self {
        let mut table = String::new();
        let observations = without_agent.steps.iter().zip(&with_agent.steps);
        for (index, (step, both_labs)) in history.steps.iter().zip(observations).enumerate() {
            let number = index + 1;
            let (without_agent, with_agent) = both_labs;
            let _ = writeln!(table, "  {number:2}  {step}");
            let without_agent = without_agent.to_string();
            let with_agent = with_agent.to_string();
            if without_agent != with_agent {
                let _ = writeln!(
                    table,
                    "        without: {without_agent}\n        with:    {with_agent}"
                );
            } else if !with_agent.is_empty() {
                let _ = writeln!(table, "        both:    {with_agent}");
            }
        }
        Self {
            history: history.clone(),
            without_agent: without_agent.clone(),
            with_agent: with_agent.clone(),
            verdict: judge(history, without_agent, with_agent),
            table,
        }
    }

    /// Returns this run's difference that matches `suspect`, if it also appears against all
    /// `baselines`.
    fn find_reproduction(&self, suspect: &Difference, baselines: &[Record]) -> Option<Difference> {
        let difference_against = |without_agent| {
            judge(&self.history, without_agent, &self.with_agent)
                .differences
                .into_iter()
                .find(|difference| difference.is_same_finding(suspect))
        };
        if baselines
            .iter()
            .all(|without_agent| difference_against(without_agent).is_some())
        {
            difference_against(&self.without_agent)
        } else {
            None
        }
    }
}

/// Whether reruns have confirmed a difference.
enum RerunResult {
    /// The first difference that was reproduced often enough, and the last run that showed it.
    Confirmed(Difference, Box<TwinRun>),
    /// No difference was confirmed. Holds the number of runs, including the first, that did worse
    /// than every baseline run.
    Unconfirmed(usize),
}

/// The baseline lab (no agent) and the lab under test.
struct Twins<'a> {
    baseline: &'a mut Node,
    under_test: &'a mut Node,
}

impl Twins<'_> {
    fn play(&mut self, history: &History) -> Result<TwinRun> {
        let nodes = [&mut *self.baseline, &mut *self.under_test];
        let records = in_parallel(nodes, |node| node.play(history))?;
        self.compare(history, &records[0], &records[1])
    }

    /// Compares two records, first doing a control run if needed. If the default network lost
    /// packets with the agent, the control run plays a modified history on the baseline lab to
    /// check whether the same loss can occur without the agent.
    fn compare(
        &mut self,
        history: &History,
        without_agent: &Record,
        with_agent: &Record,
    ) -> Result<TwinRun> {
        let mut without_agent = without_agent.clone();
        if let Some(control) = judge(history, &without_agent, with_agent).control {
            let control_record = self.baseline.play(&control.modified_history(history))?;
            control.attach_results(&mut without_agent, history, &control_record);
        }
        Ok(TwinRun::new(history, &without_agent, with_agent))
    }

    /// Reruns a history to check whether its differences are reproducible.
    ///
    /// Both labs play equally often. A rerun only confirms a difference if it does worse than every
    /// baseline run.
    fn confirm(&mut self, first_run: &TwinRun) -> Result<RerunResult> {
        let (metered, unmetered): (Vec<_>, Vec<_>) =
            first_run.verdict.differences.iter().partition(|suspect| {
                suspect.may_come_from_meter(&first_run.history, &first_run.without_agent)
            });
        if let Some((difference, run)) = self.confirm_by_rank(&first_run.history, metered)? {
            return Ok(RerunResult::Confirmed(difference, Box::new(run)));
        }

        let mut suspects = unmetered.clone();
        let mut baselines = vec![first_run.without_agent.clone()];
        let mut reruns = Vec::<TwinRun>::new();
        for reruns_left in (0..RERUNS).rev() {
            let Some(last_step) = suspects.iter().map(|suspect| suspect.step).max() else {
                break;
            };
            let truncated_history = first_run
                .history
                .filter_steps(|index, _| index <= last_step);
            let run = self.play(&truncated_history)?;
            baselines.push(run.without_agent.clone());
            reruns.push(run);

            let reproductions = |suspect| {
                reruns
                    .iter()
                    .filter_map(|rerun| rerun.find_reproduction(suspect, &baselines))
                    .count()
            };
            for suspect in &suspects {
                if reproductions(suspect) >= CONFIRMATIONS
                    && let Some(run) = reruns.last()
                    && let Some(difference) = run.find_reproduction(suspect, &baselines)
                {
                    return Ok(RerunResult::Confirmed(difference, Box::new(run.clone())));
                }
            }
            // Drop the suspects that the remaining reruns can no longer confirm.
            suspects.retain(|suspect| reproductions(suspect) + reruns_left >= CONFIRMATIONS);
        }

        let worse_runs = iter::once(first_run).chain(&reruns).filter(|run| {
            unmetered
                .iter()
                .any(|suspect| run.find_reproduction(suspect, &baselines).is_some())
        });
        Ok(RerunResult::Unconfirmed(worse_runs.count()))
    }

    /// Confirms one of the differences that OVN's meter may have caused. The first run is left out,
    /// because it was chosen for being worse.
    fn confirm_by_rank(
        &mut self,
        history: &History,
        mut suspects: Vec<&Difference>,
    ) -> Result<Option<(Difference, TwinRun)>> {
        let mut runs = Vec::<TwinRun>::new();
        for _ in 0..ranks::PLAYS {
            let Some(last_step) = suspects.iter().map(|suspect| suspect.step).max() else {
                break;
            };
            runs.push(self.play(&history.filter_steps(|index, _| index <= last_step))?);
            suspects.retain(|suspect| {
                let costs = |run: &TwinRun| {
                    (
                        suspect.cost_in(&run.without_agent),
                        suspect.cost_in(&run.with_agent),
                    )
                };
                let (without, with): (Vec<_>, Vec<_>) = runs.iter().map(costs).unzip();
                ranks::may_be_worse(&without, &with)
            });
        }
        // The costs include what a known limit explains, so the judge must agree in half the runs.
        Ok(suspects.into_iter().find_map(|suspect| {
            let reproduction = |run: &TwinRun| run.find_reproduction(suspect, &[]);
            let mut reproduced = runs
                .iter()
                .filter_map(|run| Some((reproduction(run)?, run)));
            let (difference, run) = reproduced.nth(ranks::PLAYS / 2 - 1)?;
            Some((difference, run.clone()))
        }))
    }

    /// Spends up to `time_limit` looking for a shorter history that shows the same difference.
    fn shrink_to_finding(
        &mut self,
        difference: Difference,
        run: TwinRun,
        time_limit: Duration,
    ) -> Result<Finding> {
        let start = Instant::now();
        let history = run
            .history
            .filter_steps(|index, _| index <= difference.step);
        let kind = difference.kind;
        let address = difference.address;
        // The shortest reproduction so far, or the lab error that ended the search.
        let mut shortest = Ok((difference, run));
        // Report whether each shorter candidate still shows the difference, or `None` to stop.
        shrink(history, |candidate| {
            if start.elapsed() >= time_limit {
                return None;
            }
            let run = match self.play(candidate) {
                Ok(run) => run,
                Err(error) => {
                    shortest = Err(error);
                    return None;
                }
            };
            let same_difference = run
                .verdict
                .differences
                .iter()
                .find(|difference| difference.kind == kind && difference.address == address);
            let Some(difference) = same_difference.cloned() else {
                return Some(false);
            };
            shortest = Ok((difference, run));
            Some(true)
        });
        let (difference, run) = shortest?;
        Ok(Finding {
            difference,
            history: run.history,
            table: run.table,
        })
    }
}

/// Sorts cases by size, so that consecutive cases can share labs.
fn sorted_by_size(cases: &[Case]) -> Vec<&Case> {
    let mut cases: Vec<_> = cases.iter().collect();
    cases.sort_by_key(|case| case.history.size());
    cases
}

/// Runs `work` on each item in a separate thread.
fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(|| work(item)))
            .collect();
        threads
            .into_iter()
            .map(|thread| match thread.join() {
                Ok(result) => result,
                Err(panic) => std::panic::resume_unwind(panic),
            })
            .collect()
    })
}
