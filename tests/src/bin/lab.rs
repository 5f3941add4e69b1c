//! The `neighsteer-lab` CLI. Lets developers start, inspect and stop labs by hand, and runs the
//! demo and the long-running lab tests.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::{Args, Parser, Subcommand};
use neighsteer_tests::demo::{self, Progress};
use neighsteer_tests::installed;
use neighsteer_tests::lab::{
    self, FlowSet, Lab, LabError, OvnVersion, Release, VERSION_VARIABLE, labs, remove_labs,
    remove_labs_on_signals,
};
use neighsteer_tests::report::Output;

/// Simulates a node with real OVN and N UDNs in local network namespaces.
#[derive(Debug, Parser)]
#[command(name = "neighsteer-lab", bin_name = "cargo xtask lab", version)]
struct Arguments {
    #[command(subcommand)]
    command: LabCommand,
}

#[derive(Debug, Subcommand)]
enum LabCommand {
    /// Start a lab and leave it running until `down`
    Up(UpArgs),
    /// Stop a lab, and clean up any labs whose owning process was killed
    Down(DownArgs),
    /// List the labs on this machine
    Status,
    /// Demonstrate the effect of steering in a temporary lab
    #[command(override_usage = "cargo xtask demo [OPTIONS]")]
    Demo(DemoArgs),
    /// Replay event histories on labs with and without the agent, and compare the results
    #[command(override_usage = "cargo xtask twins [OPTIONS]")]
    Twins(neighsteer_tests::twins::Options),
    /// Run a Kubernetes cluster of lab nodes, using the files prepared by `cargo xtask cluster`
    #[command(hide = true)]
    Cluster(neighsteer_tests::kubernetes::Options),
    /// Install the packages in a Debian root filesystem and test them against a lab
    #[command(hide = true)]
    Installed {
        /// The root filesystem, which may be modified
        root: PathBuf,
    },
    /// Open a shell on a lab node, with the OVS and OVN tools configured for that lab
    Shell(ShellArgs),
}

#[derive(Debug, Args)]
struct UpArgs {
    /// Number of primary UDNs, excluding the default network
    #[arg(long, default_value_t = 5)]
    udns: u16,
    /// Networks to create a pod on (0 is the default network)
    #[arg(long, value_delimiter = ',', default_value = "0,1")]
    pods: Vec<u16>,
    /// mac_binding_age_threshold in seconds
    #[arg(long, default_value_t = 300)]
    age_threshold: u32,
    /// Omit the fan-out flows
    #[arg(long)]
    base_flows: bool,
    #[command(flatten)]
    versions: Versions,
}

#[derive(Debug, Args)]
struct DemoArgs {
    /// Number of primary UDNs, excluding the default network
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    udns: u16,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    versions: Versions,
}

#[derive(Debug, Args)]
struct Versions {
    /// OVN release: 23.03 (Open vSwitch 3.1), 25.03 (Open vSwitch 3.5), or one from Debian sid or
    /// experimental, such as 26.03. `newest` selects the latest of these
    #[arg(long, value_name = "RELEASE", env = VERSION_VARIABLE, default_value_t)]
    ovn: OvnVersion,
    /// OVN-Kubernetes release to model the external bridge on
    #[arg(long, value_enum, value_name = "RELEASE", default_value_t = Release::V1_3)]
    ovnkube: Release,
}

#[derive(Debug, Args)]
struct DownArgs {
    /// Lab ID (optional if there is only one lab)
    id: Option<String>,
    /// Stop all labs that are not owned by a process
    #[arg(long, conflicts_with = "id")]
    all: bool,
}

#[derive(Debug, Args)]
struct ShellArgs {
    /// Lab ID (optional if there is only one lab)
    #[arg(long)]
    id: Option<String>,
    /// A command to run instead of a shell
    #[arg(last = true)]
    command: Vec<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Err(error) = remove_labs_on_signals() {
        eprintln!("neighsteer-lab: cannot handle signals: {error}");
        return ExitCode::FAILURE;
    }
    let result = match arguments.command {
        LabCommand::Up(up) => bring_up(&up),
        LabCommand::Down(down) => take_down(&down),
        LabCommand::Status => {
            status();
            Ok(ExitCode::SUCCESS)
        }
        LabCommand::Shell(shell) => open_shell(&shell),
        LabCommand::Demo(demo) => run_demo(&demo),
        LabCommand::Twins(options) => Ok(options.run()),
        LabCommand::Cluster(options) => Ok(options.run()),
        LabCommand::Installed { root } => {
            installed::run(&root, &mut Progress::new()).map(|()| ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("neighsteer-lab: {error}");
        ExitCode::FAILURE
    })
}

fn bring_up(up: &UpArgs) -> Result<ExitCode, LabError> {
    let lab = Lab::builder()
        .udns(up.udns)
        .pods_on_networks(up.pods.iter().copied())
        .age_threshold(up.age_threshold)
        .version(up.versions.ovn)
        .release(up.versions.ovnkube)
        .flows(if up.base_flows {
            FlowSet::Base
        } else {
            FlowSet::Legacy
        })
        .start()?;
    println!("{}", lab.directory().display());
    let state = lab.detach()?;
    eprintln!(
        "lab {} is up with OVN {} and {} UDNs; `cargo xtask lab shell --id {}` opens a shell in its node",
        state.id, state.ovn, state.udns, state.id
    );
    Ok(ExitCode::SUCCESS)
}

fn run_demo(demo: &DemoArgs) -> Result<ExitCode, LabError> {
    let report = demo::run(
        demo.udns,
        demo.versions.ovn,
        demo.versions.ovnkube,
        &mut Progress::new(),
    )?;
    match demo.output {
        Output::Text => print!("{report}"),
        Output::Json => {
            let text = serde_json::to_string_pretty(&report);
            println!("{}", text.unwrap_or_else(|error| error.to_string()));
        }
    }
    let failures = report.unmet_expectations();
    for failure in &failures {
        eprintln!("neighsteer-lab: unmet expectation: {failure}");
    }
    Ok(if failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn take_down(down: &DownArgs) -> Result<ExitCode, LabError> {
    // First sweep away the labs whose owning process has died.
    let mut removed = lab::sweep()?;
    if down.all {
        removed.extend(remove_labs(|state| state.owner.is_none())?);
    } else {
        // The sweep may already have removed the requested lab.
        let is_already_removed = match &down.id {
            Some(id) => removed.contains(id),
            None => !removed.is_empty(),
        };
        if !is_already_removed {
            let id = select_lab(down.id.as_deref())?;
            removed.extend(remove_labs(|state| state.id == id)?);
        }
    }
    for id in removed {
        eprintln!("removed lab {id}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Selects a lab that is not owned by a process. `id` may be omitted if there is exactly one.
fn select_lab(id: Option<&str>) -> Result<String, LabError> {
    let candidates: Vec<String> = labs()
        .into_iter()
        .filter(|lab| !lab.has_live_owner)
        .map(|lab| lab.state.id)
        .collect();
    match (id, candidates.as_slice()) {
        (Some(id), _) if candidates.iter().any(|candidate| candidate == id) => Ok(id.to_owned()),
        (Some(id), _) => Err(LabError::Other(format!(
            "lab {id} does not exist or is in use; see `cargo xtask lab status`"
        ))),
        (None, [only]) => Ok(only.clone()),
        (None, []) => Err(LabError::Other("no lab is up".to_owned())),
        (None, several) => Err(LabError::Other(format!(
            "several labs are up ({}); choose one with `lab shell --id ID` or `lab down ID`",
            several.join(", ")
        ))),
    }
}

fn status() {
    let labs = labs();
    if labs.is_empty() {
        eprintln!("no labs on this machine; start one with `cargo xtask lab up`");
    }
    for lab in labs {
        let state = lab.state;
        let directory = lab.directory;
        let owner = match (state.owner, lab.has_live_owner) {
            (None, _) => "up".to_owned(),
            (Some((pid, _)), true) => format!("owned by process {pid}"),
            (Some(_), false) => "left behind".to_owned(),
        };
        println!(
            "{}  {}  OVN {}, {} UDNs, pods in {:?}, {owner}",
            state.id,
            directory.display(),
            state.ovn,
            state.udns,
            state.pods,
        );
    }
}

fn open_shell(shell: &ShellArgs) -> Result<ExitCode, LabError> {
    let id = select_lab(shell.id.as_deref())?;
    let lab = Lab::attach(&id)?;
    let user_shell = std::env::var("SHELL").unwrap_or_else(|_| "/bin/sh".to_owned());
    let (program, arguments) = match shell.command.split_first() {
        Some((program, arguments)) => (program.clone(), arguments),
        None => (user_shell, &[][..]),
    };
    if shell.command.is_empty() {
        eprintln!(
            "lab {id}: neighsteer and the OVS and OVN tools are configured for this lab; `exit` leaves it running"
        );
    }

    let environment = lab.shell_environment();
    lab.link_control_sockets()?;
    let node = lab.node_netns().clone();
    // Detach first so that the lab keeps running no matter how the shell exits.
    lab.detach()?;

    let mut command: Command = node.command(&program);
    let status = command
        .args(arguments)
        .envs(environment)
        // Don't leak these variables from the build environment into the shell.
        .env_remove("LD_LIBRARY_PATH")
        .env_remove("NEIGHSTEER_SETUP")
        .status()
        .map_err(|source| LabError::Spawn { program, source })?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
