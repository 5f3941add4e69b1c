//! `cluster`: fetch and build what a Kubernetes cluster of lab nodes runs, and hand over to the lab's own binary.

mod contents;
mod former;
mod shape;

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{anyhow, ensure};

use self::shape::Shape;
use crate::{exec, lab, setup::trees, workspace::Workspace};

/// The file in which the lab's binary records a cluster that is up.
const RECORD: &str = "cluster.json";

/// What `cluster` can do.
#[derive(clap::Subcommand)]
pub(crate) enum Verb {
    /// Bring up a cluster that stays until `down`. Its nodes have the image; the chart is not installed
    Up(Shape),
    /// Bring up a cluster, run the manual's commands on it, and take it down
    Test {
        #[command(flatten)]
        shape: Shape,
        /// A folder with the agents to upgrade from, named a98ed01, 5ecc4e67, 15b93395, cc9940c3 and ca3b8118 [default: they are built from git]
        #[arg(long, value_name = "FOLDER")]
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
    /// End the cluster, and remove its namespaces and cgroups
    Down,
}

/// Runs the verb; returns only with an error, or if there is nothing to do.
pub(crate) fn run(workspace: &Workspace, verb: &Verb) -> anyhow::Result<ExitCode> {
    let folder = workspace.target.join("cluster");
    let is_up = folder.join(RECORD).exists();
    let mut command = Command::new(workspace.target.join("debug").join(lab::LAB));
    command.arg("cluster").arg(&folder);
    match verb {
        Verb::Up(shape) | Verb::Test { shape, .. } => {
            ensure!(
                !is_up,
                "a cluster is up; `cargo xtask cluster down` ends it"
            );
            contents::write_programs(workspace, shape, &folder)?;
            trees::ensure_ovn(workspace, &shape.ovn)?;
            lab::build(workspace)?;
            contents::write_images(workspace, shape, &folder)?;
            if let Verb::Test {
                released,
                steps,
                keep,
                ..
            } = verb
            {
                former::write(workspace, released.as_deref(), &folder)?;
                command.arg("test").args(keep.then_some("--keep"));
                command.args(steps.iter().map(|step| format!("--step={step}")));
                command.current_dir(&workspace.root);
            } else {
                command.arg("up");
            }
            command.arg(format!("--nodes={}", shape.nodes));
            command.arg(format!("--udns={}", shape.udns));
            command.arg(format!("--ovn={}", shape.ovn));
        }
        Verb::Shell { command: words } => {
            ensure!(
                is_up,
                "no cluster is up; `cargo xtask cluster up` starts one"
            );
            command.args(["shell", "--"]).args(words);
        }
        Verb::Down if is_up => {
            command.arg("down");
        }
        Verb::Down => {
            eprintln!("no cluster is up");
            return Ok(ExitCode::SUCCESS);
        }
    }
    // In this process's place: the terminal's signals are for the cluster, which cleans up after itself.
    Err(anyhow!(command.exec()).context(format!("cannot run {}", exec::shown(&command))))
}
