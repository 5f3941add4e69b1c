//! `neighsteer pause` and `neighsteer resume`: a switch at run time, kept for later runs.

use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::{
    agent::api::{
        socket::{Command, PauseAnswer, request_as},
        status::AgentStatus,
    },
    cli::{
        args::connection::StateArgs,
        output::{Finding, Output},
    },
    rows::Database,
};

/// How long the bridges may take to follow.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How often the agent is asked meanwhile.
const POLL: Duration = Duration::from_millis(20);

/// The flags of `neighsteer pause` and `neighsteer resume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A paused agent removes its flows and meters, and the no-flood flags and FDB entries that only it needs. It mirrors nothing
and deletes scan limits and the static bindings of node IPs. The datapath goes on counting. The agent stays paused when
it restarts, until `resume` or a reboot of the node.

Examples:
  neighsteer pause
  neighsteer resume --output json")]
pub struct PauseArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// What came of it.
#[derive(Debug, Serialize)]
struct Report {
    paused: bool,
    changed: bool,
    /// Whether every bridge has followed.
    settled: bool,
    /// Static bindings of node IPs that are still there although the agent is paused.
    static_bindings_left: usize,
    /// Why they are.
    northbound_error: Option<String>,
}

/// Pauses or resumes, and waits until every bridge has followed and the static bindings have gone;
/// [`Finding::Found`] where that is not so in time (`neighsteer status` says what).
///
/// # Errors
/// If no agent answers.
pub(crate) async fn run(
    args: &PauseArgs,
    pause: bool,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let directory = &args.state.state_dir;
    let command = match pause {
        true => Command::Pause,
        false => Command::Resume,
    };
    let answer: PauseAnswer = request_as(directory, command).await?;
    if let Some(warning) = &answer.warning {
        tracing::warn!("{warning}");
    }
    let deadline = Instant::now() + TIMEOUT;
    let report = loop {
        let report = report(&answer, &request_as(directory, Command::Status).await?);
        if report.is_final() || Instant::now() > deadline {
            break report;
        }
        sleep(POLL).await;
    };
    output.report(&report, |output| writeln!(output, "{}", report.describe()))?;
    Ok(Finding::if_any(!report.is_done()))
}

fn report(answer: &PauseAnswer, status: &AgentStatus) -> Report {
    let nodes = status
        .nodes
        .as_ref()
        .filter(|it| answer.paused && !it.keep_rows);
    let northbound = status.databases.get(Database::Northbound.name());
    Report {
        paused: answer.paused,
        changed: answer.changed,
        settled: status.settled,
        static_bindings_left: nodes.map_or(0, |it| it.static_rows.ours),
        northbound_error: northbound.filter(|it| !it.connected).map(|it| {
            let error = it.last_error.as_deref();
            error.unwrap_or("it is not connected").to_owned()
        }),
    }
}

impl Report {
    fn is_done(&self) -> bool {
        self.settled && self.static_bindings_left == 0
    }

    /// Whether waiting any longer is of use.
    fn is_final(&self) -> bool {
        self.settled && (self.static_bindings_left == 0 || self.northbound_error.is_some())
    }

    fn describe(&self) -> String {
        let state = match (self.paused, self.changed) {
            (true, true) => "paused: the agent steers no bridge and mirrors nothing",
            (true, false) => "the agent was paused already",
            (false, true) => "resumed: the agent steers and mirrors as the gates say",
            (false, false) => "the agent was not paused",
        };
        match (self.static_bindings_left, &self.northbound_error) {
            _ if !self.settled => {
                let state = if self.paused { "paused" } else { "resumed" };
                format!("{state}, but a bridge has not followed yet: see `neighsteer status`")
            }
            (0, _) => state.to_owned(),
            (left, Some(error)) => format!(
                "{state}; {left} static bindings stay until the northbound database is back: {error}"
            ),
            (left, None) => {
                format!("{state}; {left} static bindings are still there, see `neighsteer status`")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_that_stay_because_the_northbound_database_is_away_are_said() {
        let status = |connected: bool, ours: u64| {
            serde_json::from_value(json!({"settled": true, "nodes": {"source": {}, "static_rows": {"ours": ours}},
                "databases": {"OVN_Northbound": {"connected": connected, "last_error": "refused"}}})).unwrap()
        };
        let paused = PauseAnswer {
            paused: true,
            changed: true,
            warning: None,
        };
        let left = report(&paused, &status(false, 7));
        assert!(left.is_final() && !left.is_done());
        let text = left.describe();
        assert!(text.contains("7 static bindings stay"), "{text}");
        assert!(text.contains("refused"), "{text}");
        assert!(!report(&paused, &status(true, 7)).is_final());
        assert!(report(&paused, &status(false, 0)).is_done());
        let resumed = PauseAnswer {
            paused: false,
            changed: true,
            warning: None,
        };
        assert!(report(&resumed, &status(true, 7)).is_done());
    }
}
