//! Manual control of a lab: `neighsteer-lab up|down|status|shell|demo`.

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use neighsteer_tests::demo::{self, Progress};
use neighsteer_tests::installed;
use neighsteer_tests::lab::{
    self, FlowSet, Lab, LabError, OvnVersion, Release, VERSION_VARIABLE, labs, remove_labs,
    remove_labs_on_signals,
};
use neighsteer_tests::report::Output;
use neighsteer_tests::soak;

/// A node with real OVN and N UDNs in network namespaces of this machine.
#[derive(Debug, Parser)]
#[command(name = "neighsteer-lab", bin_name = "cargo xtask lab", version)]
struct Arguments {
    #[command(subcommand)]
    command: LabCommand,
}

#[derive(Debug, Subcommand)]
enum LabCommand {
    /// Bring a lab up that stays until `down`
    Up(Up),
    /// End a lab and remove what labs left whose owner was killed
    Down(Down),
    /// List the labs on this machine
    Status,
    /// Show what steering changes, in a lab that comes and goes with it
    #[command(override_usage = "cargo xtask demo [OPTIONS]")]
    Demo(Demo),
    /// Play histories on labs with and without the agent, and compare them
    #[command(override_usage = "cargo xtask twins [OPTIONS]")]
    Twins(neighsteer_tests::twins::Options),
    /// Run a Kubernetes cluster of lab nodes, with what `cargo xtask cluster` has prepared
    #[command(hide = true)]
    Cluster(neighsteer_tests::kubernetes::Options),
    /// Keep two healthy labs busy, one observed and one steered, and report each alarm
    Soak(Soak),
    /// Install the packages of a Debian's root in it, beside a lab
    #[command(hide = true)]
    Installed {
        /// The root, which may be changed
        root: PathBuf,
    },
    /// Open a shell in a lab's node, with OVS's and OVN's tools directed to it
    Shell(Shell),
}

#[derive(Debug, Args)]
struct Up {
    /// Primary UDNs besides the default network
    #[arg(long, default_value_t = 5)]
    udns: u16,
    /// Networks that get a pod; 0 is the default network
    #[arg(long, value_delimiter = ',', default_value = "0,1")]
    pods: Vec<u16>,
    /// mac_binding_age_threshold in seconds
    #[arg(long, default_value_t = 300)]
    age_threshold: u32,
    /// Leave the fan-out flows out
    #[arg(long)]
    base_flows: bool,
    #[command(flatten)]
    versions: Versions,
}

#[derive(Debug, Args)]
struct Demo {
    /// Primary UDNs besides the default network
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    udns: u16,
    /// How to print the figures
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    versions: Versions,
}

#[derive(Debug, Args)]
struct Soak {
    /// How long
    #[arg(long, default_value_t = 30)]
    minutes: u16,
    #[command(flatten)]
    versions: Versions,
}

#[derive(Debug, Args)]
struct Versions {
    /// OVN 23.03 with Open vSwitch 3.1, 25.03 with 3.5, or a release that Debian's sid or experimental has, such as
    /// 26.03; `newest` is sid's
    #[arg(long, value_name = "RELEASE", env = VERSION_VARIABLE, default_value_t)]
    ovn: OvnVersion,
    /// The release of OVN-Kubernetes whose external bridge the lab has
    #[arg(long, value_enum, value_name = "RELEASE", default_value_t = Release::LATEST)]
    ovnkube: Release,
}

#[derive(Debug, Args)]
struct Down {
    /// The lab's ID; may be left out when there is one
    id: Option<String>,
    /// All labs that no process owns
    #[arg(long, conflicts_with = "id")]
    all: bool,
}

#[derive(Debug, Args)]
struct Shell {
    /// The lab's ID; may be left out when there is one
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
        LabCommand::Soak(soak) => Ok(run_soak(&soak)),
        LabCommand::Installed { root } => {
            installed::run(&root, &mut Progress::new()).map(|()| ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("neighsteer-lab: {error}");
        ExitCode::FAILURE
    })
}

fn run_soak(soak: &Soak) -> ExitCode {
    let time = Duration::from_mins(soak.minutes.into());
    let run = |(steers, name): (bool, &str)| {
        let report = soak::run(
            soak.versions.ovn,
            soak.versions.ovnkube,
            steers,
            time,
            |alarm| println!("{name}, {alarm}"),
        );
        let report = report.inspect_err(|error| eprintln!("neighsteer-lab: {name}: {error:#}"));
        report.is_ok_and(|report| {
            let rounds = report.rounds;
            let pings = report.pings;
            let alarms = report.alarms.len();
            println!("{name}: {rounds} rounds of commands, {pings} pings, {alarms} alarms");
            alarms == 0
        })
    };
    let is_quiet = thread::scope(|scope| {
        let observed = scope.spawn(|| run((false, "observing")));
        run((true, "steering")) & observed.join().unwrap_or_default()
    });
    ExitCode::from(u8::from(!is_quiet))
}

fn bring_up(up: &Up) -> Result<ExitCode, LabError> {
    let lab = Lab::builder()
        .udns(up.udns)
        .pods(up.pods.iter().copied())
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

fn run_demo(demo: &Demo) -> Result<ExitCode, LabError> {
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
    let broken = report.unmet_expectations();
    for promise in &broken {
        eprintln!("neighsteer-lab: not as promised: {promise}");
    }
    Ok(if broken.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn take_down(down: &Down) -> Result<ExitCode, LabError> {
    let mut removed = lab::sweep()?;
    if down.all {
        removed.extend(remove_labs(|state| state.owner.is_none())?);
    } else {
        // The sweep may already have removed the requested lab.
        let done = match &down.id {
            Some(id) => removed.contains(id),
            None => !removed.is_empty(),
        };
        if !done {
            let id = choose(down.id.as_deref())?;
            removed.extend(remove_labs(|state| state.id == id)?);
        }
    }
    for id in removed {
        eprintln!("lab {id} is gone");
    }
    Ok(ExitCode::SUCCESS)
}

/// The lab with this ID, or the only one that no process owns.
fn choose(id: Option<&str>) -> Result<String, LabError> {
    let candidates: Vec<String> = labs()
        .into_iter()
        .filter(|(_, _, owned)| !owned)
        .map(|(state, ..)| state.id)
        .collect();
    match (id, candidates.as_slice()) {
        (Some(id), _) if candidates.iter().any(|candidate| candidate == id) => Ok(id.to_owned()),
        (Some(id), _) => Err(LabError::Other(format!(
            "no lab {id} that could be taken; `cargo xtask lab status` lists them"
        ))),
        (None, [only]) => Ok(only.clone()),
        (None, []) => Err(LabError::Other("no lab is up".to_owned())),
        (None, several) => Err(LabError::Other(format!(
            "which lab? {} are up: name one, as in `lab shell --id ID` or `lab down ID`",
            several.join(", ")
        ))),
    }
}

fn status() {
    let labs = labs();
    if labs.is_empty() {
        eprintln!("no lab is on this machine; `cargo xtask lab up` brings one up");
    }
    for (state, directory, owned) in labs {
        let owner = match (state.owner, owned) {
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

fn open_shell(shell: &Shell) -> Result<ExitCode, LabError> {
    let id = choose(shell.id.as_deref())?;
    let lab = Lab::attach(&id)?;
    let default = std::env::var("SHELL").unwrap_or_else(|_| "/bin/sh".to_owned());
    let (program, arguments) = match shell.command.split_first() {
        Some((program, arguments)) => (program.clone(), arguments),
        None => (default, &[][..]),
    };
    if shell.command.is_empty() {
        eprintln!(
            "lab {id}: neighsteer and the tools of Open vSwitch and OVN speak to it; `exit` leaves it up"
        );
    }
    let environment = lab.shell_environment();
    lab.link_control_sockets()?;
    let node = lab.node_netns().clone();
    // The lab stays when the shell ends, however it ends.
    lab.detach()?;
    let mut command: Command = node.command(&program);
    let status = command
        .args(arguments)
        .envs(environment)
        // The build that started this program has set these variables.
        .env_remove("LD_LIBRARY_PATH")
        .env_remove("NEIGHSTEER_SETUP")
        .status()
        .map_err(|source| LabError::Spawn { program, source })?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
