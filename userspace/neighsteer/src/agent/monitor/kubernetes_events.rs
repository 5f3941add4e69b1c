//! Incidents as the log and Kubernetes tell them.

use crate::{
    incidents::{Incident, Issue},
    one_line::on_one_line,
    sources::NodeEvent,
};

/// An incident in one line.
fn sentence(issue: &Issue) -> String {
    let (what, effect, advice) = (&issue.what, &issue.effect, &issue.advice);
    let runbook = issue.cause.runbook();
    on_one_line(&format!("{what}; {effect}; to do: {advice}; see {runbook}")).into_owned()
}

/// An incident that begins or ends, as an event of a node.
#[must_use]
pub fn event_of(incident: &Incident, node: &str) -> NodeEvent {
    let (issue, is_warning) = (&incident.issue, !incident.is_over);
    let cause = issue.cause.to_string();
    // As Kubernetes writes reasons: AddressDisputed.
    let words = cause.split('-').map(|word| {
        let (first, rest) = word.split_at(1);
        first.to_ascii_uppercase() + rest
    });
    let reason: String = words.collect();
    NodeEvent {
        node: node.to_owned(),
        reason: if is_warning { reason } else { reason + "Over" },
        message: match is_warning {
            true => sentence(issue),
            false => on_one_line(&format!("{}: it is over", issue.subject)).into_owned(),
        },
        is_warning,
    }
}

/// Tells the log.
pub(super) fn say(incident: &Incident) {
    let issue = &incident.issue;
    let (bridge, cause) = (issue.bridge.as_deref(), issue.cause.to_string());
    if incident.is_over {
        let subject = &issue.subject;
        let seconds = (incident.last_ms - incident.since_ms) / 1_000;
        tracing::info!(bridge, cause, subject, seconds, "incident is over");
    } else {
        tracing::warn!(bridge, cause, "{}", sentence(issue));
    }
}
