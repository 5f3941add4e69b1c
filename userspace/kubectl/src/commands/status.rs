//! Implements `status`, which collects the state and problems reported by each agent.

use std::time::Duration;

use anyhow::bail;
use neighsteer_contract::{status::is_too_old, text::Text, words::names as short_list};
use tokio::time::{Instant, sleep};

use crate::{
    api::Error,
    fleet::{Fleet, agents::Agent, port_forward_or_exec},
    merge::{
        Coverage, caveats,
        status::{NodeStatus, StatusReport},
    },
    node_health::StatusAnswer,
};

/// The pause between attempts of `--wait` doubles up to this, since each one asks every node.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Repeats `attempt` until the rollout is complete and all agents are healthy, or `timeout` has
/// passed. Returns the last result.
pub(super) async fn wait_until_healthy(
    timeout: Duration,
    attempt: impl AsyncFn() -> anyhow::Result<(StatusReport, Coverage)>,
) -> anyhow::Result<(StatusReport, Coverage)> {
    let deadline = Instant::now() + timeout;
    let mut pause = Duration::from_millis(500);
    let mut last_obstacle = String::new();
    loop {
        let result = attempt().await;
        let obstacle = match &result {
            Ok((report, coverage)) => {
                let nodes: Vec<_> = report
                    .unhealthy_nodes()
                    .chain(coverage.unanswered.keys())
                    .collect();
                report.rollout.first().map(Text::to_string).or_else(|| {
                    (!nodes.is_empty())
                        .then(|| format!("no healthy agent on {}", short_list(nodes)))
                })
            }
            Err(error) if error.downcast_ref().is_some_and(Error::is_access_denied) => None,
            Err(error) => Some(format!("{error:#}")),
        };
        let remaining = deadline.saturating_duration_since(Instant::now());
        let Some(obstacle) = obstacle.filter(|_| !remaining.is_zero()) else {
            return result;
        };
        if obstacle != last_obstacle {
            eprintln!("waiting: {}", Text::new(&obstacle));
            last_obstacle = obstacle;
        }
        sleep(pause.min(remaining)).await;
        pause = MAX_PAUSE.min(pause * 2);
    }
}

/// Makes one attempt of `--wait`.
pub(super) async fn run_as_gate(
    fleet: &Fleet,
    selector: &str,
) -> anyhow::Result<(StatusReport, Coverage)> {
    let daemon_sets = fleet.unfinished_daemon_sets(selector).await;
    let (mut report, mut coverage) = run(fleet).await?;
    report.judges_only_agents = true;
    match daemon_sets {
        Ok(unfinished) => report.rollout.extend(unfinished),
        // This right is optional.
        Err(error @ (Error::Forbidden { .. } | Error::NotFound(_))) => {
            let caveat = Text::new(format!("its pod may still await an update: {error}"));
            for node in report.nodes.keys() {
                coverage.add_caveats(node, [caveat.clone()]);
            }
        }
        Err(error) => return Err(error.into()),
    }
    // Without any answer, no report is printed.
    if let (Some(failure), Some(obstacle)) = (coverage.failure(), report.rollout.first()) {
        bail!("{failure}; {obstacle}");
    }
    Ok((report, coverage))
}

pub(super) async fn run(fleet: &Fleet) -> anyhow::Result<(StatusReport, Coverage)> {
    let query = async |agent: &Agent| {
        let via_exec = async { Ok(fleet.exec_json(agent, &["status"]).await?.0) };
        let answer: StatusAnswer =
            port_forward_or_exec(fleet.http_get(agent, "/status"), via_exec).await?;
        if is_too_old(&answer.status.version) {
            return Err(Error::TooOld);
        }
        fleet.add_caveats(agent, caveats::for_status(&answer.status));
        let pod = Text::new(&agent.container.pod);
        let image = agent.image.clone();
        Ok(NodeStatus::new(&agent.node, answer, pod, image))
    };
    let mut report = StatusReport::default();
    let merge = |agent: &Agent, status| {
        report.nodes.insert(agent.node.clone(), status);
    };
    let queries = fleet.query_each(fleet.agents(), query, merge);
    let (coverage, without_agent) = tokio::join!(queries, fleet.nodes_without_agent());
    report.rollout = fleet.unready_pods();
    report.without_agent = without_agent;
    Ok((report, coverage?))
}
