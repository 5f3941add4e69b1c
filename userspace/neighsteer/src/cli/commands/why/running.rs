//! Queries the running agent, or its answers in a bundle, for `why`. Without an answer, the results are empty.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            answers::Neighbor,
            socket::{Command, IncidentsAnswer, send},
        },
        messages::{Message, Probe},
    },
    cli::client::source::Source,
    diagnosis::why::{Agent, Check, CheckedPath, Part},
    ids::Mac,
    redirect::Redirect,
    topology::{BridgeGroup, GatewayRouter},
};

/// Whether the agent is absent, observing, paused or steering; and `true` if it leaves this bridge to another program.
pub(super) async fn state(source: &Source, group: &BridgeGroup) -> (Agent, bool) {
    let Ok(status) = source.agent::<AgentStatus>(Command::Status).await else {
        return (Agent::Absent, false);
    };
    let state = match (status.steering_gate, status.paused) {
        (false, _) => Agent::Observing,
        (true, true) => Agent::Paused,
        (true, false) => Agent::Steering,
    };
    let mut bridges = status.steering.iter();
    (
        state,
        bridges.any(|bridge| *bridge.bridge == *group.bridge && bridge.standing_down),
    )
}

/// An informational line of the report for each active failover redirect of these neighbours.
pub(super) async fn redirects(
    source: &Source,
    group: &BridgeGroup,
    neighbors: &[IpAddr],
) -> Vec<Check> {
    let active = active_redirects(source, group).await.into_iter();
    let active = active.filter(|redirect| neighbors.contains(&redirect.ip));
    let note =
        |redirect| format!("neighsteer redirects until no router uses an old MAC: {redirect}");
    active
        .map(|redirect| Part::Binding.note(note(redirect)))
        .collect()
}

/// Maps each old MAC to the new one, as an active redirect rewrites them in packets for `address` through `neighbor`.
pub(super) async fn redirected(
    source: &Source,
    group: &BridgeGroup,
    neighbor: IpAddr,
    address: IpAddr,
) -> BTreeMap<Mac, Mac> {
    let mut active = active_redirects(source, group).await.into_iter();
    let Some(redirect) = active.find(|redirect| redirect.ip == neighbor) else {
        return BTreeMap::new();
    };
    let old_macs = redirect.rewritten(group, address).into_iter();
    old_macs.map(|old| (old, redirect.to)).collect()
}

async fn active_redirects(source: &Source, group: &BridgeGroup) -> Vec<Redirect> {
    let status = source.agent::<AgentStatus>(Command::Status).await.ok();
    let bridge_status = status.and_then(|mut status| status.redirects.remove(&*group.bridge));
    bridge_status
        .map(|status| status.active)
        .unwrap_or_default()
}

/// A neighbour's MAC according to the agent: an active redirect's new MAC, else the MAC that last claimed the address.
/// If that MAC shares load with `bound` (the router's binding), returns `bound`.
pub(super) async fn last_seen(
    source: &Source,
    group: &BridgeGroup,
    neighbor: IpAddr,
    bound: Option<Mac>,
) -> Option<Mac> {
    // The list is up to two seconds old, and a redirect begins with the announcement.
    let mut active = active_redirects(source, group).await.into_iter();
    if let Some(redirect) = active.find(|redirect| redirect.ip == neighbor) {
        return Some(redirect.to);
    }
    let listed = source.agent::<Vec<Neighbor>>(Command::Neighbours).await;
    last_mac(&listed.ok()?, group, neighbor, bound)
}

/// Like [`last_seen`], from a neighbour list that was already fetched, and without regard to redirects.
pub(super) fn last_mac(
    listed: &[Neighbor],
    group: &BridgeGroup,
    neighbor: IpAddr,
    bound: Option<Mac>,
) -> Option<Mac> {
    let entry = find(listed, group, neighbor)?;
    let last = entry.claims.first()?.mac;
    let shared = &entry.record.shared_by;
    let bound = bound.filter(|mac| shared.contains(mac) && shared.contains(&last));
    Some(bound.unwrap_or(last))
}

/// The MAC that a router without a row gets from the shared lookup.
pub(super) fn shared_mac(
    listed: &[Neighbor],
    (group, router): (&BridgeGroup, &GatewayRouter),
    neighbor: IpAddr,
) -> Option<Mac> {
    if router.name == group.source.name {
        return None;
    }
    find(listed, group, neighbor)?.record.shared_lookup
}

fn find<'a>(listed: &'a [Neighbor], group: &BridgeGroup, address: IpAddr) -> Option<&'a Neighbor> {
    let vlan = group.gateway_vlan.unwrap_or_default();
    let mut entries = listed.iter();
    entries.find(|entry| {
        entry.address == address && entry.vlan == vlan && entry.bridge == group.bridge
    })
}

/// The checks for the open incidents, and a note if the agent cannot detect some.
pub(super) async fn incidents(source: &Source, path: CheckedPath<'_>) -> Vec<Check> {
    let report = source.agent::<IncidentsAnswer>(Command::Incidents).await;
    let mut report = report.unwrap_or_default();
    let mut checks = path.incidents(&report.open.0);
    let not_seen = report.not_seen.remove(&path.group.bridge);
    checks.extend(not_seen.map(|reason| Part::Incident.note(reason.to_string())));
    checks
}

/// Reports a probe to the agent, which may find the repair of a disputed address in its replies.
pub(super) async fn report_probe(source: &Source, probe: Probe) {
    if let Source::Live { state_dir, .. } = source
        && let Err(error) = send::<bool>(state_dir, &Message::Probed(probe)).await
    {
        tracing::debug!(%error, "the probe is not reported to an agent");
    }
}
