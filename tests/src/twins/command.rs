//! Command-line interface for `cargo xtask twins`. Selects the histories, runs them and prints the
//! results.
//!
//! A *history* is a scripted sequence of network events. It is played on *twin* labs, one with the
//! agent and a baseline without it.

use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::campaign::{Campaign, Case};
use super::history::History;
use super::node::Mode;
use super::summary::{Summary, replay_command};
use crate::lab::{OvnVersion, Release};

/// Selects the histories to play and the lab configuration.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Seeds and ranges of seeds, such as 7 or 0..200
    #[arg(long, value_delimiter = ',', value_parser = parse_seeds, default_value = "0..20")]
    seeds: Vec<Range<u64>>,
    /// Play this history instead, and print what each step did. Repeatable
    #[arg(long, value_name = "HISTORY", conflicts_with = "seeds")]
    replay: Vec<History>,
    /// List the histories without playing them
    #[arg(long)]
    list: bool,
    /// OVN releases to test
    #[arg(
        long,
        value_name = "RELEASE",
        value_delimiter = ',',
        default_value = "25.03"
    )]
    ovn: Vec<OvnVersion>,
    /// OVN-Kubernetes release whose external bridge setup the labs use
    #[arg(long, value_enum, value_name = "RELEASE", default_value_t = Release::V1_3)]
    ovnkube: Release,
    /// Modes to test: a value for the agent's --mirror, an agent that only heals or observes, or no agent
    #[arg(long, value_enum, value_delimiter = ',', default_value = "auto")]
    mirror: Vec<Mode>,
    /// Number of concurrent histories; each needs a baseline lab plus one lab per --mirror value
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Time limit for shortening each history on which the labs differ
    /// [default: 120, or 0 with --replay]
    #[arg(long, value_name = "SECONDS")]
    shrink: Option<u64>,
    /// Instead of comparing labs, check `why` and the incidents against actual ping results,
    /// running each history with and without its faults
    #[arg(long)]
    diagnoses: bool,
    /// Print the per-step results for every history
    #[arg(long)]
    verbose: bool,
}

fn parse_seeds(text: &str) -> Result<Range<u64>> {
    let range = match text.split_once("..") {
        Some((start, end)) => start.parse()?..end.parse()?,
        None => text.parse().map(|seed: u64| seed..seed.saturating_add(1))?,
    };
    ensure!(!range.is_empty(), "the range is empty");
    Ok(range)
}

impl Options {
    /// Plays the histories, then prints the differences and a summary. The exit code is non-zero if
    /// a difference was found.
    #[must_use]
    pub fn run(&self) -> ExitCode {
        let cases = self.cases();
        if self.list {
            for case in cases {
                println!("{}: {}", case.name, case.history);
            }
            return ExitCode::SUCCESS;
        }

        let start = Instant::now();
        let result = if self.diagnoses {
            self.diagnose(cases)
        } else {
            self.play(&cases).map(|summary| {
                print!("\n{summary}");
                summary.passes()
            })
        };
        match result {
            Ok(passed) => {
                println!("{} s", start.elapsed().as_secs());
                if passed {
                    ExitCode::SUCCESS
                } else {
                    ExitCode::FAILURE
                }
            }
            Err(error) => {
                eprintln!("neighsteer-lab: {error:#}");
                // Distinguish a broken lab from a difference, which exits with 1.
                ExitCode::from(2)
            }
        }
    }

    fn cases(&self) -> Vec<Case> {
        if self.replay.is_empty() {
            let seeds = self.seeds.iter().cloned().flatten();
            return seeds.map(Case::from_seed).collect();
        }
        let case = |(number, history): (usize, &History)| Case {
            name: format!("history {number}"),
            history: history.clone(),
        };
        (1..).zip(&self.replay).map(case).collect()
    }

    /// Checks the agent's diagnoses and returns `true` if none was confirmed to be wrong.
    fn diagnose(&self, mut cases: Vec<Case>) -> Result<bool> {
        if self.replay.is_empty() {
            cases = cases
                .into_iter()
                .flat_map(|case| [case.without_faults(), case])
                .collect();
        }
        for case in &mut cases {
            // A bridge crowded with localnet ports drops broadcasts, which would be a real fault
            // that no step injected.
            case.history.has_large_localnet = false;
        }

        let mut passed = true;
        let setups = self
            .ovn
            .iter()
            .flat_map(|version| self.mirror.iter().map(move |mode| (version, mode)));
        for (&version, &mode) in setups {
            let campaign = Campaign {
                version,
                ovnkube: self.ovnkube,
                // Unused, because `diagnose` takes the mode as an argument.
                modes: Vec::new(),
                jobs: self.jobs.into(),
                shrink_timeout: Duration::ZERO,
            };
            let total = campaign.diagnose(mode, &cases, |case, diagnoses| {
                println!("{}: {diagnoses}", case.name);
                for (step, text) in &diagnoses.false_diagnoses {
                    println!("  FALSE DIAGNOSIS at step {}: {text}", step + 1);
                }
                for (step, text) in &diagnoses.unconfirmed {
                    println!("  not confirmed at step {}: {text}", step + 1);
                }
                if !diagnoses.false_diagnoses.is_empty() {
                    let history = &case.history;
                    let command = replay_command(self.ovnkube);
                    println!(
                        "  {command} --diagnoses --ovn {version} --mirror {mode} \
                         --replay '{history}'"
                    );
                }
            })?;
            println!("OVN {version}, {mode}, {} histories: {total}", cases.len());
            passed &= total.false_diagnoses.is_empty();
        }
        Ok(passed)
    }

    fn play(&self, cases: &[Case]) -> Result<Summary> {
        let is_replay = !self.replay.is_empty();
        let shrink_secs = self.shrink.unwrap_or(if is_replay { 0 } else { 120 });
        let mut summary = Summary::default();
        for version in &self.ovn {
            let campaign = Campaign {
                version: *version,
                ovnkube: self.ovnkube,
                modes: self.mirror.clone(),
                jobs: self.jobs.into(),
                shrink_timeout: Duration::from_secs(shrink_secs),
            };
            let results = campaign.run(cases, |outcome| {
                if outcome.finding.is_none() && (is_replay || self.verbose) {
                    print!("{outcome}\n{}", outcome.table);
                } else {
                    println!("{outcome}");
                }
            })?;
            summary.outcomes.extend(results.outcomes);
        }
        Ok(summary)
    }
}
