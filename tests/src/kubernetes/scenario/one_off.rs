//! The manual's command that runs `audit` on a node without an agent.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use super::{
    rollout::{IMAGE, ensure_as_before},
    scene::{KUBECTL, Scene},
};

const PAGE: &str = "docs/install.md";

pub(super) fn audit(scene: &Scene) -> Result<()> {
    let page = fs::read_to_string(PAGE).with_context(|| format!("cannot read {PAGE}"))?;
    let mut blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("console\n"));
    let block = blocks.find(|block| block.contains("run neighsteer-audit"));
    let (variables, command) = block
        .and_then(|block| block.split_once('\n'))
        .with_context(|| format!("{PAGE} has no command that runs neighsteer-audit"))?;
    let node = &scene.cluster.first()?.name;
    let user = &scene.cluster.user;
    let ran = user.attempt(&format!(
        "{variables}\nNODE={node} IMAGE={IMAGE}\n{command}"
    ))?;
    ran.printing(&["verdict: br-ex does not need steering"])?;
    let pods = user.run(&format!("{KUBECTL} get pods --output name"))?;
    ensure!(pods.is_empty(), "the command has left {pods}");
    ensure_as_before(scene, |_| true)
}
