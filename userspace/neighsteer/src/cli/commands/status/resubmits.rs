//! The lines of `status` about each bridge's verdict and resubmits.

use neighsteer_contract::need::Answer;

use crate::agent::api::agent_status::AgentStatus;

/// Each bridge's verdict, as `audit` has it. A need for steering is a warning: the node has no fault before a failover.
pub(super) fn verdicts(status: &AgentStatus) -> impl Iterator<Item = String> {
    let advice = match (status.steering_gate, status.paused) {
        (false, _) => "start the agent with --steer",
        (true, true) => "run `neighsteer resume`",
        (true, false) => "see `neighsteer audit` for why the agent does not steer it",
    };
    let verdicts = status.need.iter().flatten();
    verdicts.map(move |(bridge, need)| match need.answer {
        Answer::Yes => format!("warning: {bridge} {need}; to do: {advice}"),
        _ => format!("verdict: {bridge} {need}"),
    })
}

/// One line for each bridge. Near the limit it is a warning; over the limit, an incident has the advice.
pub(super) fn lines(status: &AgentStatus) -> impl Iterator<Item = String> {
    status
        .resubmits
        .iter()
        .flatten()
        .map(|(bridge, cost)| match &cost.advice {
            Some(advice) if cost.is_near_limit() => {
                format!(
                    "warning: bridge {bridge} is near the resubmit limit: {cost}; to do: {advice}"
                )
            }
            _ => format!("resubmits {bridge}: {cost}"),
        })
}
