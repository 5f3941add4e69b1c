//! Subcommand dispatch. Finds the agents, runs the subcommand's queries against them and prints the
//! merged report.

mod bundle;
mod check;
mod files;
mod neighbors;
mod recorded;
mod status;
pub(crate) mod version;
mod why;

use std::{process::ExitCode, time::Duration};

use anyhow::bail;
use neighsteer_contract::{audit::Audit, bindings::Bindings, incidents::Incidents, lists::List};

use crate::{
    api::{Api, Error},
    args::{self, Args, Command},
    clock::now_ms,
    fleet::{
        Fleet,
        agents::{self, Agent},
        port_forward_or_exec,
    },
    merge::{
        Coverage, Report, audit::AuditReport, bindings::BindingsReport, caveats,
        doctor::DoctorReport, incidents, pause::PauseReport,
    },
    output::print,
};

/// Default `--request-timeout` for commands the agent serves from memory.
const QUICK_TIMEOUT: Duration = Duration::from_secs(15);
/// Default `--request-timeout` for commands that read databases, trace frames or wait for a bridge.
const SLOW_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum response size for `bindings`, which lists every mismatched row.
const MAX_BINDINGS_MIB: usize = 256;

/// Runs the command, prints its report, and returns the exit code.
pub(crate) async fn run(args: &Args, commit: Option<&str>) -> anyhow::Result<ExitCode> {
    if let Command::Version { .. } = args.command {
        return version::run(args.output, commit);
    }

    // With `--from`, the command reads files and never contacts the cluster.
    if !args.from.is_empty() {
        if matches!(args.command, Command::Check) {
            return files::run(args);
        }
        let [path] = args.from.as_slice() else {
            bail!("--from takes one path: put the bundles into one folder, and pass that folder");
        };
        return recorded::run(args, path);
    }

    let selection = &args.selection;
    let format = args.output;
    // `pause` needs an explicit scope, whereas `resume` defaults to all nodes. For `resume`,
    // only check that `--all-nodes` is not combined with a node selection.
    let scope_check = match args.command {
        Command::Pause { all_nodes } => selection.validate_pause_scope(all_nodes),
        Command::Resume { all_nodes } if all_nodes => selection.validate_pause_scope(all_nodes),
        _ => Ok(()),
    };
    scope_check.map_err(anyhow::Error::msg)?;

    let timeout = selection.request_timeout.unwrap_or(match args.command {
        Command::Status { .. } | Command::Incidents { .. } | Command::Neighbors { .. } => {
            QUICK_TIMEOUT
        }
        _ => SLOW_TIMEOUT,
    });
    // Don't let a short per-node timeout apply to listing pods and nodes.
    let api = Api::new(&args.access, timeout.max(QUICK_TIMEOUT))?;
    if let Command::Status { wait: Some(wait) } = args.command {
        // Pods come and go during a rollout, so each attempt looks for them again.
        let attempt = async || {
            let agents = find_agents(&api, selection).await?;
            let fleet = Fleet::new(api.clone(), agents, selection, timeout).await?;
            status::run_as_gate(&fleet, &selection.selector).await
        };
        return print(format, status::wait_until_healthy(wait, attempt).await?);
    }
    // Only `why` takes a pod. For the other commands, `pod` is empty and unused.
    let (pod, agents) = if let Command::Why(why_args) = &args.command {
        why::locate(&api, selection, &why_args.pod).await?
    } else {
        (String::new(), find_agents(&api, selection).await?)
    };

    let fleet = &Fleet::new(api, agents, selection, timeout).await?;
    match &args.command {
        Command::Status { .. } => print(format, status::run(fleet).await?),
        Command::Incidents { all } => print(format, incidents(fleet, *all).await?),
        Command::Neighbors { wanted } => print(format, neighbors::run(fleet, *wanted).await?),
        Command::Why(why_args) => print(format, why::run(fleet, &pod, why_args).await?),
        Command::Check => print(format, check::run(fleet).await?),
        Command::Doctor => print(format, doctor(fleet).await?),
        Command::Audit(flags) => print(format, audit(fleet, flags).await?),
        Command::Bindings(flags) => print(format, bindings(fleet, flags).await?),
        Command::Version { .. } => version::run(format, commit),
        Command::Pause { .. } => print(format, pause_or_resume(fleet, "pause").await?),
        Command::Resume { .. } => print(format, pause_or_resume(fleet, "resume").await?),
        Command::Bundle { folder } => print(format, bundle::run(fleet, folder.as_deref()).await?),
    }
}

async fn find_agents(api: &Api, selection: &args::Selection) -> anyhow::Result<Vec<Agent>> {
    let explicit_namespace = selection
        .agent_namespace
        .as_deref()
        .or(selection.namespace.as_deref());
    let namespaces = match explicit_namespace {
        Some(namespace) => vec![namespace],
        None => agents::usual_namespaces(api, None),
    };
    agents::find(api, selection, &namespaces).await
}

async fn incidents(
    fleet: &Fleet,
    include_resolved: bool,
) -> anyhow::Result<(impl Report, Coverage)> {
    let mut arguments = vec!["incidents"];
    if include_resolved {
        arguments.push("--all");
    }
    let query = async |agent: &Agent| {
        let via_exec = async {
            let (incidents, _exit_code) = fleet.exec_json(agent, &arguments).await?;
            Ok(incidents)
        };
        port_forward_or_exec(fleet.http_get(agent, "/incidents"), via_exec).await
    };
    let mut merger = incidents::Merger::new(include_resolved);
    let merge = |agent: &Agent, answer: Incidents| {
        fleet.add_caveats(agent, caveats::for_incidents(&answer));
        merger.add(&agent.node, answer);
    };
    let coverage = fleet
        .query_each(fleet.agents_with_ovn(), query, merge)
        .await?;
    Ok((merger.finish(now_ms()), coverage))
}

async fn doctor(fleet: &Fleet) -> anyhow::Result<(DoctorReport, Coverage)> {
    let query = async |agent: &Agent| fleet.exec_json(agent, &["doctor"]).await;
    let mut report = DoctorReport::default();
    let merge = |agent: &Agent, (checks, _exit_code)| {
        report.nodes.insert(agent.node.clone(), checks);
    };
    let coverage = fleet.query_each(fleet.agents(), query, merge).await?;
    Ok((report, coverage))
}

async fn audit(fleet: &Fleet, flags: &args::BridgeArgs) -> anyhow::Result<(AuditReport, Coverage)> {
    let arguments = flags.arguments("audit");
    let query = async |agent: &Agent| {
        let (audits, exit_code): (List<Audit>, _) = fleet.exec_json(agent, &arguments).await?;
        if audits.iter().any(|audit| audit.verdict.is_none()) {
            return Err(Error::TooOld);
        }
        Ok((audits, exit_code))
    };
    let mut report = AuditReport::default();
    let merge = |agent: &Agent, (List(audits), exit_code): (List<Audit>, u8)| {
        fleet.add_caveats(agent, audits.iter().filter_map(caveats::for_audit));
        report.add(&agent.node, audits, exit_code);
    };
    let coverage = fleet
        .query_each(fleet.agents_with_ovn(), query, merge)
        .await?;
    Ok((report, coverage))
}

async fn bindings(
    fleet: &Fleet,
    flags: &args::BridgeArgs,
) -> anyhow::Result<(BindingsReport, Coverage)> {
    let arguments = flags.arguments("bindings");
    let query = async |agent: &Agent| {
        fleet
            .exec_json_streaming(agent, &arguments, MAX_BINDINGS_MIB)
            .await
    };
    let mut report = BindingsReport::default();
    let merge = |agent: &Agent, (List(bridges), exit_code): (List<Bindings>, u8)| {
        report.add(&agent.node, bridges, exit_code);
    };
    let coverage = fleet
        .query_each(fleet.agents_with_ovn(), query, merge)
        .await?;
    Ok((report, coverage))
}

/// Runs `verb` (`pause` or `resume`) on the selected nodes. DPU hosts are skipped because they
/// don't steer.
async fn pause_or_resume(fleet: &Fleet, verb: &str) -> anyhow::Result<(PauseReport, Coverage)> {
    let query = async |agent: &Agent| fleet.exec_json(agent, &[verb]).await;
    let mut report = PauseReport::default();
    let merge = |agent: &Agent, (answer, _exit_code)| {
        report.nodes.insert(agent.node.clone(), answer);
    };
    let coverage = fleet
        .query_each(fleet.agents_with_ovn(), query, merge)
        .await?;
    Ok((report, coverage))
}
