//! `cluster`: prepares binaries and images for a Kubernetes cluster, then hands over to the lab
//! binary.

mod contents;
mod last_release;
mod shape;

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{anyhow, ensure};

use self::shape::ClusterOptions;
use crate::{exec, lab, setup::trees, workspace::Workspace};

/// State file written by the lab binary. It exists while a cluster is running.
const STATE_FILE: &str = "cluster.json";

/// The subcommands of `cluster`.
#[derive(clap::Subcommand)]
pub(crate) enum Subcommand {
    /// Start a cluster and leave it running until `down`. The agent's image is loaded on its nodes,
    /// but the chart is not installed
    Up(ClusterOptions),
    /// Bring up a cluster, run the manual's commands on it, and take it down
    Test {
        #[command(flatten)]
        options: ClusterOptions,
        /// The agent of the last release, to upgrade from [default: it is built from git]
        #[arg(long, value_name = "FILE")]
        released: Option<PathBuf>,
        /// Run only these steps, by their numbers in the test's output
        #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
        steps: Vec<usize>,
        /// Stop at the first step that fails, and leave the cluster up
        #[arg(long)]
        keep: bool,
    },
    /// Open a shell in which kubectl, kubectl neighsteer and helm reach the cluster
    Shell {
        /// A command to run instead of a shell
        #[arg(last = true)]
        command: Vec<OsString>,
    },
    /// Stop the cluster, and remove its namespaces and cgroups
    Down,
}

/// Runs the subcommand. Returns only on an error, or if there is nothing to do.
pub(crate) fn run(workspace: &Workspace, subcommand: &Subcommand) -> anyhow::Result<ExitCode> {
    let dir = workspace.target.join("cluster");
    let is_up = dir.join(STATE_FILE).exists();
    let mut command = Command::new(workspace.target.join("debug").join(lab::BINARY));
    command.arg("cluster").arg(&dir);

    match subcommand {
        Subcommand::Up(options) | Subcommand::Test { options, .. } => {
            ensure!(
                !is_up,
                "a cluster is already running; stop it with `cargo xtask cluster down`"
            );
            contents::write_programs(workspace, options, &dir)?;
            trees::ensure_ovn(workspace, &options.ovn)?;
            lab::build(workspace)?;
            contents::write_images(workspace, options, &dir)?;

            if let Subcommand::Test {
                released,
                steps,
                keep,
                ..
            } = subcommand
            {
                last_release::write(workspace, released.as_deref(), &dir)?;
                command.arg("test");
                if *keep {
                    command.arg("--keep");
                }
                command.args(steps.iter().map(|step| format!("--step={step}")));
                command.current_dir(&workspace.root);
            } else {
                command.arg("up");
            }
            command.arg(format!("--nodes={}", options.nodes));
            command.arg(format!("--udns={}", options.udns));
            command.arg(format!("--ovn={}", options.ovn));
        }
        Subcommand::Shell { command: words } => {
            ensure!(
                is_up,
                "no cluster is running; start one with `cargo xtask cluster up`"
            );
            command.args(["shell", "--"]).args(words);
        }
        Subcommand::Down if is_up => {
            command.arg("down");
        }
        Subcommand::Down => {
            eprintln!("no cluster is running");
            return Ok(ExitCode::SUCCESS);
        }
    }

    // Replace this process, so that the terminal's signals reach the lab and it can clean up.
    Err(anyhow!(command.exec()).context(format!("cannot run {}", exec::command_line(&command))))
}
