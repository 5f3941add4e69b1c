//! Adds `why` checks for this node's EgressIPs: whether another host answers for one, and which
//! of them receive no return traffic, according to the running agent.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_contract::why::Outcome;
use neighsteer_diagnosis::why::{Check, OnWire, Part};
use neighsteer_ovn::{
    healing::{Assignment, SilentEgressIp},
    model::gateway::{FrameKind, Gateway, Role},
};

use super::examiner::Examiner;
use crate::agent::{
    api::{agent_status::AgentStatus, socket::Command},
    healing::State,
};

/// How long return traffic must be absent before we report it. A shorter gap could just be a slow
/// server.
const MIN_SILENCE_MS: u64 = 2_000;
/// Maximum number of addresses to report when the sender's EgressIP is unknown.
const MAX_ADDRESSES: usize = 3;

/// Probes an EgressIP or VIP of this node, for which no other host should answer. Returns no checks
/// for any other address, or if no frame may be sent.
pub(super) async fn probe(examiner: &Examiner<'_>, address: IpAddr) -> anyhow::Result<Vec<Check>> {
    let group = examiner.group;
    // Without the node's NAT and host addresses, the probe takes the address for a neighbour's.
    let gateway = &Gateway::for_group(group);
    if examiner.query.passive
        || examiner.data_source.bundle().is_some()
        || !matches!(examiner.gateway.role(address), Role::Nat | Role::Host)
        || gateway.role(address) != Role::Neighbor
    {
        return Ok(Vec::new());
    }

    let examiner = Examiner {
        gateway,
        ..*examiner
    };
    let result = examiner.probe_if_allowed(address, None).await?;
    let OnWire::Probed(frames) = &result.wire else {
        let mut check = result.wire.check(group, gateway, address);
        // No other host should answer, but those that were not asked might.
        if result.wire.is_silent() {
            check.outcome = Outcome::Unknown;
        }
        return Ok(vec![check]);
    };
    let other = frames
        .iter()
        .find(|frame| frame.form == FrameKind::Reply && frame.mac != group.bridge_mac);
    let check = match (other.map(|frame| frame.mac), result.unasked_hosts) {
        (Some(mac), _) => Part::Wire.failed(
            format!("{address} is an address of this node, but {mac} answers for it too"),
            other_host_advice(mac),
        ),
        (None, Some(unasked_hosts)) => unasked_hosts,
        (None, None) => Part::Wire.ok(format!("no other host answers for {address}")),
    };
    Ok(vec![check])
}

fn other_host_advice(mac: Mac) -> String {
    format!(
        "look up {mac} in the switch. If it is a server's, give it or the EgressIP another address; \
         if it is a node's, `kubectl get egressips` shows which node should have the address; if it \
         is a router's, turn its proxy ARP or NDP off"
    )
}

/// Returns a check for each silent EgressIP that the sender might be using. `source_ip` is the
/// sender's address after the router's SNAT.
pub(super) async fn checks(
    examiner: &Examiner<'_>,
    source_ip: Option<IpAddr>,
    is_sender_pod: bool,
) -> Vec<Check> {
    let status = examiner
        .data_source
        .query_agent::<AgentStatus>(Command::Status)
        .await;
    let status = status.unwrap_or_default();
    let has_incident = |address| {
        status
            .incidents
            .iter()
            .any(|it| it.issue.subject.address() == Some(address))
    };
    let Some(healing) = status.healing.get(&examiner.group.bridge) else {
        return Vec::new();
    };
    // For a UDN, the bridge applies the EgressIP based on a packet mark, which `why` does not
    // track.
    let pod_egress_ip = source_ip
        .filter(|source_ip| is_sender_pod && examiner.gateway.role(*source_ip) != Role::Masquerade);
    let may_be_used = |silent: &&SilentEgressIp| {
        silent.silent_ms >= MIN_SILENCE_MS
            && silent.address.is_ipv4() == examiner.query.address.is_ipv4()
            && pod_egress_ip.is_none_or(|egress_ip| egress_ip == silent.address)
    };
    let silent = healing.silent_egress_ips.iter().filter(may_be_used);
    silent
        .take(MAX_ADDRESSES)
        .map(|silent| {
            check(
                silent,
                healing.state,
                pod_egress_ip.is_some(),
                has_incident(silent.address),
            )
        })
        .collect()
}

/// Describes one silent EgressIP. The advice depends on whether healing is active, because the
/// agent then announces the address to correct a stale MAC on the next hop.
fn check(
    silent: &SilentEgressIp,
    healing_state: State,
    is_used_by_pod: bool,
    has_incident: bool,
) -> Check {
    let address = silent.address;
    let label = if is_used_by_pod {
        "the pod's EgressIP"
    } else {
        "the EgressIP"
    };
    let seconds = silent.silent_ms / 1_000;
    let mut finding = format!(
        "packets are sent from {label} {address}, but no reply has arrived for {seconds} s"
    );
    let likely_cause = "the next hop may have the wrong MAC for this address";
    let assigned_node = match &silent.assignment {
        Assignment::OtherNode { node } => Some(format!("node {node}")),
        Assignment::NoNode => Some("no node".to_owned()),
        Assignment::Unknown | Assignment::ThisNode | Assignment::NoAnswer => None,
    };
    let is_foreign = assigned_node.is_some() || silent.other_mac.is_some();
    let advice = if let Some(node) = assigned_node {
        finding += &format!("; the address is not this node's own: it is assigned to {node}");
        "check that ovnkube-node runs on this node and reaches the API server".to_owned()
    } else if let Some(mac) = silent.other_mac {
        finding += &format!("; another host with the MAC {mac} has answered for it");
        other_host_advice(mac)
    } else if silent.assignment == Assignment::NoAnswer {
        finding += "; the API server has not confirmed that the address is this node's own";
        "check this node's connection to the API server: the agent announces nothing without it"
            .to_owned()
    } else if silent.assignment == Assignment::Unknown {
        format!(
            "{likely_cause}: if the address is this node's, announce it. With --heal, the agent \
             announces only an EgressIP that the API server assigns to this node"
        )
    } else if silent.waits_for_ovnkube {
        finding += "; ovnkube drops announcements, because the address may have moved";
        "check that ovnkube-node runs on this node and has finished starting".to_owned()
    } else if silent.is_announced {
        finding += ", although the agent has announced it";
        format!(
            "look for a firewall that drops packets from {address}, and for a static ARP or NDP \
             entry on the next hop"
        )
    } else {
        match healing_state {
            State::Active => format!(
                "{likely_cause}: the agent will announce the address if the traffic is not \
                 one-way, the next hop answers and no other host uses the address, so run this \
                 command again in a minute"
            ),
            State::Paused => {
                format!("{likely_cause}: run `neighsteer resume` so that the agent announces it")
            }
            State::Off | State::Unavailable => format!(
                "{likely_cause}: with --heal, the agent announces the address unless another host \
                 uses it"
            ),
        }
    };
    let had_return_traffic = silent.was_answered;
    let may_affect_sender =
        is_used_by_pod || had_return_traffic || is_foreign || has_incident || !silent.is_announced;
    // `Part::Answer` is the step of `why` that covers the return path.
    if is_used_by_pod && is_foreign {
        Part::Answer.failed(finding, advice)
    } else if may_affect_sender {
        Part::Answer.unknown(finding, advice)
    } else {
        // Announcing the address made no difference, so this is probably one-way traffic from
        // another pod.
        Part::Answer.note(finding)
    }
}
