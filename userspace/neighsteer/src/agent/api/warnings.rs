//! Lists the findings that do not change the exit code of `status`.

use neighsteer_contract::{
    health::{Kind, SettingsState, TO_DO, cannot_listen, reload_refused},
    need::{Answer, Need, Step},
    status::shared_lookup_warning,
    words::count,
};
use neighsteer_ovn::{
    mirroring::{shared_lookup::State, statics::Strategy},
    resolving::scans::RATE,
};

use super::agent_status::AgentStatus;
use crate::agent::{api::finding::Finding, healing};

fn warning(text: impl Into<String>) -> Finding {
    Finding::new(Kind::Warning, text)
}

/// Says why the agent does not run with the settings that its file has now.
pub(crate) fn settings_warnings(status: &AgentStatus) -> impl Iterator<Item = Finding> {
    let correct = "correct that, and reload";
    let unapplied = status.settings.as_ref().and_then(|settings| {
        let advice = match settings.state {
            SettingsState::Changed => Some("run `systemctl reload neighsteer`, or send SIGHUP"),
            SettingsState::Invalid => Some(correct),
            _ => None,
        };
        Some(warning(settings.reason.as_ref()?).with_advice(advice))
    });
    let refused = status.reload_error.as_ref();
    let refused = refused.map(|error| warning(reload_refused(error)).with_advice(correct));
    let not_listening = status.listen_errors.iter().map(|(address, error)| {
        warning(cannot_listen(&address.to_string(), error))
            .with_advice("free that address, or change the setting `http` or `metrics`")
    });
    unapplied.into_iter().chain(refused).chain(not_listening)
}

pub(super) fn warnings(status: &AgentStatus) -> Vec<Finding> {
    let mut findings: Vec<_> = settings_warnings(status).collect();
    if status.paused {
        let text = "the agent is paused, so it neither steers nor heals";
        findings.push(warning(text).with_advice("run `neighsteer resume`"));
    }
    for steering in status.steering.iter().filter(|it| it.is_left_to_ovnkube()) {
        let text = format!(
            "bridge {} is left to another program: OVN-Kubernetes steers it",
            steering.bridge
        );
        findings
            .push(warning(text).with_advice("if you intended this, replace --steer with --heal"));
    }
    // For an agent that should steer, this is among the problems.
    if !status.should_steer() {
        findings.extend(status.all_left_out().map(warning));
    }
    for (bridge, need) in status.need.iter().flatten() {
        if need.answer == Answer::Yes {
            let reasons = need.reasons.iter().cloned();
            let finding = warning(format!("{bridge} {}", need.summary))
                .with_details(reasons.chain(next_step(status, bridge, need)));
            findings.push(finding.for_check(format!("verdict on {bridge}")));
        }
    }
    for (bridge, resubmits) in status.resubmits.iter().flatten() {
        // Once the limit is exceeded, the advice appears in an incident instead.
        if let Some(advice) = &resubmits.advice
            && resubmits.is_near_limit()
        {
            let finding = warning(format!("bridge {bridge} is near the resubmit limit"))
                .with_advice(&**advice);
            findings.push(finding.for_check(format!("resubmits on {bridge}")));
        }
    }
    for group in &status.groups {
        if let Some(reason) = &group.not_counted
            && !group.cannot_be_counted()
        {
            let bridge = &group.bridge;
            findings.push(warning(format!(
                "frames of {bridge} are not counted: {reason}"
            )));
        }
    }
    for reason in status.datapath.iter().filter_map(|it| it.hidden.as_ref()) {
        findings.push(warning(reason).with_advice(
            "have the other program pass packets on with TCX_NEXT or TC_ACT_UNSPEC, or run it later",
        ));
    }
    for (bridge, lookup) in status.shared_lookup.iter().flatten() {
        if lookup.state == State::Unavailable {
            let text = shared_lookup_warning(lookup.reason.as_deref());
            let finding = warning(format!("bridge {bridge}: {text}")).with_advice(
                "check ovn-controller; if this persists, set --no-shared-lookup or --mirror all",
            );
            findings.push(finding.for_check(format!("shared lookup on {bridge}")));
        }
    }
    // Without static bindings, a flawed Node object changes nothing that the agent writes.
    if let Some(nodes) = &status.nodes
        && nodes.strategy == Some(Strategy::Static)
    {
        let correct = |text| warning(text).with_advice("correct the object that it names");
        findings.extend(nodes.object_warnings.iter().map(correct));
        let bad_objects = nodes.source.as_ref().map_or(0, |source| {
            source.nodes.bad_objects + source.uplink_states.bad_objects
        });
        if bad_objects > 0 {
            let objects = count(bad_objects, "object");
            findings.push(warning(format!(
                "the agent has ignored {objects} without a readable name"
            )));
        }
    }
    findings.extend(status.startup_faults.iter().map(warning));
    findings.extend(status.limited_routers.iter().map(|router| {
        let text = format!(
            "{router} has sent too many unanswered ARP requests, and is limited to {RATE} per second"
        );
        Finding::new(Kind::Limited, text)
    }));
    findings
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
    Some(format!("{TO_DO}{advice}"))
}
