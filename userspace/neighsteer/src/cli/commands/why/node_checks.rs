//! Merges node-level faults, such as a stopped ovn-controller or a missing port, into the `why`
//! results for a neighbour.
//!
//! [`Part::Wire`] checks that the neighbour answers a probe, and [`Part::Answer`] that its reply
//! reaches the router. The data comes from a `Source`: the live node or a bundle.

use std::net::IpAddr;

use anyhow::anyhow;
use neighsteer_contract::why::Outcome;
use neighsteer_diagnosis::{
    incidents::Cause,
    node_checks::{Fault, port_faults},
    why::{Check, Part},
};
use neighsteer_ovn::model::topology::{SkipReason, Topology};

use super::examiner::Examiner;
use crate::cli::client::{
    node_checks::{controller_fault, query_open_faults, read_bridge_state},
    source::Source,
};

/// Adds the node's faults to `checks`. A fault that affects this path replaces the check that
/// showed its symptom. Other faults are appended as notes.
pub(super) async fn add_node_faults(
    examiner: &Examiner<'_>,
    neighbour: IpAddr,
    checks: &mut Vec<Check>,
) -> anyhow::Result<()> {
    let Examiner {
        data_source: source,
        group,
        router,
        ..
    } = *examiner;
    // The flows may be missing from a bundle.
    let flows = source.flows(&group.bridge).await.unwrap_or_default();
    let bridge_faults = {
        let bridge_state = read_bridge_state(source, group, examiner.model.rows()).await;
        port_faults(&bridge_state, &flows)
    };
    if !flows.is_empty()
        && let Some(fault) = bridge_faults.iter().find(|fault| fault.affects(router))
    {
        // A port that is blocked by its flags drops all packets, regardless of the flows.
        let is_blocked = fault.is(Cause::FramesDropped);
        insert_fault(checks, fault, |check| match check.part {
            Part::Flows | Part::Answer => check.outcome == Outcome::Wrong,
            Part::Wire => is_blocked,
            _ => false,
        });
    }

    // On a steered bridge the reply trace never enters a follower, so rely on the agent's own
    // check for dropped replies.
    let drop_fault = query_open_faults(source, Cause::FramesDropped)
        .await
        .into_iter()
        .find(|fault| {
            fault.bridge.as_ref() == Some(&group.bridge)
                && fault.affects(router)
                && fault.loses_replies_of(neighbour)
        });
    let has_failed = checks.iter().any(|check| check.outcome == Outcome::Wrong);
    if let Some(fault) = drop_fault
        && !has_failed
    {
        let lacks_binding = !examiner.has_binding(neighbour).await?;
        insert_fault(checks, &fault, |check| {
            lacks_binding && check.part == Part::Answer
        });
    }

    // A fault in ovn-controller or in mirroring can explain a missing binding.
    let mirror_fault = query_open_faults(source, Cause::NotMirrored)
        .await
        .into_iter()
        .find(|fault| fault.bridge.as_ref() == Some(&group.bridge) && fault.affects(router));
    if let Some(fault) = controller_fault(source).await.or(mirror_fault) {
        let has_binding = examiner.has_binding(neighbour).await?;
        let binding_check = checks.iter_mut().find(|check| {
            check.part == Part::Binding && matches!(check.outcome, Outcome::Note | Outcome::Ok)
        });
        match binding_check {
            // Only ovn-controller turns a row into flows, and the row may have changed since it
            // stopped.
            Some(check) if has_binding && fault.is(Cause::DaemonDown) => {
                let finding = format!(
                    "{}, but {}, so the router's flows may have an older MAC or none",
                    check.found, fault.what
                );
                *check = Part::Binding.unknown(finding, fault.advice);
            }
            _ => insert_fault(checks, &fault, |check| {
                !has_binding && check.part == Part::Binding
            }),
        }
    }
    Ok(())
}

/// Adds context to a "no router found" error. A missing port may be the real cause, since the
/// topology omits the routers behind it.
pub(super) async fn explain_no_router(
    source: &Source,
    topology: &Topology,
    requested_name: &str,
    error: anyhow::Error,
) -> anyhow::Error {
    let faults = query_open_faults(source, Cause::PortMissing).await;
    let has_no_bridge = topology.groups.is_empty();
    let matching_fault = faults.iter().find(|fault| {
        has_no_bridge
            || fault
                .networks
                .iter()
                .any(|network| network == requested_name)
    });
    let bridge_without_uplink = topology
        .skipped
        .iter()
        .find(|skipped| has_no_bridge && matches!(skipped.reason, SkipReason::NoUplink(_)));
    if let Some(fault) = matching_fault {
        anyhow!("cannot check {requested_name}: {fault}")
    } else if let Some(skipped_bridge) = bridge_without_uplink {
        anyhow!("cannot check {requested_name}: bridge {skipped_bridge}")
    } else if let Some(fault) = faults.first() {
        anyhow!("{error}; also, {fault}")
    } else {
        error
    }
}

/// Replaces the first check that matches `is_symptom` with `fault`, and drops later checks except
/// those about probes and incidents. If none matches, appends `fault` as a note.
fn insert_fault(checks: &mut Vec<Check>, fault: &Fault, is_symptom: impl Fn(&Check) -> bool) {
    let first_symptom = checks
        .iter()
        .enumerate()
        .find(|(_, check)| is_symptom(check));
    let Some((position, symptom)) = first_symptom else {
        checks.push(Part::Incident.note(fault.to_string()));
        return;
    };
    let part = symptom.part;
    let later = checks.split_off(position);
    checks.push(part.failed(format!("{}; {}", fault.what, fault.effect), &fault.advice));
    checks.extend(
        later
            .into_iter()
            .filter(|check| matches!(check.part, Part::Probe | Part::Incident)),
    );
}
