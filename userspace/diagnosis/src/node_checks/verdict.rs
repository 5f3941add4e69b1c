//! Turns a bridge's traces into a verdict on whether it needs steering.
//!
//! The verdict depends on how many resubmits the most expensive frame uses, and on the headroom:
//! the number of networks that can be added before a frame reaches the resubmit limit.

use neighsteer_contract::{
    audit::Verdict,
    need::{Answer, Cost, Load},
    resubmits::Limit,
};

use super::{Subject, Traces};
use crate::audit::{BridgeAudit, Finding, Lookups, RESUBMIT_LIMIT};

/// Computes a bridge's load from its traces.
#[must_use]
pub fn load(subject: &Subject, traces: &Traces) -> Load {
    let worst = traces.resubmits(subject);
    let is_steered = traces.is_steered();
    // Without followers there is no fan-out to measure, so extrapolate from the source.
    let estimated_headroom = if !is_steered && subject.group.followers.is_empty() {
        traces.headroom_from_source_cost()
    } else {
        None
    };
    let worst_frame_cost = worst
        .as_ref()
        .map(|worst| Cost::new(worst.used, worst.networks_left.or(estimated_headroom)));
    let localnet_flood = worst.filter(|worst| !worst.localnets.is_empty());
    Load {
        routers: subject.group.routers().count(),
        is_steered: Some(is_steered),
        setup: subject.setup,
        observed: subject.observed,
        is_partial: false,
        frames: worst_frame_cost,
        // A request for the node's address also reaches the localnet ports, which would dominate
        // its resubmit count.
        node_request: if localnet_flood.is_none() {
            traces.node_request
        } else {
            None
        },
        is_estimate: false,
        localnet_advice: localnet_flood.and_then(|worst| worst.advice),
    }
}

/// Combines `base_cost` with further traces, keeping the highest resubmit count and the lowest
/// headroom. `audit_traces` affect only the resubmit count.
fn worst_cost(base_cost: Cost, audit_traces: &[Lookups], service_requests: &[Lookups]) -> Cost {
    let resubmit_counts = audit_traces.iter().chain(service_requests).map(|trace| {
        if trace.over_limit {
            RESUBMIT_LIMIT
        } else {
            // A count equal to the limit would mark this trace as over the limit.
            trace.lookups.min(RESUBMIT_LIMIT - 1)
        }
    });
    // Divide the remaining resubmits by the cost per router, which is `lookups / routers`.
    // Multiplying first avoids rounding that cost.
    let service_headrooms = service_requests.iter().filter_map(|trace| {
        let resubmits_left = RESUBMIT_LIMIT.saturating_sub(trace.lookups);
        (resubmits_left * trace.routers).checked_div(trace.lookups)
    });
    Cost::new(
        resubmit_counts.fold(base_cost.resubmits, usize::max),
        service_headrooms.chain(base_cost.spare_routers).min(),
    )
}

/// Computes the verdict for a bridge. `service_requests` holds the traced requests for service
/// addresses, which bypass the steering flows.
#[must_use]
pub fn verdict(
    audit: &BridgeAudit,
    traced: Option<(&Subject, &Traces)>,
    service_requests: &[Lookups],
) -> Verdict<String> {
    let mut load = traced.map_or_else(Load::default, |(subject, traces)| load(subject, traces));

    let base_cost = load.frames.unwrap_or_default();
    let cost = worst_cost(base_cost, &audit.lookups, service_requests);
    let headroom = cost.spare_routers;
    load.frames = if cost.resubmits > 0 { Some(cost) } else { None };
    load.is_steered = Some(audit.steered);
    if cost.resubmits > base_cost.resubmits {
        // The localnet flood is no longer the most expensive frame.
        load.localnet_advice = None;
    }

    // Without a headroom figure, the bridge is either steered or could not be measured.
    let limit = match (cost.limit(), headroom) {
        (Limit::Below, None) if audit.steered && cost.resubmits > 0 => Limit::Steered,
        (Limit::Below, None) => Limit::Unknown,
        (limit, _) => limit,
    };

    // `need` says whether the bridge needs steering, and why.
    let mut need = load.need();
    let has_fan_out = audit
        .findings
        .iter()
        .any(|finding| matches!(finding, Finding::FanOut(_)));
    if need.answer == Answer::Steered && limit == Limit::Steered && has_fan_out {
        need.summary += ", except for the fan-out in the findings, which was not traced";
        need.reasons.clear();
    }
    let resubmits = load.frames.map(|cost| cost.resubmits);
    let spare_networks = if limit == Limit::Over {
        Some(0)
    } else {
        headroom
    };
    let description = format!("{} {need}", audit.bridge);
    Verdict::new(limit, resubmits, spare_networks, description, need)
}
