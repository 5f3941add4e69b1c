//! `setup`: downloads the tools used by the lab and tests. Compilers are installed on demand by
//! other subcommands.

mod archive;
mod cached_folder;
pub(crate) mod conda;
pub(crate) mod fresh;
pub(crate) mod kernels;
pub(crate) mod kubernetes;
pub(crate) mod packages;
mod toolchain;
pub(crate) mod tools;
pub(crate) mod trees;
mod wrappers;

use std::process::ExitCode;

use anyhow::ensure;

use crate::workspace::Workspace;

pub(crate) use self::{
    archive::has_debian_apt,
    toolchain::{Toolchain, clippy, toolchain},
};

/// Arguments of `setup`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// List missing downloads without fetching them, and fail if there are any
    #[arg(long)]
    check: bool,
}

/// Runs the subcommand.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    if args.check {
        let missing: Vec<_> = trees::FOR_SETUP
            .iter()
            .map(|tree| tree.describe_if_missing(workspace))
            .chain([kernels::describe_if_missing(workspace)])
            .flatten()
            .collect();
        ensure!(
            missing.is_empty(),
            "missing: {}; cargo xtask setup fetches it",
            missing.join("; ")
        );
    } else {
        for tree in trees::FOR_SETUP {
            tree.ensure(workspace)?;
        }
        for kernel in kernels::Kernel::DEFAULT {
            kernels::ensure(workspace, kernel)?;
        }
    }
    eprintln!("✓ all tools for the lab, tests and VMs are available");
    Ok(ExitCode::SUCCESS)
}
