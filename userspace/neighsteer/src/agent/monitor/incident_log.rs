//! Incidents in the log and as Kubernetes events.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    diagnosis::incidents::{Cause, Incident},
    one_line::on_one_line,
    sources::NodeEvent,
    time::Millis,
};

/// How many starts and ends of incidents of one cause are reported in a minute: a tenant can cause many.
const MAX_PER_MINUTE: usize = 5;

/// The rate-limited log of incidents.
#[derive(Debug, Default)]
pub(super) struct IncidentLog {
    /// When incidents were logged in the last minute, by cause.
    logged: BTreeMap<Cause, VecDeque<Millis>>,
}

impl IncidentLog {
    /// Logs an incident that starts or ends. Returns `false` if the rate limit suppressed it.
    pub(super) fn log(&mut self, incident: &Incident, now: Millis) -> bool {
        let cause = incident.cause();
        let logged = self.logged.entry(cause).or_default();
        logged.retain(|at| now.since(*at) < 60_000);
        if logged.len() == MAX_PER_MINUTE {
            return false;
        }
        logged.push_back(now);
        log_incident(incident);
        if logged.len() == MAX_PER_MINUTE {
            tracing::warn!(
                cause = cause.to_string(),
                "there may be more of these within a minute: see `neighsteer incidents`"
            );
        }
        true
    }
}

/// Formats an incident as one line, with its effect, advice and link.
fn sentence(incident: &Incident) -> String {
    let issue = &incident.issue;
    let what = &issue.what;
    let effect = &issue.effect;
    let advice = &issue.advice;
    let runbook = incident.cause().runbook();
    on_one_line(&format!("{what}; {effect}; to do: {advice}; see {runbook}")).into_owned()
}

/// Returns the message for an incident that may have ended without a repair. A dispute also ends
/// when its evidence expires.
fn uncertain_end_message(incident: &Incident) -> Option<&'static str> {
    if incident.cause() == Cause::AddressDisputed {
        Some(
            "no conflict is seen any more, but quiet hosts show none; `neighsteer why` checks how \
             many hosts answer",
        )
    } else {
        None
    }
}

/// The Kubernetes event on the Node `node` for an incident's start (a warning) or end.
pub(crate) fn node_event(incident: &Incident, node: &str) -> NodeEvent {
    let issue = &incident.issue;
    let is_warning = !incident.is_over;
    let cause = incident.cause().to_string();
    // As Kubernetes writes reasons: AddressDisputed.
    let words = cause.split('-').map(|word| {
        let (first, rest) = word.split_at(1);
        first.to_ascii_uppercase() + rest
    });
    let reason: String = words.collect();
    NodeEvent {
        node: node.to_owned(),
        reason: if is_warning { reason } else { reason + "Over" },
        message: if is_warning {
            sentence(incident)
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
        tracing::warn!(bridge, cause, "{}", sentence(incident));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_dispute_claims_no_repair() {
        for (cause, is_repaired) in [(Cause::AddressDisputed, false), (Cause::OldMac, true)] {
            let mut incident = Incident::default();
            incident.issue.cause = cause;
            incident.is_over = true;
            let message = node_event(&incident, "a").message;
            assert_eq!(message.ends_with("it is over"), is_repaired, "{message}");
        }
    }
}
