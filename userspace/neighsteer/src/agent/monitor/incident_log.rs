//! Logs incidents as they open and close, subject to a rate limit, and formats them as Kubernetes
//! events.

use std::collections::{BTreeMap, VecDeque};

use neighsteer_diagnosis::incidents::{Cause, Incident};
use neighsteer_ovn::base::time::Millis;
use neighsteer_sources::kubernetes::NodeEvent;

use crate::one_line::on_one_line;

/// Per-cause limit on open and close reports, since a tenant can trigger a large number of
/// incidents.
const MAX_PER_MINUTE: usize = 5;
const MINUTE_MS: u64 = 60_000;

/// The rate-limited log of incidents.
#[derive(Debug, Default)]
pub(super) struct IncidentLog {
    /// When incidents were logged in the last minute, by cause.
    timestamps: BTreeMap<Cause, VecDeque<Millis>>,
}

impl IncidentLog {
    /// Logs that an incident has opened or closed. Returns `false` if the rate limit suppressed it.
    pub(super) fn log(&mut self, incident: &Incident, now: Millis) -> bool {
        let cause = incident.cause();
        let timestamps = self.timestamps.entry(cause).or_default();
        timestamps.retain(|at| now.since(*at) < MINUTE_MS);
        if timestamps.len() == MAX_PER_MINUTE {
            return false;
        }
        timestamps.push_back(now);
        log_incident(incident);
        if timestamps.len() == MAX_PER_MINUTE {
            tracing::warn!(
                cause = cause.to_string(),
                "further incidents with this cause may not be logged for up to a minute: see `neighsteer incidents`"
            );
        }
        true
    }
}

/// Formats an incident as one line, with its effect, advice and link.
fn format_incident(incident: &Incident) -> String {
    let issue = &incident.issue;
    let description = &issue.what;
    let effect = &issue.effect;
    let advice = &issue.advice;
    let runbook = incident.cause().runbook();
    on_one_line(&format!(
        "{description}; {effect}; to do: {advice}; see {runbook}"
    ))
    .into_owned()
}

/// Returns a more cautious closing message for incidents that can close without being fixed. For
/// example, an address dispute closes when its evidence expires.
fn uncertain_end_message(incident: &Incident) -> Option<&'static str> {
    if incident.cause() == Cause::AddressDisputed {
        Some("the conflict is no longer visible, but the hosts may just be quiet")
    } else {
        None
    }
}

/// Builds the Kubernetes event for an incident on `node`. The event is a warning unless the
/// incident has closed.
pub(crate) fn node_event(incident: &Incident, node: &str) -> NodeEvent {
    let issue = &incident.issue;
    let is_warning = !incident.is_over;
    let cause = incident.cause().to_string();
    // Kubernetes reasons are UpperCamelCase, such as `AddressDisputed`.
    let reason: String = cause
        .split('-')
        .map(|word| {
            let (first, rest) = word.split_at(1);
            first.to_ascii_uppercase() + rest
        })
        .collect();
    NodeEvent {
        node: node.to_owned(),
        reason: if is_warning { reason } else { reason + "Over" },
        message: if is_warning {
            format_incident(incident)
        } else {
            let end = uncertain_end_message(incident).unwrap_or("it is over");
            on_one_line(&format!("{}: {end}", issue.subject)).into_owned()
        },
        is_warning,
    }
}

fn log_incident(incident: &Incident) {
    let issue = &incident.issue;
    let bridge = issue.bridge.as_deref();
    let cause = incident.cause().to_string();
    if incident.is_over {
        let subject = &*issue.subject;
        let seconds = (incident.last_ms - incident.since_ms) / 1_000;
        let end = uncertain_end_message(incident).unwrap_or("incident is over");
        tracing::info!(bridge, cause, subject, seconds, "{end}");
    } else {
        tracing::warn!(bridge, cause, "{}", format_incident(incident));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_dispute_is_not_reported_as_fixed() {
        for (cause, is_repaired) in [(Cause::AddressDisputed, false), (Cause::OldMac, true)] {
            let mut incident = Incident::default();
            incident.issue.cause = cause;
            incident.is_over = true;
            let message = node_event(&incident, "a").message;
            assert_eq!(message.ends_with("it is over"), is_repaired, "{message}");
        }
    }
}
