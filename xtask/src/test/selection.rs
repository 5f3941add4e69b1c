//! Which tiers run, and why the others do not.

use clap::ValueEnum as _;

use crate::harness::Tier;

/// The tiers that run.
pub(super) struct Selection {
    pub(super) tiers: Vec<Tier>,
    /// A line for each reason why tests do not run, unless the user has chosen the tiers.
    pub(super) left_out: Vec<String>,
}

impl Selection {
    /// `missing` names the privileges that this process lacks. It narrows only the default: the launcher refuses
    /// chosen tiers that cannot run.
    pub(super) fn new(chosen: &[Tier], is_all: bool, missing: Option<&str>) -> Self {
        let mut tiers = Tier::value_variants().to_vec();
        let mut left_out = Vec::new();
        if !chosen.is_empty() {
            tiers.retain(|tier| chosen.contains(tier));
        } else if !is_all {
            if let Some(missing) = missing {
                tiers.retain(|tier| ![Tier::Kernel, Tier::Lab].contains(tier));
                left_out.push(format!(
                    "not run: the tiers kernel and lab, which need {missing}"
                ));
            }
            tiers.retain(|tier| ![Tier::Newest, Tier::Vm].contains(tier));
            left_out.push(
                "not run: the tiers newest and vm, and the classifier on arm64, which take long and need a second \
                 compiler; --all-tiers runs them"
                    .to_owned(),
            );
        }
        Self { tiers, left_out }
    }
}

#[cfg(test)]
mod tests {
    use super::{Tier::*, *};

    #[test]
    fn the_default_runs_what_the_privileges_allow_and_names_the_rest() {
        let root = Selection::new(&[], false, None);
        assert_eq!(root.tiers, [Unit, Doc, Pure, Kernel, Lab]);
        let user = Selection::new(&[], false, Some("root"));
        assert_eq!(user.tiers, [Unit, Doc, Pure]);
        assert!(user.left_out[0].ends_with("kernel and lab, which need root"));
        assert_eq!(user.left_out[1..], root.left_out);
    }

    #[test]
    fn ci_leaves_out_no_tier() {
        assert!(include_str!("../../../.ci/run").contains("\ncargo xtask test --all-tiers "));
        let all = Selection::new(&[], true, Some("root"));
        assert_eq!(all.tiers, [Unit, Doc, Pure, Kernel, Lab, Newest, Vm]);
        assert!(all.left_out.is_empty());
        assert_eq!(Selection::new(&[Vm, Unit], false, None).tiers, [Unit, Vm]);
    }
}
