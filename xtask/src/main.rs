//! The commands that build, test, package and release neighsteer. `cargo xtask --help` lists them.
#![forbid(unsafe_code)]

#[cfg(test)]
mod architecture;
mod arm64;
mod bench;
mod build_ebpf;
mod chart;
mod cluster;
mod compiler;
mod exec;
mod files;
mod fuzz;
mod harness;
mod lab;
mod links;
mod lint;
mod package;
mod progress;
mod release;
mod setup;
mod test;
mod vm;
mod workspace;

use std::{ffi::OsString, process::ExitCode};

use clap::Parser;

use crate::workspace::Workspace;

/// Sets up, builds, runs, tests and measures neighsteer.
#[derive(Parser)]
#[command(bin_name = "cargo xtask", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    subcommand: Subcommand,
}

#[derive(clap::Subcommand)]
enum Subcommand {
    /// Download the programs that the lab and the tests need
    Setup(setup::Args),
    /// Run the demo on a minimal Debian system, created in the target directory
    Fresh(setup::fresh::Args),
    /// Rebuild the eBPF objects that are committed in ebpf/objects
    BuildEbpf(build_ebpf::Args),
    /// Build the agent for arm64 nodes and DPUs
    Arm64(arm64::Args),
    /// Start, inspect and stop a lab: up, down, status, shell
    #[command(disable_help_flag = true)]
    Lab {
        /// up, down, status or shell, and their options; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<OsString>,
    },
    /// Show what steering and mirroring change, on real OVN
    #[command(disable_help_flag = true)]
    Demo {
        /// For example --udns 500 or --output json; --help lists them all
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Replay the same network events on labs with and without the agent, and compare the results
    #[command(disable_help_flag = true)]
    Twins {
        /// For example --seeds 0..200 --ovn 25.03,26.03; --help lists them all
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run a real Kubernetes cluster of lab nodes on this machine, and test the rollout on it
    #[command(subcommand)]
    Cluster(cluster::Subcommand),
    /// Run the unit and kernel tests, and one lab test for each feature
    Test(test::Args),
    /// Run the kernel tests in virtual machines with other kernels
    #[command(subcommand)]
    Vm(vm::Subcommand),
    /// Check formatting, lints, docs, dependencies, paths and links
    Lint(lint::Args),
    /// Run the benchmark scenarios, and print tables or write a page with charts
    Bench(bench::Args),
    /// Sync the Helm chart's version with the workspace, and render it into deploy/manifests
    Chart(chart::Args),
    /// Package the agent as a Debian package, an RPM and a container image
    Package(package::Args),
    /// Build all release artifacts: packages, image, chart, plugin, krew manifest and checksums
    Release(release::Args),
    /// Fuzz the parsers, with cargo-fuzz and a nightly compiler
    Fuzz(fuzz::Args),
}

fn main() -> ExitCode {
    run(Cli::parse().subcommand).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(subcommand: Subcommand) -> anyhow::Result<ExitCode> {
    let workspace = Workspace::discover()?;
    match subcommand {
        Subcommand::Setup(args) => setup::run(&workspace, &args),
        Subcommand::Fresh(args) => setup::fresh::run(&workspace, &args),
        Subcommand::BuildEbpf(args) => build_ebpf::run(&workspace, &args),
        Subcommand::Arm64(args) => arm64::run(&workspace, &args),
        Subcommand::Lab { arguments } => lab::run(&workspace, &arguments),
        Subcommand::Demo { arguments } => {
            lab::run(&workspace, &[vec!["demo".into()], arguments].concat())
        }
        Subcommand::Twins { arguments } => {
            lab::run(&workspace, &[vec!["twins".into()], arguments].concat())
        }
        Subcommand::Cluster(subcommand) => cluster::run(&workspace, &subcommand),
        Subcommand::Test(args) => test::run(&workspace, &args),
        Subcommand::Vm(args) => vm::run(&workspace, &args),
        Subcommand::Lint(args) => lint::run(&workspace, &args),
        Subcommand::Bench(args) => bench::run(&workspace, &args),
        Subcommand::Chart(args) => chart::run(&workspace, &args),
        Subcommand::Package(args) => package::run(&workspace, &args),
        Subcommand::Release(args) => release::run(&workspace, &args),
        Subcommand::Fuzz(args) => fuzz::run(&workspace, &args),
    }
}
