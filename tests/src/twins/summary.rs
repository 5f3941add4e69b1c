//! What came of the histories, as text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::history::History;
use super::judge::Difference;
use super::limits::Limit;
use super::node::Mode;
use super::text::word;
use crate::lab::{OvnVersion, Release};
use crate::vm;

/// The command that plays histories where this process runs.
pub(super) fn command(ovnkube: Release) -> String {
    match vm::kernel() {
        Some(kernel) => format!("cargo xtask vm twins --kernel {kernel} --ovnkube {ovnkube}"),
        None => format!("cargo xtask twins --ovnkube {ovnkube}"),
    }
}

/// A difference that reruns have confirmed, in the shortest history that was found for it.
#[derive(Debug, Clone)]
pub struct Finding {
    /// How the node did worse.
    pub difference: Difference,
    /// What shows it.
    pub history: History,
    /// Its steps with what was seen on both labs.
    pub table: String,
}

/// What came of one history in one mode.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The case's name.
    pub name: String,
    /// The labs' OVN.
    pub version: OvnVersion,
    /// The labs' external bridge.
    pub ovnkube: Release,
    /// What ran on the second lab.
    pub mode: Mode,
    /// The limits that the first play met.
    pub limits: BTreeSet<Limit>,
    /// Its steps with echoes that began during a redirect.
    pub redirected_steps: usize,
    /// The first play's first difference, confirmed or not.
    pub first: Option<Difference>,
    /// The first play's steps with what was seen on both labs.
    pub table: String,
    /// The difference, if it is confirmed.
    pub finding: Option<Finding>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (version, mode) = (self.version, self.mode);
        write!(f, "{}, OVN {version}, {mode}: ", self.name)?;
        let command = command(self.ovnkube);
        match (&self.finding, &self.first) {
            (Some(finding), _) => write!(
                f,
                "DIFFERENCE: {}\n{}  {command} --ovn {version} --mirror {mode} --replay '{}'",
                finding.difference, finding.table, finding.history
            ),
            (None, Some(first)) => write!(f, "not confirmed: {first}"),
            (None, None) => {
                let mut limits = self.limits.iter();
                write!(f, "no difference")?;
                limits.try_for_each(|limit| write!(f, ", limit {}", word(limit)))
            }
        }
    }
}

/// The outcomes of a campaign.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// In the order in which they ended.
    pub outcomes: Vec<Outcome>,
}

impl Summary {
    /// The outcomes with a confirmed difference.
    pub fn differences(&self) -> impl Iterator<Item = &Outcome> {
        self.outcomes
            .iter()
            .filter(|outcome| outcome.finding.is_some())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups: BTreeMap<_, Vec<&Outcome>> = BTreeMap::new();
        for outcome in &self.outcomes {
            let group = groups.entry((outcome.version, outcome.mode));
            group.or_default().push(outcome);
        }
        writeln!(
            f,
            "OVN    mirror    histories  differences  not confirmed  redirected steps  histories with a limit"
        )?;
        for ((version, mode), outcomes) in groups {
            let suspects = outcomes
                .iter()
                .filter(|outcome| outcome.first.is_some())
                .count();
            let found = outcomes
                .iter()
                .filter(|outcome| outcome.finding.is_some())
                .count();
            let mut limits: BTreeMap<Limit, usize> = BTreeMap::new();
            for limit in outcomes.iter().flat_map(|outcome| &outcome.limits) {
                *limits.entry(*limit).or_default() += 1;
            }
            let limits = limits
                .iter()
                .map(|(limit, n)| format!("{} {n}", word(limit)));
            writeln!(
                f,
                "{version:5}  {mode:8}  {:9}  {found:11}  {:13}  {:16}  {}",
                outcomes.len(),
                suspects - found,
                outcomes
                    .iter()
                    .map(|outcome| outcome.redirected_steps)
                    .sum::<usize>(),
                limits.collect::<Vec<_>>().join(", ")
            )?;
        }
        Ok(())
    }
}
