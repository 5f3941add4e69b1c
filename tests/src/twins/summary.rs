//! Collects the results of a campaign, decides whether it passed, and formats the report.
//!
//! A *history* is a scripted sequence of network events. A *campaign* runs many histories on two
//! labs, one with the agent and a baseline without it.
//!
//! A *limit* is a known limitation of the agent. If the lab with the agent does worse and no limit
//! explains it, that is a *difference*. It is *confirmed* if reruns reproduce it. If the default
//! network loses packets, a *control run* checks whether it also loses them without the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::excuse::Limit;
use super::history::History;
use super::judge::Difference;
use super::node::Mode;
use super::text::value_name;
use crate::lab::{OvnVersion, Release};
use crate::vm;

/// A campaign tolerates one run with an unconfirmed difference. Each batch of this many histories
/// allows one more.
const HISTORIES_PER_UNCONFIRMED: usize = 20;

/// Returns the command for replaying histories in the current environment (VM or host).
pub(super) fn replay_command(ovnkube: Release) -> String {
    match vm::kernel() {
        Some(kernel) => format!("cargo xtask vm twins --kernel {kernel} --ovnkube {ovnkube}"),
        None => format!("cargo xtask twins --ovnkube {ovnkube}"),
    }
}

/// A confirmed difference with its shortest known reproducer.
#[derive(Debug, Clone)]
pub struct Finding {
    /// How the node did worse.
    pub(crate) difference: Difference,
    /// The history that reproduces the difference.
    pub(crate) history: History,
    /// A table of the per-step observations from both labs.
    pub(crate) table: String,
}

/// The result of one history in one mode.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The case's name.
    pub name: String,
    /// The OVN version under test.
    pub version: OvnVersion,
    /// The OVN-Kubernetes release whose external bridge setup was used.
    pub ovnkube: Release,
    /// The mode that was compared against the baseline.
    pub mode: Mode,
    /// The known limits hit during the first run.
    pub known_limits: BTreeSet<Limit>,
    /// Number of steps whose pings started while the agent's flows were rewriting an old MAC.
    pub redirected_steps: usize,
    /// For each `talk` that directly follows a `move`, the time from the move until all its pings
    /// got replies in the first run with the agent. `None` if they never did.
    pub outages: Vec<Option<Duration>>,
    /// The earliest difference in the first run, whether or not it was confirmed.
    pub first_difference: Option<Difference>,
    /// A table of the per-step observations from the first run.
    pub table: String,
    /// The difference, if it is confirmed.
    pub finding: Option<Finding>,
    /// For an unconfirmed difference, the number of runs (including the first) that did worse than
    /// every baseline run.
    pub unconfirmed_runs: usize,
    /// Whether the first run needed a control run.
    pub has_control: bool,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version;
        let mode = self.mode;
        write!(f, "{}, OVN {version}, {mode}: ", self.name)?;
        let command = replay_command(self.ovnkube);
        match (&self.finding, &self.first_difference) {
            (Some(finding), _) => write!(
                f,
                "DIFFERENCE: {}\n{}  {command} --ovn {version} --mirror {mode} --replay '{}'",
                finding.difference, finding.table, finding.history
            ),
            (None, Some(difference)) => write!(
                f,
                "not confirmed ({} of the runs did worse than the baseline): {difference}",
                self.unconfirmed_runs
            ),
            (None, None) => {
                write!(f, "no difference")?;
                if self.has_control {
                    write!(f, ", needed a control run")?;
                }
                for limit in &self.known_limits {
                    write!(f, ", hit the known limit {}", value_name(limit))?;
                }
                Ok(())
            }
        }
    }
}

/// The outcomes of a campaign.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// The outcomes, in the order in which they finished.
    pub outcomes: Vec<Outcome>,
}

impl Summary {
    /// Returns `true` if there are no confirmed differences and the unconfirmed ones are rare
    /// enough to be noise.
    #[must_use]
    pub fn passes(&self) -> bool {
        let has_confirmed = self
            .outcomes
            .iter()
            .any(|outcome| outcome.finding.is_some());
        !has_confirmed && self.unconfirmed_runs() <= self.max_unconfirmed()
    }

    fn unconfirmed_runs(&self) -> usize {
        self.outcomes
            .iter()
            .map(|outcome| outcome.unconfirmed_runs)
            .sum()
    }

    fn max_unconfirmed(&self) -> usize {
        1 + self.outcomes.len() / HISTORIES_PER_UNCONFIRMED
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups: BTreeMap<_, Vec<&Outcome>> = BTreeMap::new();
        for outcome in &self.outcomes {
            groups
                .entry((outcome.version, outcome.mode))
                .or_default()
                .push(outcome);
        }
        writeln!(
            f,
            "OVN    mirror    histories  differences  not confirmed  redirected steps  histories with a limit"
        )?;
        for ((version, mode), outcomes) in groups {
            let with_difference = outcomes
                .iter()
                .filter(|outcome| outcome.first_difference.is_some())
                .count();
            let confirmed = outcomes
                .iter()
                .filter(|outcome| outcome.finding.is_some())
                .count();
            let unconfirmed = with_difference - confirmed;
            let histories = outcomes.len();
            let redirected_steps: usize = outcomes
                .iter()
                .map(|outcome| outcome.redirected_steps)
                .sum();

            let mut limit_counts: BTreeMap<Limit, usize> = BTreeMap::new();
            for limit in outcomes.iter().flat_map(|outcome| &outcome.known_limits) {
                *limit_counts.entry(*limit).or_default() += 1;
            }
            let limits = limit_counts
                .iter()
                .map(|(limit, count)| format!("{} {count}", value_name(limit)));
            writeln!(
                f,
                "{version:5}  {mode:8}  {histories:9}  {confirmed:11}  {unconfirmed:13}  \
                 {redirected_steps:16}  {}",
                limits.collect::<Vec<_>>().join(", ")
            )?;
        }
        writeln!(
            f,
            "runs with an unconfirmed difference: {} (at most {} allowed); \
             histories that needed a control run: {}",
            self.unconfirmed_runs(),
            self.max_unconfirmed(),
            self.outcomes
                .iter()
                .filter(|outcome| outcome.has_control)
                .count()
        )
    }
}
