//! The agent that runs here, if any, and how it differs from the one that was asked about.

use std::path::Path;

use super::report::Report;
use crate::{
    agent::{
        api::{socket::ControlError, status::AgentStatus},
        chain,
        process::lock,
        state::StateFile,
    },
    cli::{args::agent::AgentSettings, commands::status},
};

/// The agent's status.
pub(super) type Answer = Result<AgentStatus, ControlError>;

/// Whether bridges are to be steered now: as the running agent was told, else as was asked.
pub(super) fn steers(agent: &Answer, directory: &Path, asked: bool) -> bool {
    match agent {
        Ok(status) => status.should_steer(),
        Err(_) => asked && !StateFile::open(directory).is_ok_and(|state| state.paused()),
    }
}

pub(super) fn check(report: &mut Report, agent: &Answer, settings: &AgentSettings) {
    let directory = &settings.state.state_dir;
    let error = match agent {
        Ok(status) => return differences(report, status, settings),
        Err(error) => error,
    };
    let found = chain(error);
    match error {
        ControlError::Connect { .. } => {
            report.warn("agent", found, "start `neighsteer agent`");
            match StateFile::open(directory) {
                Ok(state) => {
                    if let Some(damage) = state.damage() {
                        report.warn("agent", damage, "nothing: an agent that starts repairs it");
                    }
                    if state.paused() {
                        let found = "paused: an agent that starts does not steer";
                        report.warn("agent", found, "start it, then run `neighsteer resume`");
                    }
                }
                Err(error) => report.error("agent", chain(&error), "repair or remove that file"),
            }
        }
        ControlError::Refused { .. } => report.warn("agent", found, "check what it waits for"),
        ControlError::Denied { .. } => {
            report.warn("agent", found, "run this as root or as the agent's user");
        }
        _ => {
            let pid = lock::holder_in(directory).map(|pid| format!(" (pid {pid})"));
            let pid = pid.unwrap_or_default();
            let advice = format!("look at its log, end the process{pid} and start the agent again");
            report.error("agent", found, advice);
        }
    }
}

/// How the running agent differs from the one that was asked about, and what is wrong with it.
fn differences(report: &mut Report, status: &AgentStatus, settings: &AgentSettings) {
    let mode = settings.connection.host.mode;
    let is_on = status.steering_gate;
    let other_mode = Some(status.mode).filter(|it| *it != mode);
    let other_gate = settings.gates().is_ok_and(|it| it.steering() != is_on);
    if let Some(mode) = other_mode {
        let found = format!("it runs in mode {mode}");
        report.warn("agent", found, format!("use --mode {mode} here"));
    }
    if other_gate && is_on {
        let advice = "use --enable-network-segmentation --disable-udn-arp-ndp-flood here";
        report.warn("agent", "it runs with the gate on", advice);
    } else if other_gate {
        let advice = "leave the gates out here, or start the agent with them";
        report.warn("agent", "it runs with the gate off", advice);
    }
    if status.paused {
        let found = "paused: it does not steer";
        report.warn("agent", found, "`neighsteer resume` ends that");
    }
    for problem in status::problems(status) {
        report.warn("agent", problem, "see `neighsteer status`");
    }
    let modes = status.mirror.values().filter_map(|it| it.mode.as_ref());
    for warning in modes.filter_map(|it| it.warning.as_deref()) {
        report.warn("agent", warning, "restart it with --mirror auto");
    }
    if other_mode.is_none() && !other_gate {
        report.ok("agent", "it runs; see `neighsteer status`");
    }
}
