//! Fetches agent state for `why`, from either the running agent or a bundle. Queries return empty
//! results if the agent is unavailable.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_diagnosis::{
    incidents::Neighbor,
    why::{Agent, Check, CheckedPath, Part, SeenByAgent},
};
use neighsteer_ovn::{
    model::topology::{BridgeGroup, GatewayRouter},
    steering::redirect::Redirect,
};

use crate::{
    agent::api::{
        agent_status::AgentStatus,
        socket::{Command, IncidentsAnswer},
    },
    cli::client::source::Source,
};

/// What the agent is doing on one bridge.
pub(super) struct AgentState {
    pub(super) activity: Agent,
    /// Whether the agent has stood down on this bridge in favour of another program.
    pub(super) is_standing_down: bool,
}

pub(super) async fn agent_state(source: &Source, group: &BridgeGroup) -> AgentState {
    let Ok(status) = source.query_agent::<AgentStatus>(Command::Status).await else {
        return AgentState {
            activity: Agent::Absent,
            is_standing_down: false,
        };
    };
    let is_steering_enabled = status.steering_gate;
    let activity = match (is_steering_enabled, status.paused) {
        (false, _) => Agent::Observing,
        (true, true) => Agent::Paused,
        (true, false) => Agent::Steering,
    };
    let is_standing_down = status
        .steering
        .iter()
        .any(|bridge| *bridge.bridge == *group.bridge && bridge.standing_down);
    AgentState {
        activity,
        is_standing_down,
    }
}

/// Returns a note for each active failover redirect that affects `neighbours`.
pub(super) async fn redirect_notes(
    source: &Source,
    group: &BridgeGroup,
    neighbours: &[IpAddr],
) -> Vec<Check> {
    let active = active_redirects(source, group)
        .await
        .into_iter()
        .filter(|redirect| neighbours.contains(&redirect.ip));
    let describe =
        |redirect| format!("traffic is redirected until no router uses an old MAC: {redirect}");
    active
        .map(|redirect| Part::Binding.note(describe(redirect)))
        .collect()
}

/// Returns the old-to-new MAC rewrites that an active redirect applies to packets sent to `address`
/// via `neighbour`.
pub(super) async fn mac_rewrites(
    source: &Source,
    group: &BridgeGroup,
    neighbour: IpAddr,
    address: IpAddr,
) -> BTreeMap<Mac, Mac> {
    let Some(redirect) = active_redirects(source, group)
        .await
        .into_iter()
        .find(|redirect| redirect.ip == neighbour)
    else {
        return BTreeMap::new();
    };
    redirect
        .rewritten_macs(group, address)
        .into_iter()
        .map(|old| (old, redirect.to))
        .collect()
}

async fn active_redirects(source: &Source, group: &BridgeGroup) -> Vec<Redirect> {
    let status = source
        .query_agent::<AgentStatus>(Command::Status)
        .await
        .ok();
    status
        .and_then(|mut status| status.redirects.remove(&*group.bridge))
        .map(|status| status.active)
        .unwrap_or_default()
}

/// Returns the MAC to which an active redirect sends the neighbour's packets.
pub(super) async fn redirect_target(
    source: &Source,
    group: &BridgeGroup,
    neighbour: IpAddr,
) -> Option<Mac> {
    let mut active = active_redirects(source, group).await.into_iter();
    Some(active.find(|redirect| redirect.ip == neighbour)?.to)
}

/// Returns the agent's view of a neighbour's MAC: the target of an active redirect, or otherwise
/// the MAC that most recently claimed the address. If that MAC shares load with the router's
/// `bound_mac`, returns `bound_mac` instead.
pub(super) async fn last_seen_mac(
    source: &Source,
    group: &BridgeGroup,
    neighbour: IpAddr,
    bound_mac: Option<Mac>,
) -> Option<Mac> {
    // Check redirects first. They start as soon as a new MAC is announced, whereas the neighbour
    // list can be two seconds old.
    if let Some(mac) = redirect_target(source, group, neighbour).await {
        return Some(mac);
    }
    let neighbour_list = source
        .query_agent::<Vec<Neighbor>>(Command::Neighbours)
        .await;
    last_claimed_mac(&neighbour_list.ok()?, group, neighbour, bound_mac)
}

/// Like [`last_seen_mac`], but uses an existing neighbour list and ignores redirects.
pub(super) fn last_claimed_mac(
    neighbour_list: &[Neighbor],
    group: &BridgeGroup,
    neighbour: IpAddr,
    bound_mac: Option<Mac>,
) -> Option<Mac> {
    let entry = find_neighbour(neighbour_list, group, neighbour)?;
    let latest_mac = entry.claims.first()?.mac;
    let load_sharing_macs = &entry.record.shared_by;
    let bound_mac = bound_mac
        .filter(|mac| load_sharing_macs.contains(mac) && load_sharing_macs.contains(&latest_mac));
    Some(bound_mac.unwrap_or(latest_mac))
}

/// Returns the MAC that the shared lookup supplies to a router without its own row.
pub(super) fn shared_lookup_mac(
    neighbour_list: &[Neighbor],
    group: &BridgeGroup,
    router: &GatewayRouter,
    neighbour: IpAddr,
) -> Option<Mac> {
    if router.name == group.source.name {
        return None;
    }
    find_neighbour(neighbour_list, group, neighbour)?
        .record
        .shared_lookup
}

/// Returns what the agent has seen of a neighbour, or `None` if no agent answers.
pub(super) async fn seen_by_agent(
    source: &Source,
    group: &BridgeGroup,
    neighbour: IpAddr,
) -> Option<SeenByAgent> {
    let status: AgentStatus = source.query_agent(Command::Status).await.ok()?;
    let list: Vec<Neighbor> = source.query_agent(Command::Neighbours).await.ok()?;
    let need = status
        .need
        .as_ref()
        .and_then(|need| need.get(&*group.bridge));
    let mut seen = SeenByAgent {
        sees_traffic: need.is_some_and(|need| need.no_evidence.is_none()),
        ..SeenByAgent::default()
    };
    if let Some(entry) = find_neighbour(&list, group, neighbour) {
        // Claims without a port are this node's own.
        let claims = entry.claims.iter().filter(|claim| claim.port.is_some());
        seen.macs = claims.map(|claim| claim.mac).chain(entry.node).collect();
        seen.announced_by = entry.announced_by;
        seen.record.clone_from(&entry.record);
    }
    Some(seen)
}

fn find_neighbour<'a>(
    neighbour_list: &'a [Neighbor],
    group: &BridgeGroup,
    address: IpAddr,
) -> Option<&'a Neighbor> {
    let vlan = group.gateway_vlan.unwrap_or_default();
    neighbour_list.iter().find(|entry| {
        entry.address == address && entry.vlan == vlan && entry.bridge == group.bridge
    })
}

/// Converts open incidents to checks, adding a note if the agent is unable to detect some kinds of
/// incident.
pub(super) async fn incident_checks(source: &Source, path: CheckedPath<'_>) -> Vec<Check> {
    let mut report = source
        .query_agent::<IncidentsAnswer>(Command::Incidents)
        .await
        .unwrap_or_default();
    let mut checks = path.incidents(&report.open);
    if let Some(detection_gap) = report.not_seen.remove(&path.group.bridge) {
        checks.push(Part::Incident.note(detection_gap.to_string()));
    }
    checks
}
