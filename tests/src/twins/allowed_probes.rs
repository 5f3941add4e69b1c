//! Computes how many probes for stray frames and static bindings the agent may send during a step.
//! `budget` has healing's probes.

use super::history::{Address, Agent, FrameKind, Owner, Step, is_follower};
use super::limits::LimitTracker;
use super::record::Observation;

/// Maximum number of probes sent to verify one claim to a node's address: three to each of three
/// MACs, retried five times if there is no answer.
const MAX_NODE_PROBES: usize = 3 * 3 * (1 + 5);
/// Number of probes sent to check whether an old MAC still responds.
const MAX_OLD_MAC_PROBES: usize = 3;

impl LimitTracker {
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
            .any(|network| is_follower(*network) && !observation.rows.contains_key(network));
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
