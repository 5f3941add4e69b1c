//! Checks that the running agent responds, reports no problems and uses the same settings as
//! `doctor`.

use std::{iter::once, path::Path};

use neighsteer_contract::{
    doctor::Verdict,
    health::TO_DO,
    status::{TOO_OLD, is_too_old},
};
use neighsteer_ovn::mirroring::shared_lookup::State;

use super::report::Report;
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus, finding::Finding, problems::healing_problem,
            socket::ControlError,
        },
        errors::format_error_chain,
        process::lock,
        state::StateFile,
    },
    cli::{args::agent::AgentSettings, commands::status::describe_lookup},
};

/// The result of querying the running agent's status.
pub(super) type StatusResult = Result<AgentStatus, ControlError>;

/// Whether the bridges should currently be steered. Uses the running agent's status if available.
/// Otherwise, steering is expected if the feature gate is on and the state file does not record a
/// pause.
pub(super) fn expects_steering(
    agent: &StatusResult,
    directory: &Path,
    steering_gate: bool,
) -> bool {
    match agent {
        Ok(status) => status.should_steer(),
        Err(_) => steering_gate && !StateFile::open(directory).is_ok_and(|state| state.paused()),
    }
}

pub(super) fn check(report: &mut Report, agent: &StatusResult, settings: &AgentSettings) {
    let directory = &settings.state.state_dir;
    let error = match agent {
        Ok(status) if is_too_old(status.version) => {
            return report.error("agent", TOO_OLD, "until then, use the agent's own program");
        }
        Ok(status) => return check_status(report, status, settings),
        Err(error) => error,
    };
    let message = format_error_chain(error);
    match error {
        ControlError::Connect { path, source } => {
            let message = format!("no agent answers on {}: {source}", path.display());
            report.warn(
                "agent",
                message,
                "start `neighsteer agent`, or correct --state-dir",
            );
            check_state_file(report, directory);
        }
        ControlError::Refused { .. } => report.warn("agent", message, "see the agent's log"),
        ControlError::Denied { path, source } => {
            let message = format!(
                "cannot connect to the agent on {}: {source}",
                path.display()
            );
            report.warn("agent", message, "run this as root or as the agent's user");
        }
        _ => {
            // An agent is running, but gave no usable answer.
            let pid = lock::holder_in(directory)
                .map(|pid| format!(" (pid {pid})"))
                .unwrap_or_default();
            let advice =
                format!("look at its log, kill the process{pid} and start the agent again");
            report.error("agent", message, advice);
        }
    }
}

/// Checks the state file that the next agent will start from.
fn check_state_file(report: &mut Report, directory: &Path) {
    let state = match StateFile::open(directory) {
        Ok(state) => state,
        Err(error) => {
            return report.error(
                "agent",
                format_error_chain(&error),
                "repair or remove that file",
            );
        }
    };
    if let Some(damage) = state.damage() {
        let advice = "no action is needed; the agent will repair the file at startup";
        report.warn("agent", damage, advice);
    }
    if state.paused() {
        let message = "the state file records a pause, so the next agent will not steer";
        let advice = "start the agent, then run `neighsteer resume`";
        report.warn("agent", message, advice);
    }
}

/// Lists the running agent's findings, and warns if its `--mode` or steering feature gate differs
/// from `settings`.
fn check_status(report: &mut Report, status: &AgentStatus, settings: &AgentSettings) {
    let agent_steers = status.steering_gate;
    let mode_differs = status.mode != settings.connection.host.mode;
    let gate_differs = settings
        .gates()
        .is_ok_and(|gates| gates.steering() != agent_steers);
    if mode_differs {
        let mode = status.mode;
        let message = format!("it runs in mode {mode}, but the checked settings use another mode");
        report.warn("agent", message, format!("run `doctor` with --mode {mode}"));
    }
    if gate_differs && agent_steers {
        let advice = "run `doctor` with --steer, or without flags, to check the running agent";
        report.warn(
            "agent",
            "the running agent has steering on, but the checked settings turn it off",
            advice,
        );
    } else if gate_differs {
        let advice = "run `doctor` without flags to check the running agent, or restart the \
             agent with --steer";
        report.warn(
            "agent",
            "the running agent has steering off, but the checked settings turn it on",
            advice,
        );
    }

    add_findings(report, status);
    check_bridge_features(report, status);
    if !report
        .checks
        .iter()
        .any(|check| check.check == Finding::AGENT)
    {
        report.ok("agent", "it runs; see `neighsteer status`");
    }
}

/// Adds a warning for each of the agent's findings, unless a check has already reported it.
fn add_findings(report: &mut Report, status: &AgentStatus) {
    let own_checks = report.checks.clone();
    for Finding { check, item } in status.findings() {
        let has_own_name = check != Finding::AGENT;
        let is_reported = own_checks.iter().any(|own| {
            own.verdict != Verdict::Ok
                && (item.is_same_as(&own.found) || (has_own_name && own.check == check))
        });
        if is_reported {
            continue;
        }
        if has_own_name {
            report.checks.retain(|own| own.check != check);
        }
        let details = item.details.iter().filter(|line| !line.starts_with(TO_DO));
        let found: Vec<_> = once(&item.text)
            .chain(details)
            .map(String::as_str)
            .collect();
        let advice = item.advice().unwrap_or("see `neighsteer status`");
        report.warn(check, found.join("; "), advice);
    }
}

/// Reports the state of the shared lookup and of healing on each bridge, unless it is a finding.
fn check_bridge_features(report: &mut Report, status: &AgentStatus) {
    for (bridge, lookup) in status.shared_lookup.iter().flatten() {
        if lookup.state != State::Unavailable {
            report.ok(
                format!("shared lookup on {bridge}"),
                describe_lookup(lookup),
            );
        }
    }
    for (bridge, healing) in &status.healing {
        // Some uplinks, such as those using DPDK or offload, hide their traffic from the eBPF
        // program. That is a fault only if it defeats `--heal`, and then among the problems.
        if healing_problem(status, bridge).is_none() {
            report.ok(format!("healing on {bridge}"), healing.to_string());
        }
    }
}
