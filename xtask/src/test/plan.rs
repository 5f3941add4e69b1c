//! Turns the selected tiers into a list of `cargo test` invocations.

use super::smoke;
use crate::{harness::Tier, workspace::Target};

/// Binaries that also run on the newest OVN. `lab_healing`, `lab_resolving` and the demo select
/// that OVN themselves.
const NEWEST_OVN_BINARIES: [&str; 3] = ["lab_agent", "lab_incidents", "lab_steering"];

/// The modules of [`NEWEST_OVN_BINARIES`] that run only on the default OVN.
pub(super) const DEFAULT_OVN_ONLY_MODULES: [&str; 2] = ["dpu::", "topology::"];

/// Binaries whose tests mostly wait for timers, and need little CPU.
const MOSTLY_IDLE: [&str; 2] = ["lab_incidents", "lab_mirroring"];

/// Binaries whose tests need replies within milliseconds, or a flood at full rate. They run last,
/// when nothing else does. They wait most of the time, so they run side by side.
const TIMING_SENSITIVE: [&str; 2] = ["lab_healing", "lab_resolving"];

/// The longest of the other binaries. It has its own invocation, which can start when the virtual
/// machines have ended.
const LONGEST: [&str; 1] = ["lab_steering"];

/// A single `cargo test` invocation.
#[derive(Debug)]
pub(super) struct Invocation {
    pub(super) tier: Tier,
    /// Cargo arguments that select the test binaries.
    pub(super) target_flags: Vec<String>,
    /// Whether these tests are idle enough to run concurrently with the others.
    pub(super) is_mostly_idle: bool,
}

impl Invocation {
    pub(super) fn is_timing_sensitive(&self) -> bool {
        let flags = TIMING_SENSITIVE.map(test_flag);
        self.target_flags.iter().any(|flag| flags.contains(flag))
    }

    /// Moves `binaries` into a separate invocation.
    fn split_off<const N: usize>(&mut self, binaries: [&str; N]) -> Self {
        let flags = binaries.map(test_flag);
        let target_flags = self
            .target_flags
            .extract_if(.., |flag| flags.contains(flag))
            .collect();
        Self {
            target_flags,
            ..*self
        }
    }
}

/// Returns the invocations for `tiers` in start order.
pub(super) fn plan(targets: &[Target], tiers: &[Tier]) -> Vec<Invocation> {
    let mut runs = Vec::new();
    let mut timing_sensitive = Vec::new();
    for &tier in tiers {
        let mut run = Invocation {
            tier,
            target_flags: target_flags(targets, tier),
            is_mostly_idle: tier == Tier::Smoke,
        };
        if matches!(tier, Tier::Lab | Tier::Newest) {
            timing_sensitive.extend(TIMING_SENSITIVE.map(|binary| run.split_off([binary])));
            let mostly_idle = Invocation {
                is_mostly_idle: true,
                ..run.split_off(MOSTLY_IDLE)
            };
            let longest = run.split_off(LONGEST);
            runs.extend([mostly_idle, run, longest]);
        } else {
            runs.push(run);
        }
    }
    runs.extend(timing_sensitive);
    // Without a selection, cargo would run all tests.
    runs.retain(|run| !run.target_flags.is_empty());
    runs
}

fn target_flags(targets: &[Target], tier: Tier) -> Vec<String> {
    match tier {
        Tier::Unit => unit_test_flags(targets),
        Tier::Doc => vec!["--doc".to_owned()],
        Tier::Pure | Tier::Kernel | Tier::Lab => {
            integration_test_flags(targets, |name| Tier::for_binary(name) == tier)
        }
        Tier::Smoke => integration_test_flags(targets, |name| smoke::binaries().contains(name)),
        Tier::Newest => integration_test_flags(targets, |name| NEWEST_OVN_BINARIES.contains(&name)),
        // The virtual machines run their test binaries without cargo.
        Tier::Vm => Vec::new(),
    }
}

/// Selects the unit tests. `--bins` would also rebuild the programs that have no tests.
fn unit_test_flags(targets: &[Target]) -> Vec<String> {
    let programs = targets
        .iter()
        .filter(|target| target.has_kind("bin") && target.is_tested)
        .map(|target| format!("--bin={}", target.name));
    ["--lib".to_owned()].into_iter().chain(programs).collect()
}

fn integration_test_flags(targets: &[Target], is_selected: impl Fn(&str) -> bool) -> Vec<String> {
    targets
        .iter()
        .filter(|target| target.has_kind("test") && is_selected(&target.name))
        .map(|target| test_flag(&target.name))
        .collect()
}

fn test_flag(binary: &str) -> String {
    format!("--test={binary}")
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn test_target(name: &str) -> Target {
        Target {
            name: name.to_owned(),
            kind: vec!["test".to_owned()],
            is_tested: true,
        }
    }

    #[test]
    fn unit_tier_skips_binaries_without_tests() {
        let mut programs = ["xtask", "bench"].map(test_target);
        for program in &mut programs {
            program.kind = vec!["bin".to_owned()];
            program.is_tested = program.name == "xtask";
        }
        let [unit] = plan(&programs, &[Tier::Unit]).try_into().unwrap();
        assert_eq!(unit.target_flags, ["--lib", "--bin=xtask"]);
    }

    #[test]
    fn binary_prefix_selects_tier() {
        let targets = ["cli", "kernel_verdicts", "lab_fan_out", "lab_tools"].map(test_target);
        let selections: Vec<_> = plan(&targets, &[Tier::Pure, Tier::Lab])
            .into_iter()
            .map(|run| (run.tier, run.target_flags.join(" ")))
            .collect();
        assert_eq!(
            selections,
            [
                (Tier::Pure, "--test=cli".to_owned()),
                (Tier::Lab, "--test=lab_fan_out --test=lab_tools".to_owned()),
            ]
        );
    }

    #[test]
    fn each_lab_binary_runs_once_and_timing_sensitive_tests_start_last() {
        let targets = ["lab_agent", "lab_healing", "lab_incidents"].map(test_target);
        let [idle, other, timing_sensitive] = plan(&targets, &[Tier::Lab]).try_into().unwrap();
        assert_eq!(idle.target_flags, ["--test=lab_incidents"]);
        assert_eq!(other.target_flags, ["--test=lab_agent"]);
        assert_eq!(timing_sensitive.target_flags, ["--test=lab_healing"]);
        assert!(idle.is_mostly_idle && !timing_sensitive.is_mostly_idle);
        assert!(timing_sensitive.is_timing_sensitive() && !other.is_timing_sensitive());
    }

    /// The runner fails a smoke invocation that has run fewer tests than the whole list.
    #[test]
    fn all_smoke_tests_run_in_one_invocation() {
        let targets: Vec<_> = smoke::binaries().into_iter().map(test_target).collect();
        let [smoke] = plan(&targets, &[Tier::Smoke]).try_into().unwrap();
        assert_eq!(smoke.target_flags.len(), targets.len());
    }

    #[test]
    fn newest_tier_includes_steering_but_not_ovsdb() {
        let targets = ["lab_steering", "lab_ovsdb"].map(test_target);
        let [newest] = plan(&targets, &[Tier::Newest]).try_into().unwrap();
        assert_eq!(newest.target_flags, ["--test=lab_steering"]);
    }

    #[test]
    fn listed_binaries_and_modules_exist() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/tests");
        let read_main_rs =
            |binary: &str| fs::read_to_string(tests.join(binary).join("main.rs")).unwrap();
        let main_sources = NEWEST_OVN_BINARIES.map(read_main_rs).concat();
        for module in DEFAULT_OVN_ONLY_MODULES {
            let line = format!("\nmod {};", module.trim_end_matches(':'));
            assert_eq!(main_sources.matches(&line).count(), 1, "{module}");
        }
        for binary in MOSTLY_IDLE.iter().chain(&TIMING_SENSITIVE).chain(&LONGEST) {
            assert!(tests.join(binary).is_dir());
        }
    }

    #[test]
    fn empty_tiers_are_omitted() {
        let tiers: Vec<_> = plan(&[], <Tier as clap::ValueEnum>::value_variants())
            .into_iter()
            .map(|run| run.tier)
            .collect();
        assert_eq!(tiers, [Tier::Unit, Tier::Doc]);
    }
}
