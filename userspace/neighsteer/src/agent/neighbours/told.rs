//! Incidents as the log and Kubernetes tell them.

use crate::{
    book::{Incident, Issue, News},
    one_line::on_one_line,
    sources::NodeEvent,
};

/// An incident in one line.
fn sentence(issue: &Issue) -> String {
    let (what, effect, advice) = (&issue.what, &issue.effect, &issue.advice);
    on_one_line(&format!("{what}; {effect}; to do: {advice}")).into_owned()
}

/// An incident that begins or ends, as an event of a node.
#[must_use]
pub fn event_of(news: &News, node: &str) -> NodeEvent {
    let (News::Opened(Incident { issue, .. }) | News::Over(Incident { issue, .. })) = news;
    let is_warning = matches!(news, News::Opened(_));
    // As Kubernetes writes reasons: AddressDisputed.
    let words = issue.cause.name().split('-').map(|word| {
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
pub(super) fn say(news: &News) {
    let (News::Opened(incident) | News::Over(incident)) = news;
    let issue = &incident.issue;
    let (bridge, cause, subject) = (issue.bridge.as_deref(), issue.cause.name(), &issue.subject);
    match news {
        News::Opened(_) => tracing::warn!(bridge, cause, "{}", sentence(issue)),
        News::Over(_) => {
            let seconds = (incident.last_ms - incident.since_ms) / 1_000;
            tracing::info!(bridge, cause, subject, seconds, "incident is over");
        }
    }
}
