//! Queries the running agent, or its answers in a bundle, for `why`. Without an answer, the results are empty.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use crate::{
    agent::api::{
        answers::Neighbor,
        socket::{Command, IncidentsAnswer},
        status::AgentStatus,
    },
    cli::client::source::Source,
    ids::Mac,
    incidents::{AddedCause, Cause, Diagnosis, Incident},
    redirect::Redirect,
    topology::{BridgeGroup, GatewayRouter},
    why::{Agent, Check, Part},
};

/// How many open incidents are listed.
const MAX_INCIDENTS: usize = 8;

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

/// An informational line of the report for each active failover redirect of these neighbors.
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
    let olds = redirect.rewritten(group, address).into_iter();
    olds.map(|old| (old, redirect.to)).collect()
}

async fn active_redirects(source: &Source, group: &BridgeGroup) -> Vec<Redirect> {
    let status = source.agent::<AgentStatus>(Command::Status).await.ok();
    let here = status.and_then(|mut status| status.redirects.remove(&*group.bridge));
    here.map(|status| status.active).unwrap_or_default()
}

/// A neighbor's MAC according to the agent: an active redirect's new MAC, else the MAC that last claimed the address.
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

/// Like [`last_seen`], from a neighbor list that was already fetched, and without regard to redirects.
pub(super) fn last_mac(
    listed: &[Neighbor],
    group: &BridgeGroup,
    neighbor: IpAddr,
    bound: Option<Mac>,
) -> Option<Mac> {
    let vlan = group.gateway_vlan.unwrap_or_default();
    let is_its = |entry: &&Neighbor| {
        entry.bridge == group.bridge && entry.vlan == vlan && entry.address == neighbor
    };
    let entry = listed.iter().find(is_its)?;
    let (last, shared) = (entry.claims.first()?.mac, &entry.record.shared_by);
    let bound = bound.filter(|mac| shared.contains(mac) && shared.contains(&last));
    Some(bound.unwrap_or(last))
}

/// Up to eight open incidents: failed checks if they affect the router, else notes if they are about `subjects`
/// (address, next hops, their MACs). With `has_probed`, those MACs count as having replied.
pub(super) async fn incidents(
    source: &Source,
    group: &BridgeGroup,
    router: &GatewayRouter,
    subjects: &[String],
    has_probed: bool,
) -> Vec<Check> {
    let macs = subjects.iter().filter_map(|subject| subject.parse().ok());
    let macs: Vec<Mac> = macs.collect();
    let has_reply = has_probed && !macs.is_empty();
    let check = |incident: Incident| {
        let (cause, issue) = (incident.cause(), incident.issue);
        let is_subject = subjects.contains(&issue.subject);
        if issue.cause == Cause::SilentHost && is_subject {
            let silent = incident
                .figures
                .map(|figures| figures.macs)
                .unwrap_or_default();
            return Some(silent_host(issue, &silent, &macs, has_probed));
        }
        let is_no_carrier = cause == AddedCause::NoCarrier.into();
        let disturbs = match issue.cause {
            Cause::NodeAddressTaken
            | Cause::Flood
            | Cause::ForwardingTableFull
            | Cause::KernelTableFull
            | Cause::RateLimit => true,
            Cause::AddressDisputed | Cause::MacMoves | Cause::NotLearnt => is_subject,
            Cause::Scan => *issue.subject == *router.external_port,
            // The incident outlasts the loss, and a reply shows that the carrier is back.
            _ => is_no_carrier && !has_reply,
        };
        let found = format!("{cause} is open: {}; {}", issue.what, issue.effect);
        if disturbs {
            Some(Part::Incident.wrong(found, issue.advice))
        } else {
            (is_subject || is_no_carrier).then(|| Part::Incident.note(found))
        }
    };
    let report = source.agent::<IncidentsAnswer>(Command::Incidents).await;
    let mut report = report.unwrap_or_default();
    let here = report.open.0.into_iter().filter(|incident| {
        let bridge = incident.issue.bridge.as_ref();
        bridge.is_none_or(|bridge| *bridge == group.bridge)
    });
    let mut checks: Vec<_> = here.filter_map(check).collect();
    checks.sort_by_key(|check| Reverse(check.outcome));
    checks.truncate(MAX_INCIDENTS);
    let not_seen = report.not_seen.remove(&group.bridge);
    checks.extend(not_seen.map(|reason| Part::Incident.note(reason.to_string())));
    checks
}

/// The check for an open `silent-host` incident. It fails unless the neighbor now has another MAC than the `silent`
/// ones, because an ARP reply does not prove that packets arrive.
fn silent_host(issue: Diagnosis, silent: &[Mac], macs: &[Mac], has_probed: bool) -> Check {
    let found = format!("{} is open: {}; {}", issue.cause, issue.what, issue.effect);
    let is_same = macs.iter().any(|mac| silent.contains(mac));
    if !is_same && !macs.is_empty() {
        return Part::Incident.note(found);
    }
    if !is_same || !has_probed {
        return Part::Incident.wrong(found, issue.advice);
    }
    let (cause, subject) = (issue.cause, issue.subject);
    let protocol = if subject.contains(':') { "NDP" } else { "ARP" };
    Part::Incident.wrong(
        format!("{protocol} is answered, packets are not: {cause} is open for {subject}"),
        format!(
            "check that {subject} is up and forwards: a switch may answer {protocol} for it from a table; `neighsteer incidents` has the lost packets"
        ),
    )
}
