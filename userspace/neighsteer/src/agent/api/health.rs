//! Judges the node once, for `status`, `doctor`, `top`, the page and the plugin.

use neighsteer_contract::health::{Health, Kind, TO_DO};
use neighsteer_diagnosis::incidents::{Cause, Incident};
use serde_json::Value;

use super::{
    agent_status::AgentStatus,
    finding::Finding,
    problems::{agent_problems, suspension},
    warnings::warnings,
};
use crate::agent::{healing, mode::NodeMode};

/// The causes of the alert `NeighsteerNodeAtRisk`.
const CRITICAL_CAUSES: [Cause; 14] = [
    Cause::NodeAddressTaken,
    Cause::LookupLimit,
    Cause::OldMac,
    Cause::AnswerLost,
    Cause::KernelTableFull,
    Cause::NoCarrier,
    Cause::DaemonDown,
    Cause::PortMissing,
    Cause::StaleFlows,
    Cause::FramesDropped,
    Cause::NoFlood,
    Cause::NotMirrored,
    Cause::StaticBinding,
    Cause::HostInterface,
];

/// The causes of the alert `NeighsteerNextHopFails`.
pub(crate) const NEXT_HOP_CAUSES: [Cause; 5] = [
    Cause::AddressDisputed,
    Cause::OldMac,
    Cause::NoAnswer,
    Cause::AnswerLost,
    Cause::SilentHost,
];

impl AgentStatus {
    /// Returns everything that is wrong. No command has a list of its own.
    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let suspensions = self
            .suspended
            .iter()
            .map(|(bridge, reason)| suspension(bridge, reason));
        let problems = suspensions.chain(agent_problems(self)).map(|problem| {
            Finding::new(Kind::Problem, problem.found).with_advice(problem.advice.as_deref())
        });
        problems
            .chain(self.incidents.iter().map(incident_finding))
            .chain(warnings(self))
    }

    pub(crate) fn health(&self) -> Health<String> {
        let mut items: Vec<_> = self.findings().map(|finding| finding.item).collect();
        let mut faults: Vec<_> = items
            .iter_mut()
            .filter(|item| item.kind <= Kind::Incident)
            .collect();
        if faults.iter().all(|item| item.advice().is_none())
            && let Some(last) = faults.last_mut()
        {
            let advice = "run `neighsteer doctor`, which checks each daemon and bridge";
            last.details.push(format!("{TO_DO}{advice}"));
        }
        // The reason of a suspension is among the items.
        let activity = match self.suspended.first_key_value() {
            Some((bridge, _)) => format!("suspended: it is not steering {bridge}"),
            None => activity(self),
        };
        Health::new(format!("{} is {activity}", heading(self)), items)
    }

    /// Returns the status as the agent sends it, with `problems` and `health`.
    pub(crate) fn into_answer(mut self) -> serde_json::Result<Value> {
        #[derive(serde::Serialize)]
        struct WithHealth {
            health: Health<String>,
            #[serde(flatten)]
            status: AgentStatus,
        }

        // The page pairs the incidents with their items by position.
        self.incidents.sort_by_key(incident_kind);
        serde_json::to_value(WithHealth {
            health: self.health(),
            status: self.with_problems(),
        })
    }
}

fn heading(status: &AgentStatus) -> String {
    // Older agents don't report their node name.
    let node_clause = match &*status.node {
        "" => String::new(),
        node => format!(" on {node}"),
    };
    let mode_clause = match status.mode {
        NodeMode::Full => String::new(),
        mode => format!(", mode {mode}"),
    };
    format!(
        "agent {}{node_clause} (pid {}{mode_clause})",
        status.version, status.pid
    )
}

/// Describes the agent's current activity as a phrase that completes "the agent is ...".
pub(crate) fn activity(status: &AgentStatus) -> String {
    if let Some((bridge, reason)) = status.suspended.first_key_value() {
        return format!(
            "suspended: it is not steering {bridge}, because it cannot mirror: {reason}"
        );
    }
    let bridges = &status.steering;
    let is_steered_by_others =
        !bridges.is_empty() && bridges.iter().all(|bridge| bridge.standing_down);
    let awaits_ovnkube = bridges.iter().any(|bridge| bridge.waits_for_manager);
    let missing_port_incident = status
        .incidents
        .iter()
        .find(|incident| incident.cause() == Cause::PortMissing);
    let is_healing = status
        .healing
        .values()
        .any(|bridge| bridge.state == healing::State::Active);

    let phrase = if status.paused && status.steering_gate {
        "paused until `neighsteer resume`"
    } else if status.paused {
        "observing, and paused until `neighsteer resume`"
    } else if status.steering_gate && status.groups.is_empty() {
        match missing_port_incident {
            Some(incident) => return format!("not steering: {}", incident.issue.what),
            None => "idle: there is nothing to steer",
        }
    } else if is_steered_by_others && is_healing {
        "healing: another program steers every bridge"
    } else if is_steered_by_others {
        "observing: another program steers every bridge"
    } else if !status.steering_gate && is_healing {
        "healing, without steering"
    } else if !status.steering_gate {
        "observing"
    } else if awaits_ovnkube {
        "waiting for the flows of ovnkube-node"
    } else if !status.settled {
        "steering, but a bridge has not converged yet"
    } else {
        "steering and mirroring"
    };
    phrase.to_owned()
}

/// Whether the incident raises the alert `NeighsteerNextHopFails`.
pub(crate) fn next_hop_fails(incident: &Incident) -> bool {
    let cause = incident.cause();
    NEXT_HOP_CAUSES.contains(&cause)
        && incident.figures.as_ref().is_some_and(|figures| {
            // A silent next hop may be only a dead server behind it, unless its MAC has changed.
            figures.is_next_hop
                && !figures.is_forwarding
                && (cause != Cause::SilentHost || figures.previous_mac.is_some())
        })
}

fn incident_kind(incident: &Incident) -> Kind {
    if CRITICAL_CAUSES.contains(&incident.cause()) || next_hop_fails(incident) {
        Kind::CriticalIncident
    } else {
        Kind::Incident
    }
}

fn incident_finding(incident: &Incident) -> Finding {
    let issue = &incident.issue;
    let text = format!("{} ({})", issue.what, issue.cause);
    Finding::new(incident_kind(incident), text)
        .with_details([format!("effect: {}", issue.effect)])
        .with_advice(&*issue.advice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn critical_causes_are_those_of_the_alert() {
        let rules = include_str!("../../../../../deploy/helm/neighsteer/monitoring/rules.yaml");
        let causes = CRITICAL_CAUSES.map(|cause| cause.to_string()).join("|");
        assert!(rules.contains(&format!("cause=~\"{causes}\"")));
    }

    #[test]
    fn dead_gateway_comes_before_a_mistyped_address() {
        let status = json!({
            "reload_error": "invalid TOML", "databases": { "OVN_Northbound": {} },
            "incidents": [
                { "cause": "no-answer", "what": "mistyped" },
                { "cause": "no-answer", "what": "gateway", "figures": { "is_next_hop": true } },
            ],
        });
        let status: AgentStatus = serde_json::from_value(status).unwrap();
        let answer = status.into_answer().unwrap();
        let health: Health = serde_json::from_value(answer["health"].clone()).unwrap();
        let kinds: Vec<_> = health.items.kept.iter().map(|item| item.kind).collect();
        assert_eq!(
            kinds,
            [
                Kind::CriticalIncident,
                Kind::Problem,
                Kind::Incident,
                Kind::Warning
            ]
        );
        assert_eq!(answer["incidents"][0]["what"], "gateway");
        assert_eq!(health.to_string(), "NOT OK: gateway (no-answer)");
    }
}
