//! Downloads only the tools needed by the selected test tiers.

use crate::{
    harness::Tier,
    lab,
    setup::{
        conda::HELM,
        trees::{BROWSER, CLIENTS, EXTRA_TOOLS, LAB_TOOLS, OVN_NEWEST, OVN_TRIXIE, Tree},
    },
    workspace::Workspace,
};

/// Downloads any missing tools for `tiers`.
pub(super) fn ensure(workspace: &Workspace, tiers: &[Tier]) -> anyhow::Result<()> {
    for tree in tiers.iter().flat_map(|tier| trees(*tier)) {
        tree.ensure(workspace)?;
    }
    if tiers.contains(&Tier::Smoke) || tiers.contains(&Tier::Lab) {
        // `NEIGHSTEER_LAB_OVN` may select another release.
        lab::fetch_selected_ovn(workspace, &[])?;
    }
    if tiers.contains(&Tier::Lab) || tiers.contains(&Tier::Newest) {
        println!("the newest OVN is {}", OVN_NEWEST.ovn_version(workspace)?);
    }
    if tiers.contains(&Tier::Lab)
        && let Err(error) = HELM.provide_to_tests(workspace)
    {
        eprintln!("warning: skipping the chart values tests: {error:#}");
    }
    Ok(())
}

/// Returns the trees that a tier needs. The default tiers use only stable releases of Debian.
fn trees(tier: Tier) -> &'static [Tree] {
    match tier {
        Tier::Unit | Tier::Doc => &[],
        Tier::Pure => &[LAB_TOOLS, CLIENTS],
        Tier::Kernel => &[LAB_TOOLS],
        // QEMU and the kernels are downloaded by the `vm` module.
        Tier::Smoke | Tier::Vm => &[LAB_TOOLS, OVN_TRIXIE],
        Tier::Lab => &[
            LAB_TOOLS,
            OVN_TRIXIE,
            OVN_NEWEST,
            CLIENTS,
            EXTRA_TOOLS,
            BROWSER,
        ],
        Tier::Newest => &[LAB_TOOLS, OVN_TRIXIE, OVN_NEWEST, CLIENTS, EXTRA_TOOLS],
    }
}
