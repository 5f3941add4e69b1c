//! Formats the summary at the top of `neighsteer status`: the node's overall health, followed by
//! any problems and how to fix them.
//!
//! A bridge's "verdict" says whether it needs steering: `Yes`, `No`, or already `Steered`. The
//! agent reports it as a [`Need`], along with its reasons and the recommended next [`Step`].

use neighsteer_contract::need::{Answer, Need, Step};
use neighsteer_ovn::shared_lookup::State;

use super::{activity, describe_lookup, heading};
use crate::{
    agent::{
        api::{agent_status::AgentStatus, problems::problems},
        healing,
    },
    plural::count,
    scans::RATE,
};

/// Maximum number of incidents to list without `--details`.
const MAX_INCIDENTS: usize = 4;

/// Whether `--details` was given.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verbosity {
    Brief,
    Detailed,
}

/// Formats the summary. `startup_faults` are faults that have not been raised as incidents yet
/// because ovnkube-node is still starting.
pub(super) fn lines(
    status: &AgentStatus,
    startup_faults: &[&str],
    verbosity: Verbosity,
) -> Vec<String> {
    let show_details = verbosity == Verbosity::Detailed;
    let faults = fault_lines(status, show_details);
    let mut warnings = warning_lines(status);
    warnings.extend(
        startup_faults
            .iter()
            .map(|fault| format!("warning: {fault}")),
    );
    let health = if !faults.is_empty() {
        "NOT OK"
    } else if !warnings.is_empty() {
        "WARNING"
    } else {
        "OK"
    };
    let mut lines = vec![format!(
        "{health}: {} is {}",
        heading(status),
        activity(status)
    )];
    // Hide "is steered" when there are faults, since it could be mistaken for an all-clear.
    let hides_steered = !faults.is_empty() && !show_details;
    lines.extend(faults);
    lines.extend(warnings);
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

fn fault_lines(status: &AgentStatus, show_details: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let mut has_advice = !status.incidents.is_empty();
    for problem in problems(status)
        .iter()
        .filter(|problem| !problem.is_incident)
    {
        lines.push(format!("problem: {}", problem.found));
        if let Some(advice) = &problem.advice {
            lines.push(format!("  to do: {advice}"));
            has_advice = true;
        }
    }
    if !lines.is_empty() && !has_advice {
        lines.push(
            "  to do: run `neighsteer doctor`, which checks each daemon and bridge".to_owned(),
        );
    }

    let max_listed = if show_details {
        usize::MAX
    } else {
        MAX_INCIDENTS
    };
    for incident in status.incidents.iter().take(max_listed) {
        let issue = &incident.issue;
        lines.push(format!("incident: {} ({})", issue.what, issue.cause));
        lines.push(format!("  effect: {}", issue.effect));
        lines.push(format!("  to do: {}", issue.advice));
    }
    let more = status.incidents.len().saturating_sub(max_listed);
    if more > 0 {
        lines.push(format!(
            "{}: see `neighsteer incidents`",
            count(more, "more incident")
        ));
    }
    lines
}

/// Formats the warnings, which do not change the exit code.
fn warning_lines(status: &AgentStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(error) = &status.reload_error {
        lines.push(format!(
            "warning: the last reload was refused, so the earlier settings apply: {error}"
        ));
        lines.push("  to do: correct that, and reload again".to_owned());
    }
    for (bridge, need) in status.need.iter().flatten() {
        if need.answer == Answer::Yes {
            lines.push(format!("warning: {bridge} {}", need.summary));
            lines.extend(explanation(status, bridge, need, Verbosity::Detailed));
        }
    }
    for (bridge, resubmits) in status.resubmits.iter().flatten() {
        // Once the limit is exceeded, the advice appears in an incident instead.
        if let Some(advice) = &resubmits.advice
            && resubmits.is_near_limit()
        {
            lines.push(format!(
                "warning: bridge {bridge} is near the resubmit limit; to do: {advice}"
            ));
        }
    }
    for group in &status.groups {
        if let Some(reason) = &group.not_counted
            && !group.cannot_be_counted()
        {
            lines.push(format!(
                "warning: frames of {} are not counted: {reason}",
                group.bridge
            ));
        }
    }
    for (bridge, mirror) in &status.mirror {
        if let Some(warning) = mirror.mode.as_ref().and_then(|mode| mode.warning.as_ref()) {
            lines.push(format!(
                "warning: bridge {bridge}: {warning}; to do: use --mirror auto"
            ));
        }
    }
    for (bridge, lookup) in status.shared_lookup.iter().flatten() {
        if lookup.state == State::Unavailable {
            lines.push(format!(
                "warning: bridge {bridge}: {}",
                describe_lookup(lookup)
            ));
        }
    }
    for router in &status.limited_routers {
        lines.push(format!(
            "limited: {router} has sent too many unanswered ARP requests, and is limited to \
             {RATE} per second"
        ));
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
    let healing = status.healing.get(bridge).map(|healing| healing.state);
    if need.step == Step::Heal && healing == Some(healing::State::Active) {
        lines.push("  the agent is already healing".to_owned());
        return lines;
    }
    if matches!(need.step, Step::Nothing | Step::Unknown) && need.answer != Answer::Yes {
        return lines;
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
    lines.push(format!("  to do: {advice}"));
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::tests::parse_status, Verbosity, lines};

    #[test]
    fn healthy_node_prints_three_lines() {
        let status = parse_status(json!({
            "version": "1.0.0", "node": "a", "pid": 7, "steering_gate": true, "settled": true,
            "groups": [{ "bridge": "br-ex", "followers": ["GR_blue"], "external_ingress_ports": ["eth1"] }],
            "need": { "br-ex": { "answer": "steered", "summary": "is steered", "reasons": ["some reason"] } },
        }));
        assert_eq!(
            lines(&status, &[], Verbosity::Brief),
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
            !lines(&status, &[], Verbosity::Brief)
                .concat()
                .contains("is steered")
        );
        assert!(
            lines(&status, &[], Verbosity::Detailed)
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
                lines(&status, &[], Verbosity::Brief)
                    .concat()
                    .contains("--heal"),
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
            lines(&parse_status(status), &[], Verbosity::Brief).join("\n")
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
            &parse_status(json!({})),
            &["startup fault"],
            Verbosity::Brief,
        );
        assert!(starting[0].starts_with("WARNING: "));

        let mut status = json!({ "need": { "br-ex": { "answer": "yes" } } });
        let needs_steering = lines(&parse_status(status.clone()), &[], Verbosity::Brief);
        assert!(needs_steering[0].starts_with("WARNING: "));

        status["incidents"] = vec![json!({}); 50].into();
        let with_incidents = lines(&parse_status(status), &[], Verbosity::Brief);
        assert!(with_incidents[0].starts_with("NOT OK: "));
        assert!(with_incidents[1].starts_with("incident: "));
        let screen_height = 24;
        assert!(with_incidents.len() < screen_height, "{with_incidents:?}");
    }

    #[test]
    fn suspended_agent_gives_the_cause_instead_of_pointing_to_audit() {
        let status = parse_status(json!({
            "steering_gate": true, "suspended": { "br-ex": "no lock" }, "groups": [{}],
            "need": { "br-ex": { "answer": "yes" } },
        }));
        let lines = lines(&status, &[], Verbosity::Brief);
        assert!(lines[0].contains("is suspended") && lines[0].ends_with("no lock"));
        assert!(!lines.concat().contains("audit"), "{lines:?}");
    }
}
