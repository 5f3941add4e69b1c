//! Adds `why` checks for EgressIPs that, according to the running agent, are not receiving any
//! return traffic.

use std::net::IpAddr;

use neighsteer_ovn::healing::SilentEgressIp;

use super::examiner::Examiner;
use crate::{
    agent::{
        api::{agent_status::AgentStatus, socket::Command},
        healing::State,
    },
    diagnosis::why::{Check, Part},
    gateway::Role,
};

/// How long return traffic must be absent before we report it. A shorter gap could just be a slow
/// server.
const MIN_SILENCE_MS: u64 = 2_000;
/// Maximum number of addresses to report when the sender's EgressIP is unknown.
const MAX_ADDRESSES: usize = 3;

/// Returns a check for each silent EgressIP that the sender might be using. `source` is the
/// sender's address after the router's SNAT.
pub(super) async fn checks(
    examiner: &Examiner<'_>,
    source: Option<IpAddr>,
    is_pod: bool,
) -> Vec<Check> {
    let status = examiner
        .source
        .query_agent::<AgentStatus>(Command::Status)
        .await;
    let Some(healing) = status
        .unwrap_or_default()
        .healing
        .remove(&examiner.group.bridge)
    else {
        return Vec::new();
    };
    // For a UDN, the bridge applies the EgressIP based on a packet mark, which `why` does not
    // track.
    let source =
        source.filter(|source| is_pod && examiner.gateway.role(*source) != Role::Masquerade);
    let may_be_used = |silent: &&SilentEgressIp| {
        silent.silent_ms >= MIN_SILENCE_MS
            && silent.address.is_ipv4() == examiner.question.address.is_ipv4()
            && source.is_none_or(|source| source == silent.address)
    };
    let silent = healing.silent_egress_ips.iter().filter(may_be_used);
    silent
        .take(MAX_ADDRESSES)
        .map(|silent| check(silent, healing.state, source.is_some()))
        .collect()
}

fn check(silent: &SilentEgressIp, state: State, is_used: bool) -> Check {
    let address = silent.address;
    let owner = if is_used {
        "the pod's EgressIP"
    } else {
        "this node's EgressIP"
    };
    let seconds = silent.silent_ms / 1_000;
    let mut found = format!(
        "packets leave with {owner} {address}, and none has come back to it for {seconds} s"
    );
    let wrong_mac = "the next hop may have another MAC for it";
    let advice = if let Some(mac) = silent.other_mac {
        found += &format!("; another host with the MAC {mac} has answered for it");
        "find that host: `kubectl get egressips` names the node that should have the address"
            .to_owned()
    } else if silent.is_announced {
        found += ", although the agent has announced it";
        format!(
            "look for a firewall that drops packets from {address}, and for a static ARP or NDP \
             entry on the next hop"
        )
    } else {
        match state {
            State::Active => format!(
                "{wrong_mac}: the agent announces it if the next hop answers and no other host \
                 has it, so run this command again in a minute"
            ),
            State::Paused => {
                format!("{wrong_mac}: after `neighsteer resume`, the agent announces it")
            }
            State::Off | State::Unavailable => format!(
                "{wrong_mac}: an agent with --heal announces it, unless another host has it"
            ),
        }
    };
    if is_used && silent.other_mac.is_some() {
        Part::Answer.wrong(found, advice)
    } else if is_used || silent.was_answered || !silent.is_announced {
        Part::Answer.unknown(found, advice)
    } else {
        // Announcing the address made no difference, so this is probably one-way traffic from
        // another pod.
        Part::Answer.note(found)
    }
}
