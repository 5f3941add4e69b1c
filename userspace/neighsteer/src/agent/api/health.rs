//! Judges the node's health once, for `status`, `top`, the page and the plugin.

use neighsteer_contract::{
    TruncatedList,
    health::{Health, Item, Kind, Level},
    need::{Answer, Need, Step},
    status::shared_lookup_warning,
};
use neighsteer_ovn::shared_lookup::State;
use serde_json::Value;

use super::{
    agent_status::AgentStatus,
    problems::{agent_problems, suspension},
};
use crate::{
    agent::{NodeMode, healing},
    diagnosis::incidents::{Cause, Incident},
    scans::RATE,
};

/// The causes of the alert `NeighsteerNodeAtRisk`.
const CRITICAL_CAUSES: [Cause; 12] = [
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
    pub(crate) fn health(&self) -> Health<String> {
        let mut items = problem_items(self);
        items.extend(self.incidents.iter().map(incident_item));
        items.extend(warnings(self));
        items.sort_by_key(|item| item.kind);
        Health {
            level: items.first().map_or(Level::Ok, |worst| worst.kind.level()),
            summary: format!("{} is {}", heading(self), activity(self)),
            items: TruncatedList::untruncated(items),
        }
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

fn problem_items(status: &AgentStatus) -> Vec<Item<String>> {
    // The statement gives the reason of the first suspension.
    let stated = status.suspended.values().next();
    let mut problems: Vec<_> = status
        .suspended
        .iter()
        .map(|(bridge, reason)| suspension(bridge, (Some(reason) != stated).then_some(reason)))
        .chain(agent_problems(status))
        .collect();
    if status.incidents.is_empty()
        && problems.iter().all(|problem| problem.advice.is_none())
        && let Some(last) = problems.last_mut()
    {
        last.advice = Some("run `neighsteer doctor`, which checks each daemon and bridge".into());
    }
    let items = problems.into_iter().map(|problem| Item {
        kind: Kind::Problem,
        text: problem.found,
        details: problem
            .advice
            .iter()
            .map(|advice| format!("to do: {advice}"))
            .collect(),
    });
    items.collect()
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

fn incident_item(incident: &Incident) -> Item<String> {
    let issue = &incident.issue;
    Item {
        kind: incident_kind(incident),
        text: format!("{} ({})", issue.what, issue.cause),
        details: vec![
            format!("effect: {}", issue.effect),
            format!("to do: {}", issue.advice),
        ],
    }
}

/// Returns the items that do not change the exit code.
fn warnings(status: &AgentStatus) -> Vec<Item<String>> {
    let warning = |text: String| Item {
        kind: Kind::Warning,
        text,
        details: Vec::new(),
    };
    let mut items = Vec::new();
    if let Some(error) = &status.reload_error {
        items.push(Item {
            details: vec!["to do: correct that, and reload again".to_owned()],
            ..warning(format!(
                "the last reload was refused, so the earlier settings apply: {error}"
            ))
        });
    }
    for (bridge, need) in status.need.iter().flatten() {
        if need.answer == Answer::Yes {
            let reasons = need.reasons.iter().cloned();
            items.push(Item {
                details: reasons.chain(next_step(status, bridge, need)).collect(),
                ..warning(format!("{bridge} {}", need.summary))
            });
        }
    }
    let mut warn = |text| items.push(warning(text));
    for (bridge, resubmits) in status.resubmits.iter().flatten() {
        // Once the limit is exceeded, the advice appears in an incident instead.
        if let Some(advice) = &resubmits.advice
            && resubmits.is_near_limit()
        {
            warn(format!(
                "bridge {bridge} is near the resubmit limit; to do: {advice}"
            ));
        }
    }
    for group in &status.groups {
        if let Some(reason) = &group.not_counted
            && !group.cannot_be_counted()
        {
            warn(format!(
                "frames of {} are not counted: {reason}",
                group.bridge
            ));
        }
    }
    for (bridge, mirror) in &status.mirror {
        if let Some(text) = mirror.mode.as_ref().and_then(|mode| mode.warning.as_ref()) {
            warn(format!("bridge {bridge}: {text}; to do: use --mirror auto"));
        }
    }
    for (bridge, lookup) in status.shared_lookup.iter().flatten() {
        if lookup.state == State::Unavailable {
            let text = shared_lookup_warning(lookup.reason.as_deref());
            warn(format!("bridge {bridge}: {text}"));
        }
    }
    items.extend(status.startup_faults.iter().cloned().map(warning));
    items.extend(status.limited_routers.iter().map(|router| Item {
        kind: Kind::Limited,
        ..warning(format!(
            "{router} has sent too many unanswered ARP requests, and is limited to {RATE} per second"
        ))
    }));
    items
}

/// Says what to do about a bridge's verdict, if anything.
pub(crate) fn next_step(status: &AgentStatus, bridge: &str, need: &Need<String>) -> Option<String> {
    let healing = status.healing.get(bridge).map(|healing| healing.state);
    if need.step == Step::Heal && healing == Some(healing::State::Active) {
        return Some("the agent is already healing".to_owned());
    }
    if matches!(need.step, Step::Nothing | Step::Unknown) && need.answer != Answer::Yes {
        return None;
    }
    let needs_healing = need.step == Step::Heal && !status.heal_needs_steering.contains(bridge);
    let advice = if status.suspended.contains_key(bridge) {
        "fix the problem above, for which steering is suspended"
    } else if status.should_steer() {
        "see `neighsteer audit` for why the agent does not steer it"
    } else if status.paused && (status.steering_gate || needs_healing) {
        "run `neighsteer resume`"
    } else if needs_healing {
        "start the agent with --heal"
    } else {
        "start the agent with --steer"
    };
    Some(format!("to do: {advice}"))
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
        assert!(health.to_string().starts_with("NOT OK: agent"));
    }
}
