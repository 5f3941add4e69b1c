//! The verdict of `audit`: over the resubmit limit, near it, or room for so many networks.

use neighsteer_contract::audit::{Limit, Verdict};

use super::{Subject, Traces, resubmits::is_near};
use crate::diagnosis::audit::{BridgeAudit, Finding, Lookups, RESUBMIT_LIMIT};

/// Judges a bridge by all of its traces. `bypasses` are the traced requests for service addresses.
#[must_use]
pub fn verdict(
    audit: &BridgeAudit,
    traced: Option<(&Subject, &Traces)>,
    bypasses: &[Lookups],
) -> Verdict<String> {
    let worst = traced
        .and_then(|(subject, traces)| traces.resubmits(subject))
        .unwrap_or_default();
    let used = audit.lookups.iter().chain(bypasses).map(|cost| {
        if cost.over_limit {
            RESUBMIT_LIMIT
        } else {
            cost.lookups.min(RESUBMIT_LIMIT - 1)
        }
    });
    let used = used.fold(worst.used, usize::max);
    let by_source = traced
        .filter(|(subject, _)| !audit.steered && subject.group.followers.is_empty())
        .and_then(|(_, traces)| traces.room_by_source());
    let by_bypasses = bypasses.iter().filter_map(|cost| {
        (RESUBMIT_LIMIT.saturating_sub(cost.lookups) * cost.routers).checked_div(cost.lookups)
    });
    let room = by_bypasses
        .chain(worst.networks_left)
        .chain(by_source)
        .min();
    let has_fan_out = audit
        .findings
        .iter()
        .any(|finding| matches!(finding, Finding::FanOut(_)));

    let cost = format!("a frame takes up to {used} of {RESUBMIT_LIMIT} resubmits");
    let advice = match &worst.advice {
        Some(advice) if worst.used == used && !worst.localnets.is_empty() => advice.as_str(),
        _ if audit.steered => "the bridge is steered, so see the findings and notes",
        _ => "steering cures that",
    };
    let (limit, text) = match room.map(room_for) {
        _ if used == RESUBMIT_LIMIT => (
            Limit::Over,
            format!(
                "is over the limit: a frame needs more than {RESUBMIT_LIMIT} resubmits; {advice}"
            ),
        ),
        room if is_near(used) => {
            let room = room
                .map(|room| format!(", with {room}"))
                .unwrap_or_default();
            (
                Limit::Near,
                format!("is near the limit{room}: {cost}; {advice}"),
            )
        }
        Some(room) if by_source.is_some() => (
            Limit::Below,
            format!("has {room}, if each costs as much as its only router: {cost}"),
        ),
        Some(room) => (Limit::Below, format!("has {room}: {cost}")),
        None if used == 0 => (
            Limit::Unknown,
            "cannot be judged: no frame was traced".to_owned(),
        ),
        None if !audit.steered => (
            Limit::Unknown,
            "cannot be judged: the traced frames do not reach its gateway routers".to_owned(),
        ),
        None if has_fan_out => (
            Limit::Steered,
            "is steered, except for the fan-out in the findings, which was not traced".to_owned(),
        ),
        None => (
            Limit::Steered,
            format!("is steered: {cost}, for any number of networks"),
        ),
    };
    Verdict {
        limit,
        resubmits: (used > 0).then_some(used),
        room: if limit == Limit::Over { Some(0) } else { room },
        description: format!("{} {text}", audit.bridge),
    }
}

fn room_for(networks: usize) -> String {
    match networks {
        0 => "no room for another network".to_owned(),
        1 => "room for one more network".to_owned(),
        _ => format!("room for about {networks} more networks"),
    }
}
