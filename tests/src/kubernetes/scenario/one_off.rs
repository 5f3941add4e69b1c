//! Tests the documented command for running a one-off `audit` on a node with no agent installed.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use super::{
    context::{KUBECTL, StepContext},
    rollout::{IMAGE, ensure_unchanged},
};

const PAGE: &str = "docs/install.md";

pub(super) fn audit(context: &StepContext) -> Result<()> {
    let page = fs::read_to_string(PAGE).with_context(|| format!("cannot read {PAGE}"))?;
    let block = page
        .split("```")
        .filter_map(|block| block.strip_prefix("console\n"))
        .find(|block| block.contains("run neighsteer-audit"));
    let (variables, command) = block
        .and_then(|block| block.split_once('\n'))
        .with_context(|| format!("{PAGE} has no command that runs neighsteer-audit"))?;
    let node = &context.cluster.first_node()?.name;
    let user = &context.cluster.user;
    let output = user.run_unchecked(&format!(
        "{variables}\nNODE={node} IMAGE={IMAGE}\n{command}"
    ))?;
    output.expect_output(&["verdict: br-ex does not need steering"])?;
    let pods = user.run(&format!("{KUBECTL} get pods --output name"))?;
    ensure!(pods.is_empty(), "leftover pods: {pods}");
    ensure_unchanged(context, |_| true)
}
