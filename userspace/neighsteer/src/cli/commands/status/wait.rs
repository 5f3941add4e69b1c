//! Implements `status --wait`, the gate of a rollout: the agent must work as its settings' file
//! says now, whatever is wrong on the network.

use std::{path::Path, time::Duration};

use neighsteer_contract::health::{
    Health, Item, Kind, Level, SettingsState, WAIT_IGNORES_INCIDENTS,
};
use tokio::time::{Instant, sleep};

use crate::{
    agent::api::{
        agent_status::AgentStatus,
        finding::Finding,
        socket::{Command, ControlError, request_as},
        warnings::settings_warnings,
    },
    cli::client::answer::Answer,
};

/// How often `--wait` asks the agent.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns what keeps the gate from passing.
fn obstacle(status: &AgentStatus) -> Option<Item<String>> {
    let not_ready = || Some(Finding::new(Kind::Problem, status.not_ready_reason()?));
    let finding = settings_warnings(status)
        .next()
        .or_else(|| status.findings().find(|it| it.item.kind == Kind::Problem))
        .or_else(not_ready);
    finding.map(|finding| finding.item)
}

/// Whether the file's settings will not apply until someone acts.
fn is_rejected(status: &AgentStatus) -> bool {
    status.settings.as_ref().is_some_and(|settings| {
        [SettingsState::Refused, SettingsState::Invalid].contains(&settings.state)
    })
}

/// Returns the first status that is healthy or has rejected settings, or else the last answer once
/// `timeout` has passed.
pub(super) async fn wait_until_healthy(
    state_dir: &Path,
    timeout: Duration,
) -> Result<Answer<AgentStatus>, ControlError> {
    let deadline = Instant::now() + timeout;
    let mut was_rejected = false;
    loop {
        let answer: Result<Answer<AgentStatus>, _> = request_as(state_dir, Command::Status).await;
        // A rejection must be seen twice, since the first answer can overtake a new SIGHUP.
        let is_rejected = answer.as_ref().is_ok_and(|status| is_rejected(status));
        let is_final = match &answer {
            Ok(status) => obstacle(status).is_none() || (was_rejected && is_rejected),
            Err(error) => matches!(error, ControlError::Denied { .. }),
        };
        if is_final || Instant::now() >= deadline {
            return answer;
        }
        was_rejected = is_rejected;
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the health as `--wait` judges it, so that the first line explains the exit code.
pub(super) fn health_after_wait(status: &AgentStatus, seconds: u64) -> Health<String> {
    let mut health = status.health();
    if let Some(obstacle) = obstacle(status) {
        let items = &mut health.items.kept;
        let listed = items.iter().position(|item| item.text == obstacle.text);
        let first = listed.map_or(obstacle, |index| items.remove(index));
        items.insert(0, first);
        health.level = Level::NotOk;
        if !is_rejected(status) {
            health.summary = format!("{}; it is not healthy after {seconds} s", health.summary);
        }
    } else if health.level == Level::NotOk {
        health.level = Level::Warning;
        health.summary.push_str(WAIT_IGNORES_INCIDENTS);
    }
    if status.settings.is_none() {
        health
            .summary
            .push_str("; it is too old to say whether it has loaded the settings in its file");
    }
    health
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::tests::parse_status, *};

    #[test]
    fn waiting_ignores_incidents_and_names_the_fault_of_the_agent() {
        let reloading = json!({ "state": "reloading", "reason": "it reloads" });
        for (field, value, statement) in [
            ("paused", json!(true), "WARNING: no link"),
            (
                "settled",
                json!(false),
                "NOT OK: a bridge has not converged",
            ),
            (
                "suspended",
                json!({ "br-ex": "no lock" }),
                "NOT OK: steering of br-ex is suspended",
            ),
            (
                "reload_error",
                json!("invalid TOML"),
                "NOT OK: the last reload was refused",
            ),
            ("settings", reloading, "NOT OK: it reloads"),
            (
                "datapath",
                json!([{ "error": "no BTF" }]),
                "NOT OK: the eBPF program is not",
            ),
        ] {
            let incidents = json!([{ "cause": "no-carrier", "what": "no link" }]);
            let mut status = json!({ "settled": true, "incidents": incidents });
            status[field] = value;
            let health = health_after_wait(&parse_status(status), 0);
            assert!(health.to_string().starts_with(statement), "{health}");
            assert_eq!(health.summary.contains("too old"), field != "settings");
        }
    }
}
