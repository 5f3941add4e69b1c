//! Formats the summary at the top of `neighsteer status`: the node's overall health, followed by
//! any problems and how to fix them.
//!
//! A bridge's "verdict" says whether it needs steering: `Yes`, `No`, or already `Steered`. The
//! agent reports it as a [`Need`], along with its reasons and the recommended next step.

use neighsteer_contract::{
    health::{Health, Level},
    need::{Answer, Need},
    words::count,
};

use crate::agent::{
    api::{agent_status::AgentStatus, warnings::next_step},
    healing,
};

/// Maximum number of incidents to list without `--details`.
const MAX_INCIDENTS: usize = 4;

/// Whether `--details` was given.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verbosity {
    Brief,
    Detailed,
}

pub(super) fn lines(
    status: &AgentStatus,
    health: &Health<String>,
    verbosity: Verbosity,
) -> Vec<String> {
    let show_details = verbosity == Verbosity::Detailed;
    let mut lines = health_lines(health, show_details);
    // Hide "is steered" when there are faults, since it could be mistaken for an all-clear.
    let hides_steered = health.level == Level::NotOk && !show_details;
    for (bridge, need) in status.need.iter().flatten() {
        let is_listed_as_warning = need.answer == Answer::Yes;
        let is_hidden = hides_steered && need.answer == Answer::Steered;
        if !is_listed_as_warning && !is_hidden {
            lines.push(format!("verdict: {bridge} {}", need.summary));
            lines.extend(explanation(status, bridge, need, verbosity));
        }
    }
    for group in &status.groups {
        let bridge = &group.bridge;
        // One network per follower, plus that of the source router.
        let networks = count(group.followers.len() + 1, "network");
        let uplink = group
            .uplink_path
            .as_ref()
            .or(group.external_ingress_ports.first());
        lines.push(format!(
            "bridge {bridge}: {networks}, uplink {}",
            uplink.map_or("unknown", String::as_str)
        ));
        if let Some(healing) = status.healing.get(&**bridge)
            && (show_details || healing.state != healing::State::Off)
        {
            lines.push(format!("healing {bridge}: {healing}"));
        }
        if let Some(reason) = &group.not_counted
            && group.cannot_be_counted()
        {
            lines.push(format!(
                "note: frames of {bridge} are not counted: {reason}"
            ));
        }
    }
    if !show_details && !status.skipped.is_empty() {
        lines.push(format!(
            "left out: {}; see --details",
            count(status.skipped.len(), "object")
        ));
    }
    lines
}

fn health_lines(health: &Health<String>, show_details: bool) -> Vec<String> {
    let mut lines = vec![health.to_string()];
    if !health.items.kept.is_empty() {
        lines.push(health.summary.clone());
    }
    let mut incidents = 0;
    for item in &health.items.kept {
        if !show_details && item.kind.is_incident() {
            incidents += 1;
            if incidents > MAX_INCIDENTS {
                continue;
            }
        }
        lines.push(item.to_string());
        lines.extend(item.details.iter().map(|detail| format!("  {detail}")));
    }
    if incidents > MAX_INCIDENTS {
        let more = count(incidents - MAX_INCIDENTS, "more incident");
        lines.push(format!("{more}: see `neighsteer incidents`"));
    }
    lines
}

/// Formats the reasons for a verdict and the recommended next step. Brief output omits all reasons
/// for `Steered`, and the last one (the resubmit count) for `No`.
fn explanation(
    status: &AgentStatus,
    bridge: &str,
    need: &Need<String>,
    verbosity: Verbosity,
) -> Vec<String> {
    let max_listed = match need.answer {
        Answer::Steered if verbosity == Verbosity::Brief => 0,
        Answer::No if verbosity == Verbosity::Brief => need.reasons.len().saturating_sub(1),
        _ => usize::MAX,
    };
    let mut lines: Vec<_> = need
        .reasons
        .iter()
        .take(max_listed)
        .map(|reason| format!("  {reason}"))
        .collect();
    lines.extend(next_step(status, bridge, need).map(|step| format!("  {step}")));
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::tests::parse_status, AgentStatus, Verbosity};

    fn lines(status: &AgentStatus, verbosity: Verbosity) -> Vec<String> {
        super::lines(status, &status.health(), verbosity)
    }

    #[test]
    fn healthy_node_prints_three_lines() {
        let status = parse_status(json!({
            "version": "1.0.0", "node": "a", "pid": 7, "steering_gate": true, "settled": true,
            "groups": [{ "bridge": "br-ex", "followers": ["GR_blue"], "external_ingress_ports": ["eth1"] }],
            "need": { "br-ex": { "answer": "steered", "summary": "is steered", "reasons": ["some reason"] } },
        }));
        assert_eq!(
            lines(&status, Verbosity::Brief),
            [
                "OK: agent 1.0.0 on a (pid 7) is steering and mirroring",
                "verdict: br-ex is steered",
                "bridge br-ex: 2 networks, uplink eth1"
            ]
        );
    }

    #[test]
    fn incident_hides_steered_verdict() {
        let status = parse_status(json!({
            "need": { "br-ex": { "answer": "steered", "summary": "is steered" } },
            "incidents": [{}],
        }));
        assert!(
            !lines(&status, Verbosity::Brief)
                .concat()
                .contains("is steered")
        );
        assert!(
            lines(&status, Verbosity::Detailed)
                .concat()
                .contains("is steered")
        );
    }

    #[test]
    fn heal_is_not_suggested_when_already_active() {
        for (state, has_advice) in [("off", true), ("active", false)] {
            let status = parse_status(json!({
                "need": { "br-ex": { "answer": "no", "step": "heal" } },
                "healing": { "br-ex": { "state": state } },
            }));
            assert_eq!(
                lines(&status, Verbosity::Brief).concat().contains("--heal"),
                has_advice
            );
        }
    }

    #[test]
    fn agent_that_was_told_to_heal_and_cannot_is_not_ok() {
        let summary = |changes: serde_json::Value| {
            let mut status = json!({
                "groups": [{ "bridge": "br-ex" }],
                "need": { "br-ex": { "answer": "no", "step": "steer" } },
                "healing": { "br-ex": { "state": "unavailable", "reason": "offload" } },
                "heal_needs_steering": ["br-ex"],
            });
            for (name, value) in changes.as_object().unwrap() {
                status[name] = value.clone();
            }
            lines(&parse_status(status), Verbosity::Brief).join("\n")
        };
        let text = summary(json!({}));
        assert!(text.starts_with("NOT OK"), "{text}");
        assert!(text.contains("cannot be detected: offload"), "{text}");
        assert!(text.contains("with --steer") && !text.contains("with --heal"));

        let steering = [json!({ "bridge": "br-ex", "converged": true, "standing_down": true })];
        let text = summary(json!({ "steering_gate": true, "steering": steering }));
        assert!(text.starts_with("NOT OK") && text.contains("steers itself"));

        let next_hops_only = json!({ "br-ex": { "state": "active", "reason": "offload" } });
        for changes in [
            // The program is not attached yet, or `--heal` is only implied.
            json!({ "heal_needs_steering": [] }),
            // Steering has not begun yet.
            json!({ "steering_gate": true }),
            json!({ "steering_gate": true, "healing": next_hops_only }),
        ] {
            let text = summary(changes);
            assert!(text.starts_with("OK"), "{text}");
        }
    }

    #[test]
    fn summary_escalates_and_fits_on_one_screen() {
        let starting = lines(
            &parse_status(json!({ "startup_faults": ["a port is missing"] })),
            Verbosity::Brief,
        );
        assert!(starting[0].starts_with("WARNING: "));

        let mut status = json!({ "need": { "br-ex": { "answer": "yes" } } });
        let needs_steering = lines(&parse_status(status.clone()), Verbosity::Brief);
        assert!(needs_steering[0].starts_with("WARNING: "));

        status["incidents"] = vec![json!({}); 50].into();
        let with_incidents = lines(&parse_status(status), Verbosity::Brief);
        assert!(with_incidents[0].starts_with("NOT OK: "));
        assert!(with_incidents[2].starts_with("incident: "));
        let screen_height = 24;
        assert!(with_incidents.len() < screen_height, "{with_incidents:?}");
    }

    #[test]
    fn suspended_agent_gives_the_cause_instead_of_pointing_to_audit() {
        let status = parse_status(json!({
            "steering_gate": true, "suspended": { "br-ex": "no lock" }, "groups": [{}],
            "need": { "br-ex": { "answer": "yes" } },
        }));
        let lines = lines(&status, Verbosity::Brief);
        assert!(lines[0].contains("is suspended") && lines[0].ends_with("no lock"));
        assert!(!lines[1].contains("no lock"), "{lines:?}");
        assert!(!lines.concat().contains("audit"), "{lines:?}");
    }
}
