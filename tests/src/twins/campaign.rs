//! Many histories on several sets of labs at once.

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
use super::record::Record;
use super::shrink::shrink;
use super::summary::{Finding, Outcome, Summary};
use crate::lab::{OvnVersion, Release};

/// The number of reruns that must repeat a difference to confirm it.
const CONFIRMATIONS: usize = 2;
/// The maximum number of reruns. A race in the agent repeats often, but noise rarely hits one step twice.
const RERUNS: usize = 3;

/// A history and what it is called in reports.
#[derive(Debug, Clone)]
pub struct Case {
    /// The name, such as `seed 7`.
    pub name: String,
    /// What is played.
    pub history: History,
}

impl Case {
    /// The history of a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self {
            name: format!("seed {seed}"),
            history: generate(seed),
        }
    }

    /// Returns this case with its faults removed.
    #[must_use]
    pub fn without_faults(&self) -> Self {
        Self {
            name: format!("{} without faults", self.name),
            history: self.history.without_faults(),
        }
    }
}

/// How histories are played.
#[derive(Debug, Clone)]
pub struct Campaign {
    /// The OVN of all labs.
    pub version: OvnVersion,
    /// The external bridge of all labs.
    pub ovnkube: Release,
    /// The modes to test. Each has a lab of its own, and all are compared with one lab without the agent.
    pub modes: Vec<Mode>,
    /// How many histories are played at once.
    pub jobs: usize,
    /// How long a difference is shrunk at most.
    pub shrink: Duration,
}

impl Campaign {
    /// Plays and judges the cases. `report` gets each outcome as soon as it is known.
    ///
    /// # Errors
    /// When a lab fails, or an agent does not start or ends by itself.
    pub fn run(&self, cases: &[Case], report: impl Fn(&Outcome) + Sync) -> Result<Summary> {
        let next = AtomicUsize::new(0);
        let failed = AtomicBool::new(false);
        let outcomes = Mutex::new(Vec::new());
        let cases = by_size(cases);
        let modes: Vec<_> = iter::once(Mode::NoAgent)
            .chain(self.modes.iter().copied())
            .collect();
        let work = || {
            let mut nodes = Vec::new();
            while !failed.load(Ordering::Relaxed)
                && let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed))
            {
                self.ensure_labs(&mut nodes, &modes, case)?;
                let judged = self.examine(&mut nodes, case);
                for outcome in judged.with_context(|| format!("{}: {}", case.name, case.history))? {
                    report(&outcome);
                    let mut all = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
                    all.push(outcome);
                }
            }
            Ok(())
        };
        in_parallel(0..self.jobs.min(cases.len()), |_| {
            work().inspect_err(|_| failed.store(true, Ordering::Relaxed))
        })?;
        let outcomes = outcomes.into_inner();
        Ok(Summary {
            outcomes: outcomes.unwrap_or_else(PoisonError::into_inner),
        })
    }

    /// Checks the diagnoses of one mode in each case. A false diagnosis counts if a rerun repeats it at the same step.
    ///
    /// # Errors
    /// As [`Campaign::run`].
    pub fn diagnose(
        &self,
        mode: Mode,
        cases: &[Case],
        report: impl Fn(&Case, &Diagnoses) + Sync,
    ) -> Result<Diagnoses> {
        let next = AtomicUsize::new(0);
        let cases = by_size(cases);
        let sums = in_parallel(0..self.jobs.min(cases.len()), |_| {
            let mut nodes = Vec::new();
            let mut sum = Diagnoses::default();
            while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.ensure_labs(&mut nodes, &[mode], case)?;
                let node = nodes.first_mut().context("no lab")?;
                let mut play = || {
                    diagnose(node, &case.history)
                        .with_context(|| format!("{}: {}", case.name, case.history))
                };
                let mut found = play()?;
                if !found.false_diagnoses.is_empty() {
                    let again = play()?.false_diagnoses;
                    let unconfirmed = found.false_diagnoses.extract_if(.., |(step, _)| {
                        again.iter().all(|(repeated, _)| repeated != step)
                    });
                    found.unconfirmed = unconfirmed.collect();
                }
                report(case, &found);
                sum += found;
            }
            Ok(sum)
        })?;
        let mut all = Diagnoses::default();
        for sum in sums {
            all += sum;
        }
        Ok(all)
    }

    /// Starts a lab for each mode, unless those that are up have the case's size.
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
    fn examine(&self, nodes: &mut [Node], case: &Case) -> Result<Vec<Outcome>> {
        let history = &case.history;
        let records = in_parallel(nodes.iter_mut(), |node| node.play(history))?;
        let (baseline, nodes) = nodes.split_first_mut().context("no lab")?;
        let (without, records) = records.split_first().context("no record")?;
        let mut outcomes = Vec::new();
        for ((node, with), mode) in nodes.iter_mut().zip(records).zip(&self.modes) {
            let mut twins = Twins([&mut *baseline, node]);
            let first = twins.compare(history, without, with)?;
            let (finding, unconfirmed_plays) = match twins.confirm(&first)? {
                Reruns::Confirmed(difference, play) => {
                    (Some(twins.shorten(difference, *play, self.shrink)?), 0)
                }
                Reruns::Unconfirmed(plays) => (None, plays),
            };
            outcomes.push(Outcome {
                name: case.name.clone(),
                version: self.version,
                ovnkube: self.ovnkube,
                mode: *mode,
                limits: first.verdict.limits,
                redirected_steps: with.steps.iter().filter(|step| step.redirected).count(),
                first: first.verdict.differences.into_iter().next(),
                table: first.table,
                finding,
                unconfirmed_plays,
                has_control: first
                    .without
                    .steps
                    .iter()
                    .any(|step| step.control.is_some()),
            });
        }
        Ok(outcomes)
    }
}

/// The results of one history on both labs.
#[derive(Clone)]
struct Play {
    history: History,
    without: Record,
    with: Record,
    verdict: Verdict,
    /// Each step with what was seen.
    table: String,
}

impl Play {
    fn new(history: &History, without: &Record, with: &Record) -> Self {
        let mut table = String::new();
        let seen = without.steps.iter().zip(&with.steps);
        for (number, (step, (without, with))) in (1..).zip(history.steps.iter().zip(seen)) {
            let _ = writeln!(table, "  {number:2}  {step}");
            let without = without.to_string();
            let with = with.to_string();
            if without != with {
                let _ = writeln!(table, "        without: {without}\n        with:    {with}");
            } else if !with.is_empty() {
                let _ = writeln!(table, "        both:    {with}");
            }
        }
        Self {
            history: history.clone(),
            without: without.clone(),
            with: with.clone(),
            verdict: judge(history, without, with),
            table,
        }
    }

    /// Returns this play's difference that matches `suspect`, if it also appears against all `baselines`.
    fn shows(&self, suspect: &Difference, baselines: &[Record]) -> Option<Difference> {
        let against = |without| {
            let mut differences = judge(&self.history, without, &self.with)
                .differences
                .into_iter();
            differences.find(|difference| difference.is_like(suspect))
        };
        if baselines.iter().all(|without| against(without).is_some()) {
            against(&self.without)
        } else {
            None
        }
    }
}

/// Whether reruns have confirmed a difference.
enum Reruns {
    /// The first difference that repeated often enough, and the last play that showed it.
    Confirmed(Difference, Box<Play>),
    /// No difference was confirmed. Holds the number of plays, including the first, that were worse than every play without the agent.
    Unconfirmed(usize),
}

/// The lab without the agent, and one with it.
struct Twins<'a>([&'a mut Node; 2]);

impl Twins<'_> {
    fn play(&mut self, history: &History) -> Result<Play> {
        let records = in_parallel(&mut self.0, |node| node.play(history))?;
        self.compare(history, &records[0], &records[1])
    }

    /// Judges two records, after playing a control if the source needs one.
    fn compare(&mut self, history: &History, without: &Record, with: &Record) -> Result<Play> {
        let mut without = without.clone();
        if let Some(control) = judge(history, &without, with).control {
            let played = self.0[0].play(&control.history(history))?;
            control.add_to(&mut without, history, &played);
        }
        Ok(Play::new(history, &without, with))
    }

    /// Plays a history with differences again.
    ///
    /// Which packets OVN's meters drop is chance without the agent too. So a rerun with the agent must be worse than every
    /// play without it.
    fn confirm(&mut self, first: &Play) -> Result<Reruns> {
        let mut suspects: Vec<_> = first.verdict.differences.iter().collect();
        let mut baselines = vec![first.without.clone()];
        let mut reruns = Vec::<Play>::new();
        for reruns_left in (0..RERUNS).rev() {
            let Some(last) = suspects.iter().map(|suspect| suspect.step).max() else {
                break;
            };
            let play = self.play(&first.history.keeping(|index, _| index <= last))?;
            baselines.push(play.without.clone());
            reruns.push(play);
            let shown = |suspect| {
                reruns
                    .iter()
                    .filter_map(|rerun| rerun.shows(suspect, &baselines))
                    .count()
            };
            for suspect in &suspects {
                if shown(suspect) >= CONFIRMATIONS
                    && let Some(play) = reruns.last()
                    && let Some(difference) = play.shows(suspect, &baselines)
                {
                    return Ok(Reruns::Confirmed(difference, Box::new(play.clone())));
                }
            }
            suspects.retain(|suspect| shown(suspect) + reruns_left >= CONFIRMATIONS);
        }
        let plays = iter::once(first).chain(&reruns).filter(|play| {
            let mut suspects = first.verdict.differences.iter();
            suspects.any(|suspect| play.shows(suspect, &baselines).is_some())
        });
        Ok(Reruns::Unconfirmed(plays.count()))
    }

    fn shorten(&mut self, difference: Difference, play: Play, time: Duration) -> Result<Finding> {
        let start = Instant::now();
        let history = play.history.keeping(|index, _| index <= difference.step);
        let kind = difference.kind;
        let address = difference.address;
        let mut shortest = Ok((difference, play));
        shrink(history, |candidate| {
            if start.elapsed() >= time {
                return None;
            }
            let play = match self.play(candidate) {
                Ok(play) => play,
                Err(error) => {
                    shortest = Err(error);
                    return None;
                }
            };
            let same = play
                .verdict
                .differences
                .iter()
                .find(|difference| difference.kind == kind && difference.address == address);
            let Some(difference) = same.cloned() else {
                return Some(false);
            };
            shortest = Ok((difference, play));
            Some(true)
        });
        let (difference, play) = shortest?;
        Ok(Finding {
            difference,
            history: play.history,
            table: play.table,
        })
    }
}

/// Sorts cases by size, so that consecutive cases can share labs.
fn by_size(cases: &[Case]) -> Vec<&Case> {
    let mut cases: Vec<_> = cases.iter().collect();
    cases.sort_by_key(|case| case.history.size());
    cases
}

/// Runs a closure for each item in a thread of its own.
fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads = items.into_iter().map(|item| scope.spawn(|| work(item)));
        let threads: Vec<_> = threads.collect();
        let results = threads.into_iter().map(|thread| match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        results.collect()
    })
}
