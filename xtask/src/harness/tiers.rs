//! Which test belongs to which tier: by what cargo lists, and the prefix of the binary's name.

use std::fmt;

use crate::workspace::Target;

/// Tests that need the same things, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Tier {
    /// The tests inside the crates: nothing but the compiler
    Unit,
    /// The examples in the documentation
    Doc,
    /// Integration tests without daemons or privilege
    Pure,
    /// Integration tests against this machine's kernel (kernel_*)
    Kernel,
    /// Integration tests against real OVS and OVN (lab_*, released)
    Lab,
    /// The labs of steering, mirroring and incidents again, on the OVN of Debian's sid
    Newest,
    /// The kernel tier again, and tests of the kernel's own Open vSwitch datapath (vm_*), in virtual
    /// machines with other kernels
    Vm,
}

/// Prefixes of the binaries whose tests start real daemons.
const LAB_PREFIXES: [&str; 2] = ["lab_", "released"];

/// The binaries that run on the newest OVN too. `lab_healing`, `lab_resolving` and the demo choose that OVN themselves.
const ON_NEWEST: [&str; 3] = ["lab_agent", "lab_incidents", "lab_steering"];

/// The modules of [`ON_NEWEST`] that run only on the default OVN.
pub(crate) const NOT_ON_NEWEST: [&str; 2] = ["dpu::", "topology::"];

/// Binaries whose tests mostly wait for timers of OVN and of the agent: half of the labs' time, and little of their work.
pub(crate) const WAITING: [&str; 2] = ["--test=lab_incidents", "--test=lab_mirroring"];

/// Binaries whose tests need replies within milliseconds, or a flood at full rate. They start after the other labs.
pub(crate) const TIMED: [&str; 2] = ["--test=lab_healing", "--test=lab_resolving"];

impl Tier {
    /// The tier of an integration test's binary.
    pub(crate) fn of(test: &str) -> Self {
        if test.starts_with("kernel_") {
            Self::Kernel
        } else if test.starts_with("vm_") {
            Self::Vm
        } else if LAB_PREFIXES.iter().any(|prefix| test.starts_with(prefix)) {
            Self::Lab
        } else {
            Self::Pure
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// One call of `cargo test`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// The tier that the call runs.
    pub(crate) tier: Tier,
    /// cargo's arguments that select the tier's tests.
    pub(crate) selection: Vec<String>,
}

impl Run {
    /// Takes these binaries out, as a call of their own.
    pub(crate) fn take(&mut self, binaries: &[&str]) -> Option<Self> {
        let taken = self
            .selection
            .extract_if(.., |flag| binaries.contains(&flag.as_str()));
        let tier = self.tier;
        let selection: Vec<_> = taken.collect();
        if !selection.is_empty() {
            Some(Self { tier, selection })
        } else {
            None
        }
    }
}

/// The calls of `cargo test` for these tiers. A tier without a test gets none.
pub(crate) fn plan(targets: &[Target], tiers: &[Tier]) -> Vec<Run> {
    tiers
        .iter()
        .map(|&tier| Run {
            tier,
            selection: match tier {
                Tier::Unit => unit_tests(targets),
                Tier::Doc => vec!["--doc".to_owned()],
                Tier::Pure | Tier::Kernel | Tier::Lab => integration_tests(targets, tier),
                Tier::Newest => ON_NEWEST
                    .iter()
                    .filter(|name| targets.iter().any(|target| target.name == **name))
                    .map(|name| format!("--test={name}"))
                    .collect(),
                // No call of cargo's: see `vm`.
                Tier::Vm => Vec::new(),
            },
        })
        .filter(|run| !run.selection.is_empty())
        .collect()
}

/// cargo's arguments for the unit tests. Not `--bins`, which would build the programs without tests again.
fn unit_tests(targets: &[Target]) -> Vec<String> {
    let programs = targets
        .iter()
        .filter(|target| target.is("bin") && target.is_tested)
        .map(|target| format!("--bin={}", target.name));
    ["--lib".to_owned()].into_iter().chain(programs).collect()
}

fn integration_tests(targets: &[Target], tier: Tier) -> Vec<String> {
    targets
        .iter()
        .filter(|target| target.is("test") && Tier::of(&target.name) == tier)
        .map(|target| format!("--test={}", target.name))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn test_file(name: &str) -> Target {
        Target {
            name: name.to_owned(),
            kind: vec!["test".to_owned()],
            is_tested: true,
        }
    }

    #[test]
    fn programs_without_tests_are_not_built_for_them() {
        let mut programs = ["xtask", "bench"].map(test_file);
        for program in &mut programs {
            program.kind = vec!["bin".to_owned()];
            program.is_tested = program.name == "xtask";
        }
        let [unit] = plan(&programs, &[Tier::Unit]).try_into().unwrap();
        assert_eq!(unit.selection, ["--lib", "--bin=xtask"]);
    }

    #[test]
    fn a_test_file_is_taken_up_by_its_prefix_alone() {
        let targets = ["cli", "kernel_verdicts", "lab_fan_out", "released"].map(test_file);
        let selections: Vec<_> = plan(&targets, &[Tier::Pure, Tier::Lab])
            .into_iter()
            .map(|run| (run.tier, run.selection.join(" ")))
            .collect();
        assert_eq!(
            selections,
            [
                (Tier::Pure, "--test=cli".to_owned()),
                (Tier::Lab, "--test=lab_fan_out --test=released".to_owned()),
            ]
        );
    }

    #[test]
    fn steering_runs_on_the_newest_ovn_too_and_the_ovsdb_client_does_not() {
        let targets = ["lab_steering", "lab_ovsdb"].map(test_file);
        let [newest] = plan(&targets, &[Tier::Newest]).try_into().unwrap();
        assert_eq!(newest.selection, ["--test=lab_steering"]);
    }

    #[test]
    fn the_binaries_and_modules_that_are_named_here_exist() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/tests");
        let main = |binary: &str| fs::read_to_string(tests.join(binary).join("main.rs")).unwrap();
        let on_newest = ON_NEWEST.map(main).concat();
        for module in NOT_ON_NEWEST {
            let line = format!("\nmod {};", module.trim_end_matches(':'));
            assert_eq!(on_newest.matches(&line).count(), 1, "{module}");
        }
        for flag in WAITING {
            assert!(tests.join(flag.trim_start_matches("--test=")).is_dir());
        }
    }

    #[test]
    fn a_tier_without_a_test_file_is_left_out() {
        let tiers: Vec<_> = plan(&[], <Tier as clap::ValueEnum>::value_variants())
            .into_iter()
            .map(|run| run.tier)
            .collect();
        assert_eq!(tiers, [Tier::Unit, Tier::Doc]);
    }
}
