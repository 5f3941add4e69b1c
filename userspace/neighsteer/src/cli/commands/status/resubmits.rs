//! The lines of `status` about each bridge's resubmits.

use crate::agent::api::agent_status::AgentStatus;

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
