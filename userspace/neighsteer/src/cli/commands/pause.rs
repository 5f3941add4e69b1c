//! Implements `neighsteer pause` and `neighsteer resume`, which turn steering off and on in the
//! running agent. A pause persists across agent restarts.

use std::time::Duration;

use neighsteer_contract::{need::routers_beyond_limit, pause::Pause, words::count};
use neighsteer_ovn::model::rows::monitored::Database;
use tokio::time::{Instant, sleep};

use crate::{
    agent::api::{
        agent_status::AgentStatus,
        health::activity,
        socket::{Command, PauseAnswer, request_as},
    },
    cli::{
        args::connection::StateArgs,
        output::{Finding, print::Output},
    },
};

/// How long the command waits for the bridges to converge.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How often the agent's status is polled during the wait.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The flags of `neighsteer pause` and `neighsteer resume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A paused agent removes its flows, meters and scan limits, the static bindings of node IPs, and the \
no-flood flags and FDB entries that only it needs. It neither mirrors nor heals. The eBPF program \
keeps counting. The agent stays paused when it restarts, until `resume` or a reboot of the node.

Both commands wait up to 15 seconds for the change to take effect. The exit code is 1 if it has not.

Examples:
  neighsteer pause
  neighsteer resume --output json")]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// The progress of a pause or resume: whether the bridges have converged, and how many rows remain
/// to be deleted.
#[derive(Debug)]
struct Report {
    pause: Pause<String>,
    /// The agent's current activity, such as `observing`. Printed after "the agent is".
    activity: String,
    /// Whether steering is suspended because the agent cannot mirror.
    is_suspended: bool,
}

pub(crate) async fn pause(args: &PauseArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    run(args, Command::Pause, output).await
}

pub(crate) async fn resume(args: &PauseArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    run(args, Command::Resume, output).await
}

/// Pauses or resumes the agent and waits for the bridges to converge. A pause also waits for scan
/// limits and static bindings to be deleted (unless the agent uses `--keep-rows`). Returns
/// [`Finding::Found`] if this does not finish within 15 s.
///
/// # Errors
/// Fails if the agent is unreachable.
async fn run(
    args: &PauseArgs,
    command: Command,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let directory = &args.state.state_dir;
    let answer: PauseAnswer = request_as(directory, command).await?;
    if let Some(warning) = &answer.warning {
        tracing::warn!("{warning}");
    }
    let deadline = Instant::now() + TIMEOUT;
    let report = loop {
        let report = build_report(&answer, &request_as(directory, Command::Status).await?);
        if report.should_stop_waiting() || Instant::now() > deadline {
            break report;
        }
        sleep(POLL_INTERVAL).await;
    };
    output.report(&report.pause, |output| {
        writeln!(
            output,
            "{}{}",
            report.describe(),
            report.pause.cut_off_clause()
        )
    })?;
    let is_unfinished = !report.is_done();
    Ok(Finding::found_if(is_unfinished))
}

fn build_report(answer: &PauseAnswer, status: &AgentStatus) -> Report {
    // Wait for the static bindings of node IPs only if this command causes their deletion.
    let nodes = status
        .nodes
        .as_ref()
        .filter(|nodes| answer.paused && !nodes.keep_rows);
    let northbound = status.databases.get(Database::Northbound.name());
    let northbound_error = northbound
        .filter(|database| !database.connected)
        .map(|database| {
            database
                .last_error
                .as_deref()
                .unwrap_or("it is not connected")
        });
    let scan_limits_left = if !answer.paused {
        0
    } else if status.scan_limits_pending {
        // Pending limits don't appear in `limited_routers` yet, so count one to keep waiting.
        status.limited_routers.len().max(1)
    } else {
        status.limited_routers.len()
    };
    let is_steered_by_others = |bridge: &str| {
        status
            .steering
            .iter()
            .any(|it| *it.bridge == *bridge && it.standing_down)
    };
    let unsteered = status
        .groups
        .iter()
        .filter(|group| answer.paused && !is_steered_by_others(&group.bridge));

    let pause = Pause {
        networks_cut_off: unsteered
            .map(|group| routers_beyond_limit(group.followers.len() + 1))
            .sum(),
        paused: answer.paused,
        changed: answer.changed,
        settled: status.settled,
        static_bindings_left: nodes.map_or(0, |nodes| nodes.static_rows.ours),
        scan_limits_left,
        northbound_error: northbound_error.map(str::to_owned),
    };
    let activity = activity(status);
    Report {
        pause,
        activity,
        is_suspended: !status.suspended.is_empty(),
    }
}

impl Report {
    const fn is_done(&self) -> bool {
        self.pause.is_done()
    }

    /// Whether to stop waiting, either because the change is complete or because it is blocked on
    /// an unavailable database.
    const fn should_stop_waiting(&self) -> bool {
        self.is_done()
            || self.is_suspended
            || (self.pause.settled && self.pause.northbound_error.is_some())
    }

    fn describe(&self) -> String {
        let state = if self.pause.paused {
            "paused"
        } else {
            "resumed"
        };
        let remaining = [
            (self.pause.static_bindings_left, "static binding"),
            (self.pause.scan_limits_left, "scan limit"),
        ]
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, noun)| count(number, noun))
        .collect::<Vec<_>>()
        .join(" and ");
        if self.is_suspended {
            return format!("{state}, but the agent is {}", self.activity);
        }
        if !self.pause.settled {
            return format!("{state}, but a bridge has not converged yet; see `neighsteer status`");
        }
        if !remaining.is_empty() {
            return match &self.pause.northbound_error {
                Some(error) => format!(
                    "{state}, but the agent cannot delete {remaining} until the northbound database \
                     is back: {error}"
                ),
                None => format!(
                    "{state}, but the agent has not deleted {remaining} yet; see `neighsteer status`"
                ),
            };
        }
        match (self.pause.paused, self.pause.changed) {
            (true, true) => "paused: the agent is not steering, mirroring or healing".to_owned(),
            (true, false) => "the agent was already paused".to_owned(),
            (false, true) => format!("resumed: the agent is {}", self.activity),
            (false, false) => format!("the agent was not paused; it is {}", self.activity),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pause_waits_for_active_and_pending_scan_limits() {
        let paused = PauseAnswer {
            paused: true,
            changed: true,
            warning: None,
        };
        let report_with = |limited: &[&str], pending: bool| {
            let status = json!({"settled": true, "limited_routers": limited, "scan_limits_pending": pending});
            build_report(&paused, &serde_json::from_value(status).unwrap())
        };
        let active_limit = report_with(&["GR_blue"], false);
        let pending_limit = report_with(&[], true);
        let no_limit = report_with(&[], false);
        for waiting in [active_limit, pending_limit] {
            assert!(!waiting.should_stop_waiting());
            assert!(!waiting.is_done());
            assert!(waiting.describe().contains("not deleted 1 scan limit yet"));
        }
        assert!(no_limit.is_done());
    }

    #[test]
    fn pause_says_how_many_networks_are_beyond_the_resubmit_limit() {
        for (followers, paused, expected) in [(100, true, 38), (100, false, 0), (20, true, 0)] {
            let answer = PauseAnswer {
                paused,
                changed: true,
                warning: None,
            };
            let status = json!({"groups": [{"followers": vec!["GR_blue"; followers]}]});
            let pause = build_report(&answer, &serde_json::from_value(status).unwrap()).pause;
            assert_eq!(pause.networks_cut_off, expected);
            assert_eq!(
                pause.cut_off_clause().contains("about 38 networks"),
                expected > 0
            );
        }
    }

    #[test]
    fn leftover_rows_are_reported_when_northbound_is_down() {
        let status = |connected: bool, ours: u64| {
            serde_json::from_value(json!({"settled": true, "nodes": {"source": {}, "static_rows": {"ours": ours}},
                "databases": {"OVN_Northbound": {"connected": connected, "last_error": "refused"}}})).unwrap()
        };
        let paused = PauseAnswer {
            paused: true,
            changed: true,
            warning: None,
        };
        let connected = |rows_left| status(true, rows_left);
        let disconnected = |rows_left| status(false, rows_left);
        let remaining = build_report(&paused, &disconnected(7));
        assert!(remaining.should_stop_waiting());
        assert!(!remaining.is_done());
        let text = remaining.describe();
        assert!(text.contains("cannot delete 7 static bindings"), "{text}");
        assert!(text.contains("refused"), "{text}");
        assert!(!build_report(&paused, &connected(7)).should_stop_waiting());
        assert!(build_report(&paused, &disconnected(0)).is_done());
        let resumed = PauseAnswer {
            paused: false,
            changed: true,
            warning: None,
        };
        assert!(build_report(&resumed, &connected(7)).is_done());
    }
}
