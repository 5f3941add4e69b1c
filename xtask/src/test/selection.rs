//! Selects the tiers (groups of tests) to run, and explains what is left out.

use clap::ValueEnum as _;

use super::Args;
use crate::harness::Tier;

/// The tiers to run.
pub(super) struct Selection {
    pub(super) tiers: Vec<Tier>,
    /// One line for each group of tests that the default selection leaves out.
    pub(super) skip_notices: Vec<String>,
}

impl Selection {
    /// Selects the tiers. What the machine lacks only affects the default selection, because the
    /// launcher rejects explicitly requested tiers that cannot run.
    pub(super) fn new(args: &Args, missing_privileges: Option<&str>, is_debian: bool) -> Self {
        if !args.all_tiers && args.tier.is_empty() {
            return Self::with_default_tiers(args.filter.is_some(), missing_privileges, is_debian);
        }
        let mut tiers = Tier::value_variants().to_vec();
        tiers.retain(|tier| args.all_tiers || args.tier.contains(tier));
        // The lab tier includes the smoke tests.
        if tiers.contains(&Tier::Lab) {
            tiers.retain(|tier| *tier != Tier::Smoke);
        }
        Self {
            tiers,
            skip_notices: Vec::new(),
        }
    }

    fn with_default_tiers(
        has_filter: bool,
        missing_privileges: Option<&str>,
        is_debian: bool,
    ) -> Self {
        let mut tiers = vec![Tier::Unit, Tier::Doc, Tier::Pure];
        let mut skip_notices = Vec::new();
        if !is_debian {
            tiers.retain(|tier| *tier != Tier::Pure);
            skip_notices.push(
                "skipping the pure, kernel, smoke and lab tiers, which need Debian's packages; \
                 install podman or docker, and run this command as root"
                    .to_owned(),
            );
        } else if let Some(missing) = missing_privileges {
            skip_notices.push(format!(
                "skipping the kernel, smoke and lab tiers, which need {missing}; \
                 `cargo xtask test --tier kernel,smoke` says how to run them"
            ));
        } else if has_filter {
            tiers.extend([Tier::Kernel, Tier::Lab]);
        } else {
            tiers.extend([Tier::Kernel, Tier::Smoke]);
            skip_notices.push(
                "skipping all but one lab test per feature; use --tier lab to run them all"
                    .to_owned(),
            );
        }
        skip_notices.push(
            "skipping tests on the newest OVN, other kernels in virtual machines, and arm64; \
             use --all-tiers to run everything"
                .to_owned(),
        );
        Self {
            tiers,
            skip_notices,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{Tier::*, *};

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn select(line: &str, missing_privileges: Option<&str>) -> Selection {
        Selection::new(
            &Cli::parse_from(line.split(' ')).args,
            missing_privileges,
            true,
        )
    }

    #[test]
    fn default_tiers_depend_on_privileges_and_debian() {
        let root = select("test", None);
        assert_eq!(root.tiers, [Unit, Doc, Pure, Kernel, Smoke]);
        assert!(root.skip_notices[0].contains("--tier lab"));

        let user = select("test", Some("root"));
        assert_eq!(user.tiers, [Unit, Doc, Pure]);
        assert!(user.skip_notices[0].contains("which need root"));
        assert!(user.skip_notices[1].contains("--all-tiers"));

        let fedora = Selection::new(&Cli::parse_from(["test"]).args, None, false);
        assert_eq!(fedora.tiers, [Unit, Doc]);
    }

    #[test]
    fn filter_searches_all_lab_tests() {
        assert!(select("test --filter why::", None).tiers.contains(&Lab));
    }

    #[test]
    fn explicit_tiers_run_in_standard_order() {
        assert_eq!(select("test --tier vm,unit", None).tiers, [Unit, Vm]);
    }

    #[test]
    fn gate_searches_histories_of_two_steps() {
        let settings = include_str!("../../../.ci/steps.sh");
        assert!(settings.contains("\nexport NEIGHSTEER_TEST_STEPS=2\n"));
    }

    #[test]
    fn full_run_has_every_test() {
        assert!(include_str!("../../../.ci/full").contains(" cargo xtask test --all-tiers "));
        let all = select("test --all-tiers", None);
        assert_eq!(all.tiers, [Unit, Doc, Pure, Kernel, Lab, Newest, Vm]);
        assert!(all.skip_notices.is_empty());
    }
}
