//! Implements the `up`, `test`, `shell` and `down` subcommands behind `cargo xtask cluster`.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};

use super::{
    cluster::Cluster, host::HostSnapshot, record::ResourceRecord, scenario, shape::ClusterSpec,
    user::User,
};
use crate::demo::Progress;

/// Arguments for `neighsteer-lab cluster`.
#[derive(Debug, Args)]
pub struct Options {
    /// Directory containing `bin`, `images` and, for `test`, the release sources
    folder: PathBuf,
    #[command(subcommand)]
    subcommand: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    Up(ClusterSpec),
    Test {
        #[command(flatten)]
        spec: ClusterSpec,
        /// Stop at the first step that fails, and leave the cluster up
        #[arg(long)]
        keep: bool,
        /// The number of a step to run. Repeatable
        #[arg(long)]
        step: Vec<usize>,
    },
    Shell {
        #[arg(last = true)]
        command: Vec<OsString>,
    },
    Down,
}

impl Options {
    /// Runs the subcommand, and prints its error if it fails.
    #[must_use]
    pub fn run(&self) -> ExitCode {
        let folder = &self.folder;
        let result = match &self.subcommand {
            ClusterCommand::Up(spec) => up(folder, spec),
            ClusterCommand::Test { spec, keep, step } => test(folder, spec, step, *keep),
            ClusterCommand::Shell { command } => shell(folder, command),
            ClusterCommand::Down => {
                ResourceRecord::tear_down_cluster(folder).map(|()| eprintln!("the cluster is down"))
            }
        };
        match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }
}

/// Starts a cluster, cleaning up if startup fails.
fn start(folder: &Path, spec: &ClusterSpec, progress: &mut Progress) -> Result<Cluster> {
    ResourceRecord::ensure_no_cluster(folder)?;
    Cluster::start(folder, spec, progress).inspect_err(|_| {
        if let Err(error) = ResourceRecord::tear_down_cluster(folder) {
            eprintln!("warning: {error:#}");
        }
    })
}

fn up(folder: &Path, spec: &ClusterSpec) -> Result<()> {
    let mut progress = Progress::new();
    progress.begin(Cluster::STEPS);
    let cluster = start(folder, spec, &mut progress)?;
    progress.end();
    leave_up(cluster)
}

fn leave_up(cluster: Cluster) -> Result<()> {
    for node in &cluster.nodes {
        let address = node.addresses.ipv4;
        let lab = &node.lab.state().id;
        println!("{}  {address}  lab {lab}", node.name);
    }
    cluster.detach()?;
    eprintln!(
        "the cluster is up; run `cargo xtask cluster shell` to use kubectl and helm, \
         or `cargo xtask cluster down` to stop it"
    );
    Ok(())
}

fn test(folder: &Path, spec: &ClusterSpec, step_numbers: &[usize], keep: bool) -> Result<()> {
    let steps = scenario::steps(step_numbers)?;
    let before = HostSnapshot::read();
    let mut progress = Progress::new();
    progress.begin(Cluster::STEPS + steps.len() as u64);
    let cluster = start(folder, spec, &mut progress)?;
    let result = scenario::run_steps(&cluster, folder, &steps, keep, &mut progress);
    if keep {
        return leave_up(cluster).and(result);
    }
    drop(cluster);
    ResourceRecord::tear_down_cluster(folder)?;
    before.ensure_unchanged()?;
    println!("ok      this machine has the same kernel settings and folders as before");
    result
}

/// Replaces this process with a shell or command configured for the cluster. Only returns on error.
fn shell(folder: &Path, argv: &[OsString]) -> Result<()> {
    let user = User::new(
        folder,
        ResourceRecord::read(folder)?.control_plane_namespace()?,
    );
    let default = std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into());
    let (program, arguments) = argv.split_first().unwrap_or((&default, &[]));
    let error = user.command(program).args(arguments).exec();
    Err(anyhow!(error).context("cannot run nsenter to enter the cluster's namespace"))
}
