//! The lines of `status` about each bridge's resubmits.

use std::collections::BTreeMap;

use neighsteer_ovn::node_checks::Resubmits;

use crate::{
    agent::{api::status::AgentStatus, monitor::node_checks::STATUS_FIELD},
    cli::client::answer::Answer,
};

/// One line for each bridge. Near the limit it is a warning; over the limit, an incident has the advice.
pub(super) fn lines(status: &Answer<AgentStatus>) -> impl Iterator<Item = String> {
    let bridges: BTreeMap<String, Resubmits> = status.get(STATUS_FIELD);
    bridges
        .into_iter()
        .map(|(bridge, cost)| match &cost.advice {
            Some(advice) if cost.is_near_limit() => {
                format!(
                    "warning: bridge {bridge} is near the resubmit limit: {cost}; to do: {advice}"
                )
            }
            _ => format!("resubmits {bridge}: {cost}"),
        })
}
