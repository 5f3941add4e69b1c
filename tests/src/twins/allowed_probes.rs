//! Computes how many probes the agent may send during a step.

use std::time::Duration;

use super::history::{Address, Agent, FrameKind, Owner, SOURCE, Step};
use super::limits::LimitTracker;
use super::record::Observation;

/// Maximum number of probes sent to verify one claim to a node's address: three to each of three
/// MACs, retried five times if there is no answer.
const MAX_NODE_PROBES: usize = 3 * 3 * (1 + 5);
/// Probes per attempt to heal an unresponsive MAC: three unicast and two broadcast.
const MAX_HEALING_PROBES: usize = 5;
/// Number of probes sent to check whether an old MAC still responds.
const MAX_OLD_MAC_PROBES: usize = 3;

impl LimitTracker {
    /// Returns how many healing probes this step's traffic may trigger. None are allowed if the MAC
    /// in use responds. If the MAC is correct but returns no traffic, the agent may still probe it,
    /// so this also records the time.
    pub(super) fn record_healing_probes(
        &mut self,
        step: &Step,
        address: Address,
        observation: &Observation,
    ) -> usize {
        if matches!(self.agent, Agent::Absent | Agent::Paused) {
            return 0;
        }
        let last_lost_ping_at = observation
            .echoes
            .keys()
            .flat_map(|network| observation.echoes_of(*network))
            .filter(|echo| echo.answered.is_none())
            .map(|echo| echo.sent)
            .max();
        let loss_duration = match *step {
            // Every host filters the port, so the whole attempt goes unanswered.
            Step::Connect(.., seconds) => Some(Duration::from_secs(seconds.into())),
            Step::Ping(..) | Step::PingFor(..) => last_lost_ping_at,
            _ => return 0,
        };

        let owners = self.hosts.responders(address);
        let sends_from_other_mac = owners
            .iter()
            .any(|owner| owner.mac_for(address) != owner.host.mac());
        let valid_mac_drops_packets = matches!(step, Step::Connect(..))
            || (self.hosts.has_proxy_fabric() && loss_duration.is_some());
        if sends_from_other_mac || valid_mac_drops_packets {
            self.probed_at.insert(address, observation.at);
        }

        match loss_duration {
            // Allow one attempt, plus another for every two seconds of loss.
            Some(duration) => MAX_HEALING_PROBES * (1 + (duration.as_secs() / 2) as usize),
            None if sends_from_other_mac => 1,
            None => 0,
        }
    }

    /// Returns how many requests in this step can be attributed to node probes, per address.
    pub(super) fn allowed_node_probes(
        &self,
        step: &Step,
        observation: &Observation,
    ) -> Vec<(Address, usize)> {
        let claims = match step {
            Step::Dispute(.., seconds) => 1 + usize::from(*seconds),
            _ => 1,
        };
        let probes = |address: &Address| {
            observation
                .requests_for(Some(*address))
                .min(claims * MAX_NODE_PROBES)
        };
        self.contested_addresses
            .iter()
            .map(|address| (*address, probes(address)))
            .collect()
    }

    /// How many probes of an old MAC a step may cause.
    pub(super) fn allowed_old_mac_probes(
        &self,
        step: &Step,
        address: Address,
        observation: &Observation,
    ) -> usize {
        let can_trigger_probe = |frame_kind| match frame_kind {
            FrameKind::RequestForNode | FrameKind::UnicastRequest => true,
            FrameKind::RequestForOther => address.is_ipv6(),
            _ => false,
        };
        let has_resolving_follower = observation
            .echoes
            .keys()
            .any(|network| *network != SOURCE && !observation.rows.contains_key(network));
        let senders = match *step {
            Step::Send(_, host, frame_kind) if can_trigger_probe(frame_kind) => self
                .hosts
                .owner(address, host)
                .into_iter()
                .collect::<Vec<_>>(),
            Step::SendAsNonOwner(_, host, frame_kind) if can_trigger_probe(frame_kind) => {
                vec![Owner::with_defaults(host)]
            }
            _ if observation.mirrors_on_demand && has_resolving_follower => {
                let proxy = self.hosts.proxy(address).map(Owner::with_defaults);
                self.hosts
                    .responders(address)
                    .into_iter()
                    .chain(proxy)
                    .collect::<Vec<_>>()
            }
            _ => return 0,
        };
        let has_new_mac = senders
            .into_iter()
            .map(|sender| self.hosts.seen_from_node(sender).mac_for(address))
            .any(|mac| observation.rows.values().any(|old| *old != mac));
        if has_new_mac && self.agent == Agent::Running {
            MAX_OLD_MAC_PROBES
        } else {
            0
        }
    }
}
