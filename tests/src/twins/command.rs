//! `cargo xtask twins`.

use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::campaign::{Campaign, Case};
use super::history::History;
use super::node::Mode;
use super::summary::{Summary, command};
use crate::lab::{OvnVersion, Release};

/// Which histories are played, and on what.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Seeds and ranges of seeds, such as 7 or 0..200
    #[arg(long, value_delimiter = ',', value_parser = seeds, default_value = "0..20")]
    seeds: Vec<Range<u64>>,
    /// Play this history instead, and print what each step did. Repeatable
    #[arg(long, value_name = "HISTORY", conflicts_with = "seeds")]
    replay: Vec<History>,
    /// Print the histories, and play none
    #[arg(long)]
    list: bool,
    /// Releases of OVN
    #[arg(
        long,
        value_name = "RELEASE",
        value_delimiter = ',',
        default_value = "25.03"
    )]
    ovn: Vec<OvnVersion>,
    /// The release of OVN-Kubernetes whose external bridge the labs have
    #[arg(long, value_enum, value_name = "RELEASE", default_value_t = Release::LATEST)]
    ovnkube: Release,
    /// Values of the agent's --mirror, or an agent that observes, or none
    #[arg(long, value_enum, value_delimiter = ',', default_value = "auto")]
    mirror: Vec<Mode>,
    /// Histories at once; each takes a lab without the agent, and one for each value of --mirror
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// How long each difference is shrunk at most [default: 120, and 0 with --replay]
    #[arg(long, value_name = "SECONDS")]
    shrink: Option<u64>,
    /// Compare no labs: hold `why` and the incidents against the pods' pings, in each history and in its variant without
    /// faults
    #[arg(long)]
    diagnoses: bool,
    /// Print every history with what each step did
    #[arg(long)]
    verbose: bool,
}

fn seeds(text: &str) -> Result<Range<u64>> {
    let range = match text.split_once("..") {
        Some((start, end)) => start.parse()?..end.parse()?,
        None => text.parse().map(|seed: u64| seed..seed.saturating_add(1))?,
    };
    ensure!(!range.is_empty(), "the range has no seed");
    Ok(range)
}

impl Options {
    /// Plays the histories, and prints each difference and a summary. A difference is in the exit code.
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
        let has_found = if self.diagnoses {
            self.diagnose(cases)
        } else {
            self.play(&cases).map(|summary| {
                print!("\n{summary}");
                !summary.passes()
            })
        };
        match has_found {
            Ok(has_found) => {
                println!("{} s", start.elapsed().as_secs());
                ExitCode::from(u8::from(has_found))
            }
            Err(error) => {
                eprintln!("neighsteer-lab: {error:#}");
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

    /// Returns whether a diagnosis was false.
    fn diagnose(&self, mut cases: Vec<Case>) -> Result<bool> {
        if self.replay.is_empty() {
            cases = cases
                .into_iter()
                .flat_map(|case| [case.without_faults(), case])
                .collect();
        }
        for case in &mut cases {
            // The lost broadcasts are a fault of the node, which no step has injected.
            case.history.crowd = false;
        }
        let mut has_found = false;
        let setups = self
            .ovn
            .iter()
            .flat_map(|version| self.mirror.iter().map(move |mode| (version, mode)));
        for (&version, &mode) in setups {
            let campaign = Campaign {
                version,
                ovnkube: self.ovnkube,
                modes: Vec::new(),
                jobs: self.jobs.into(),
                shrink: Duration::ZERO,
            };
            let sum = campaign.diagnose(mode, &cases, |case, found| {
                println!("{}: {found}", case.name);
                for (step, text) in &found.false_diagnoses {
                    println!("  FALSE at step {}: {text}", step + 1);
                }
                for (step, text) in &found.unconfirmed {
                    println!("  not confirmed at step {}: {text}", step + 1);
                }
                if !found.false_diagnoses.is_empty() {
                    let history = &case.history;
                    let command = command(self.ovnkube);
                    println!(
                        "  {command} --diagnoses --ovn {version} --mirror {mode} \
                         --replay '{history}'"
                    );
                }
            })?;
            println!("OVN {version}, {mode}, {} histories: {sum}", cases.len());
            has_found |= !sum.false_diagnoses.is_empty();
        }
        Ok(has_found)
    }

    fn play(&self, cases: &[Case]) -> Result<Summary> {
        let replays = !self.replay.is_empty();
        let shrink = self.shrink.unwrap_or(if replays { 0 } else { 120 });
        let mut summary = Summary::default();
        for version in &self.ovn {
            let campaign = Campaign {
                version: *version,
                ovnkube: self.ovnkube,
                modes: self.mirror.clone(),
                jobs: self.jobs.into(),
                shrink: Duration::from_secs(shrink),
            };
            let played = campaign.run(cases, |outcome| {
                if outcome.finding.is_none() && (replays || self.verbose) {
                    print!("{outcome}\n{}", outcome.table);
                } else {
                    println!("{outcome}");
                }
            })?;
            summary.outcomes.extend(played.outcomes);
        }
        Ok(summary)
    }
}
