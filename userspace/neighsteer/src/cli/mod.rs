//! The command-line interface. Parses arguments, dispatches to a subcommand and maps its result to
//! an exit code.

pub mod args;
pub(crate) mod bundle;
pub mod capture;
pub(crate) mod client;
pub mod commands;
pub(crate) mod databases;
pub mod output;
mod signals;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::{
    args::parse::Parsed,
    output::{
        Finding, Format,
        print::Output,
        terminal::{Terminal, print_to_stderr},
    },
};

/// How long to wait for blocking threads after a command finishes, so that a hung file read or
/// credential plugin can't keep the process alive.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Heals stale MACs, steers ARP and NDP, and explains faults on OVN-Kubernetes nodes
#[derive(Debug, Parser)]
#[command(
    name = "neighsteer",
    version,
    propagate_version = true,
    arg_required_else_help = true,
    after_help = "\
Examples:
  neighsteer agent                 observe: attach to the uplink and count
  neighsteer agent --heal          also heal stale MACs
  neighsteer agent --steer         also steer and mirror
  neighsteer stats                 what the eBPF program has counted
  neighsteer incidents             what is wrong on the external network
  neighsteer neighbors             the hosts on the external network, with their MACs
  neighsteer events                ARP and NDP events, as they happen
  neighsteer why blue 172.18.0.9   why a network cannot reach an address
  neighsteer bindings              which routers lack which binding
  neighsteer audit                 whether this node needs steering
  neighsteer doctor                whether this node has what the agent needs
  neighsteer bundle                record the node in one file, for a bug report
  neighsteer cleanup               remove neighsteer's changes from the node

Terms:
  binding   a neighbour's IP address and MAC, in OVN's table MAC_Binding
  heal      probe a neighbour that has stopped answering, and correct its MAC
  steer     send ARP and NDP to one gateway router (the source) instead of all
  mirror    give the source's bindings to the other routers (the followers)

Exit codes: 0 on success, 1 if the command found a problem, 2 if it failed (see standard error)."
)]
struct Cli {
    /// The output format
    #[arg(
        short,
        long,
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        global = true
    )]
    output: Format,
    /// The log level on standard error: off, error, warn, info, debug, trace, or a filter such as
    /// info,neighsteer::agent::bindings=trace [default: warn; the agent: info]
    #[arg(long, value_name = "FILTER", global = true, env = "NEIGHSTEER_LOG")]
    log: Option<String>,
    /// The file with the agent's settings [default: /etc/neighsteer/config.toml, if it exists]
    #[arg(long, value_name = "FILE", global = true, env = "NEIGHSTEER_CONFIG")]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
enum Command {
    /// Run the daemon: observe, heal or steer
    ///
    /// Steering sends ARP and NDP to one gateway router, the source. The other routers are its
    /// followers, and the mirror gives them its MAC bindings. Each user-defined network (UDN) has
    /// one router.
    Agent(Box<commands::agent::AgentArgs>),
    /// Show the state of the running agent
    Status(commands::status::StatusArgs),
    /// Stop steering, mirroring and healing until `resume`. The eBPF program keeps counting
    Pause(commands::pause::PauseArgs),
    /// Steer, mirror and heal again after `pause`
    Resume(commands::pause::PauseArgs),
    /// Attach the eBPF program to an interface and count its ARP and NDP
    Attach(commands::datapath::AttachArgs),
    /// Detach the eBPF program from an interface and remove its pins
    Detach(commands::datapath::DetachArgs),
    /// Show what the eBPF program has counted
    Stats(commands::datapath::StatsArgs),
    /// Classify the frames of a pcap, a pcapng or hex text
    ///
    /// Each frame gets one line: its kind, the decision of the steering flows, and anything unusual
    /// about it. The eBPF program uses the same classifier. This command needs no privilege and no
    /// kernel support.
    ///
    /// A frame that cannot be read is left out. The exit code is then 1.
    Classify(commands::classify::ClassifyArgs),
    /// Show a bridge's desired flows, or compare them with the installed ones
    Flows(commands::flows::FlowsArgs),
    /// Show which gateway routers lack a neighbour's MAC binding
    ///
    /// This command compares the router that receives ARP and NDP (the source) with the other
    /// routers (the followers).
    Bindings(commands::bindings::BindingsArgs),
    /// Show the hosts on the external network, and their MAC bindings
    ///
    /// The eBPF program counts the ARP and NDP frames of each host by the address that it claims.
    /// This command queries the running agent, and sends nothing.
    Neighbors(commands::neighbors::NeighborsArgs),
    /// Show rates, incidents and neighbours, refreshed every two seconds
    Top(commands::top::TopArgs),
    /// Show ARP and NDP events as they happen: new hosts and repairs, or every frame
    Events(commands::events::EventsArgs),
    /// Show what is wrong on the external network, how it affects pods, and what to do
    ///
    /// The running agent checks every two seconds.
    Incidents(commands::incidents::IncidentsArgs),
    /// Show which gateway routers share a bridge, and which are left out
    ///
    /// This command reads the databases once and writes nothing. If an agent is running, the output
    /// also shows how the routers resolve node IPs.
    Topology(commands::topology::TopologyArgs),
    /// Say whether each bridge needs healing or steering
    ///
    /// This command also compares each bridge that gateway routers share with OKEP-6691, which is
    /// OVN-Kubernetes' design for steering. It reads flows (with any cookie), port flags, the
    /// forwarding table and addresses, and traces ARP and Neighbor Advertisements. It sends, learns
    /// and changes nothing.
    ///
    /// A finding is a rule of OKEP-6691 that does not hold, a flow that hands neighbour or
    /// multicast traffic to several gateway routers, or a frame that needs more than Open vSwitch's
    /// limit of 4096 resubmits.
    Audit(commands::audit::AuditArgs),
    /// Show what happens to a frame: the classifier's decision and the flows that it matches
    ///
    /// Supply the frame as hex or as a capture, or build one with a flag such as --arp-reply. Open
    /// vSwitch gets the fields of the frame and never the frame itself: nothing is sent, learned or
    /// changed. The output lists the parts of the frame that have no OpenFlow field. The exit code
    /// is 1 if the decision and the flows disagree.
    Trace(Box<commands::trace::TraceArgs>),
    /// Say why a network, gateway router or pod cannot reach an address
    ///
    /// This command follows the path to the address and back. It checks the route, whether the
    /// neighbour answers, the router's binding, and the bridge's forwarding table and flows. It
    /// stops at the first thing that is wrong, and says what to do. Open incidents about the
    /// address are always listed.
    Why(Box<commands::why::WhyArgs>),
    /// Check that this node has what the agent needs
    ///
    /// This command checks the kernel, the databases, ovn-northd, the bridges and the running
    /// agent. It changes nothing. Each line is ok, warning or error, and says what to do.
    Doctor(Box<commands::doctor::DoctorArgs>),
    /// Record the node in one .tar.gz file, for a bug report or for reading elsewhere
    ///
    /// The file has the agent's status, incidents, neighbours and recent frames; the flows, ports
    /// and traces of the bridges; the database rows that neighsteer reads; versions and settings.
    /// It names networks, pods and addresses, but contains no keys or tokens. This command changes
    /// nothing on the node.
    ///
    /// `topology`, `audit`, `bindings`, `incidents` and `why` read the file with --from.
    Bundle(commands::bundle::BundleArgs),
    /// Show the agent's settings, and where each comes from
    ///
    /// A setting has the name of the agent's flag, without the leading dashes. The command line
    /// overrides the environment, and the environment overrides the file. The agent rereads the
    /// file on SIGHUP.
    Config(commands::config::ConfigArgs),
    /// Remove neighsteer's flows, port flags, FDB entries, static bindings and eBPF programs
    Cleanup(commands::cleanup::CleanupArgs),
    /// Print the version and the commit
    Version,
    /// Write man pages and shell completions
    #[command(hide = true)]
    Manual(commands::manual::ManualArgs),
    /// Print the reference of all commands as Markdown
    #[command(hide = true)]
    Reference(commands::reference::ReferenceArgs),
}

/// Runs the command line and returns its exit code. The version output has `commit`.
#[must_use]
pub fn main(commit: Option<&str>) -> ExitCode {
    let parsed = args::parse::parse(Cli::command().version(commands::version::short(commit)))
        .and_then(|parsed| Ok((Cli::from_arg_matches(&parsed.matches)?, parsed)));
    let (cli, parsed) = match parsed {
        Ok(cli_and_parsed) => cli_and_parsed,
        Err(error) => match error.downcast_ref::<clap::Error>() {
            Some(usage) => usage.exit(),
            None => return report_error(&error),
        },
    };
    // If this process is the agent, remember the settings that it was started with.
    if let Some(settings) =
        args::running_agent::supplied_settings(&parsed.command, &parsed.matches, &parsed.file)
    {
        crate::agent::messages::SETTINGS.get_or_init(|| settings);
    }

    let mut stdout = Terminal::new(std::io::stdout());
    let is_agent = matches!(cli.command, Command::Agent(_));
    let result = output::log::start(cli.log.as_deref(), cli.output, is_agent).and_then(|()| {
        for warning in &parsed.warnings {
            output::log::warn(cli.output, warning);
        }
        let mut output = Output::new(cli.output, &mut stdout);
        output.node = Some(output::node::NodeName::from_args(&parsed));
        let finding = run(&cli, &parsed, commit, &mut output)?;
        output.writer.flush()?;
        Ok(finding)
    });
    match result {
        Ok(Finding::Clean) => ExitCode::SUCCESS,
        Ok(Finding::Found) => ExitCode::from(1),
        // The reader has closed standard output, as `head` does.
        Err(_) if stdout.is_pipe_broken() => ExitCode::SUCCESS,
        Err(error) => report_error(&error),
    }
}

fn report_error(error: &anyhow::Error) -> ExitCode {
    print_to_stderr(&format!(
        "error: {}",
        crate::agent::errors::format_error_chain(error.as_ref())
    ));
    ExitCode::from(2)
}

fn run(
    cli: &Cli,
    parsed: &Parsed,
    commit: Option<&str>,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    match &cli.command {
        Command::Agent(args) => block_on(commands::agent::run(
            args,
            cli.config.as_deref(),
            &Cli::command(),
            output,
        )),
        Command::Status(args) => block_on(commands::status::run(args, output)),
        Command::Pause(args) => block_on(commands::pause::pause(args, output)),
        Command::Resume(args) => block_on(commands::pause::resume(args, output)),
        Command::Attach(args) => commands::datapath::attach(args, output),
        Command::Detach(args) => commands::datapath::detach(args, output),
        Command::Stats(args) => commands::datapath::run_stats(args, output),
        Command::Classify(args) => commands::classify::run(args, output),
        Command::Flows(args) => block_on(commands::flows::run(args, output)),
        Command::Bindings(args) => block_on(commands::bindings::run(args, output)),
        Command::Neighbors(args) => block_on(commands::neighbors::run(args, output)),
        Command::Top(args) => block_on(commands::top::run(args, output)),
        Command::Events(args) => block_on(commands::events::run(args, output)),
        Command::Incidents(args) => block_on(commands::incidents::run(args, output)),
        Command::Topology(args) => block_on(commands::topology::run(args, output)),
        Command::Audit(args) => block_on(commands::audit::run(args, output)),
        Command::Trace(args) => block_on(commands::trace::run(args, output)),
        Command::Why(args) => block_on(commands::why::run(args, output)),
        Command::Doctor(args) => block_on(commands::doctor::run(args, output)),
        Command::Bundle(args) => block_on(commands::bundle::run(args, parsed, output)),
        Command::Cleanup(args) => block_on(commands::cleanup::run(args, output)),
        Command::Config(args) => {
            commands::config::show(args, parsed, output).map(|()| Finding::Clean)
        }
        Command::Version => commands::version::run(commit, output),
        Command::Manual(args) => {
            commands::manual::write(args, &Cli::command()).map(|()| Finding::Clean)
        }
        Command::Reference(args) => {
            commands::reference::run(args, Cli::command(), &mut output.writer)?;
            Ok(Finding::Clean)
        }
    }
}

fn block_on(command: impl Future<Output = anyhow::Result<Finding>>) -> anyhow::Result<Finding> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        // Poll for events on every tick, so that busy tasks can't starve timers and sockets.
        .event_interval(1)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let result = runtime.block_on(command);
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
