//! Runs `cargo test` for a tier, and counts the results.

use std::{
    iter, num::NonZero, path::PathBuf, process::Command, sync::Mutex, thread, time::Instant,
};

use super::{Args, plan::Invocation, smoke, summary::TierResult};
use crate::{
    exec,
    harness::{OutputParser, Tier, seed},
    lab,
    workspace::Workspace,
};

/// Caps lab test parallelism. All labs share the kernel's neighbour tables, which hold 1,024
/// entries by default.
const MAX_LAB_CORES: usize = 8;

/// Settings shared by all `cargo test` invocations.
#[derive(Clone)]
pub(super) struct Runner<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) args: &'a Args,
    pub(super) seed: u64,
    /// The root file system to use with `--plain`.
    pub(super) plain_root: Option<PathBuf>,
}

impl Runner<'_> {
    /// Executes invocations from `queue` until it is empty, printing the output.
    pub(super) fn drain(
        &self,
        queue: &Mutex<impl Iterator<Item = Invocation>>,
    ) -> Vec<anyhow::Result<TierResult>> {
        let next = || queue.lock().ok()?.next();
        iter::from_fn(next).map(|run| self.run(&run)).collect()
    }

    fn run(&self, run: &Invocation) -> anyhow::Result<TierResult> {
        println!("\n== {} ==", run.tier);
        let started = Instant::now();
        let mut cargo = self.command(run);
        let mut parser = OutputParser::default();
        let mut panics = Vec::new();
        let status = exec::for_each_line(&mut cargo, |line| {
            if let Some(line) = parser.parse_line(line) {
                println!("{line}");
                if line.contains(" panicked at ") {
                    panics.push(line.trim_end_matches(':').to_owned());
                }
            }
        })?;

        let mut counts = parser.counts;
        if !status.success() && counts.failed == 0 {
            // A test binary that crashes prints no summary.
            counts.failed += 1;
            let cargo = exec::command_line(&cargo);
            println!("{cargo} exited with {status} without reporting a failed test");
        }
        if run.tier == Tier::Smoke
            && counts.failed == 0
            && counts.passed + counts.skipped < smoke::names(self.args.filter.as_deref()).len()
        {
            counts.failed += 1;
            println!("a smoke test was renamed or moved; update xtask/src/test/smoke.rs");
        }
        Ok(TierResult {
            tier: run.tier,
            counts,
            duration: started.elapsed(),
            panics,
            times: parser.times,
        })
    }

    fn command(&self, run: &Invocation) -> Command {
        let mut cargo = self.workspace.cargo();
        cargo
            .args(["test", "--workspace", "--locked", "--no-fail-fast"])
            .args(["--quiet", "--color", "never"])
            .args(&run.target_flags)
            .arg("--")
            .args(["--show-output", "--format", "pretty"])
            .arg(format!("--test-threads={}", threads(run)))
            .env("XTASK_COUNTS_SKIPS", "true")
            .env(seed::VARIABLE, self.seed.to_string());

        // `.cargo/run` unlocks this option, but rustdoc does not run under it.
        if run.tier != Tier::Doc {
            cargo.args(["-Zunstable-options", "--report-time"]);
        }
        if run.tier == Tier::Smoke {
            // An empty filter list would run every test, so add a name that matches nothing.
            cargo.args(["--exact", ""]);
            cargo.args(smoke::names(self.args.filter.as_deref()));
        } else {
            cargo.args(&self.args.filter);
        }
        for name in self.args.left_out(run.tier) {
            cargo.arg(format!("--skip={name}"));
        }
        if run.tier == Tier::Newest {
            cargo.env(lab::VERSION_VARIABLE, "newest");
        }
        if let Some(root) = &self.plain_root
            && !matches!(run.tier, Tier::Unit | Tier::Doc)
        {
            // `.cargo/run` switches to this root. insta normally finds snapshots through cargo,
            // which isn't available there.
            cargo.env("NEIGHSTEER_ROOT", root);
            cargo.env("INSTA_WORKSPACE_ROOT", &self.workspace.root);
        }
        cargo
    }
}

/// Returns the value for `--test-threads`.
fn threads(run: &Invocation) -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let lab_cores = cores.clamp(2, MAX_LAB_CORES);
    match run.tier {
        Tier::Unit | Tier::Doc | Tier::Pure => cores,
        _ if run.is_mostly_idle => lab_cores + lab_cores / 2,
        _ => lab_cores,
    }
}
