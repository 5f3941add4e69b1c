//! The flows that make our no-flood flags harmless without an agent.
//!
//! Flags have no timeout, and an ovnkube-node that sets none reaches the followers by floods. So fallback flows, which have
//! no timeout either, repeat each flood of ARP, NS and NA for the flagged ports. While an agent steers, a flow of the next
//! priority overrides each of them with the plain flood. These overrides end with the steering lease.

use super::{
    bridge_plan::BridgePlan,
    cookies::{FALLBACK_COOKIE, OVERRIDE_COOKIE},
    fan_out::UNTRACKED_PRIORITY,
    manager_signs::{HOST_NDP_PRIORITY, ManagerSigns, Sign},
    service_scope::ServiceScope,
    static_fdb::StaticFdb,
    steering_flows::{NEIGHBOR_ADVERTISEMENT, NEIGHBOR_SOLICITATION, arp, icmpv6},
    steering_lease::{LEASE_COOKIE, lease_and_spacer},
};
use crate::openflow::{
    self, Action, ExtraAction, Flow, FlowChanges, InstalledFlow, Match, pcp_flow,
};

/// The priority directly above the catch-all flows of tables 0 and 1.
const ABOVE_CATCH_ALL: u16 = 1;

/// The most followers that get a frame before `NORMAL`. At about 110 resubmits each, they stay below the limit.
const MAX_BEFORE_NORMAL: usize = 30;

/// The changes that turn the installed fallback flows, overrides and steering lease into `desired`.
#[doc(hidden)]
#[must_use]
pub fn fallback_diff(desired: &[Flow], installed: &[InstalledFlow]) -> FlowChanges {
    let mut all = FlowChanges::default();
    for cookie in [FALLBACK_COOKIE, OVERRIDE_COOKIE, LEASE_COOKIE] {
        let has_cookie = |flow: &&Flow| flow.cookie == cookie;
        let desired: Vec<Flow> = desired.iter().filter(has_cookie).cloned().collect();
        let installed = installed.iter().map(|entry| &entry.flow).filter(has_cookie);
        let changes = openflow::diff(cookie, &desired, installed);
        all.delete.extend(changes.delete);
        all.add.extend(changes.add);
    }
    all
}

impl BridgePlan {
    /// The flows that a running agent keeps for the case of its crash: [`Self::fallback_flows`] and the steering lease.
    /// Empty without steering.
    #[doc(hidden)]
    #[must_use]
    pub fn flows_for_crash(&self, manager: &ManagerSigns) -> Vec<Flow> {
        let mut flows = self.fallback_flows(manager);
        if !flows.is_empty() {
            flows.extend(lease_and_spacer());
        }
        flows
    }

    /// The fallback flows and their overrides, if the flags are ours alone, and the [`pcp_flow`] that all lasting flows
    /// need. Empty without steering.
    #[doc(hidden)]
    #[must_use]
    pub fn fallback_flows(&self, manager: &ManagerSigns) -> Vec<Flow> {
        let (Some(scope), Some(host)) = (self.services, &self.static_fdb) else {
            return Vec::new();
        };
        if manager.uses_no_flood() || self.no_flood.is_empty() {
            return vec![pcp_flow(OVERRIDE_COOKIE)];
        }

        let mut flows = vec![pcp_flow(FALLBACK_COOKIE)];
        let multicast = Match {
            dl_vlan: scope.vlan,
            ..Match::multicast()
        };
        let ns = icmpv6(&multicast, NEIGHBOR_SOLICITATION);
        let na = icmpv6(&multicast, NEIGHBOR_ADVERTISEMENT);
        let to_all = self.normal_and_followers(scope);
        let flood = |table, matches| {
            overridden(
                fallback(table, ABOVE_CATCH_ALL, matches, &to_all),
                Action::Normal,
            )
        };
        if scope.ipv4 {
            flows.extend(flood(0, arp(&multicast)));
        }
        if scope.ipv6 {
            flows.extend(flood(0, ns.clone()));
            flows.extend(flood(0, na.clone()));
        }

        // `ALL` has the order of `FLOOD`, so it reaches the same ports beyond the resubmit limit.
        let untracked = |matches| {
            fallback(
                1,
                UNTRACKED_PRIORITY + 1,
                matches,
                &[ExtraAction::All.into()],
            )
        };
        if scope.ipv6 && !manager.has(Sign::NaToEachRouter) {
            let to_node = Match {
                dl_vlan: scope.vlan,
                dl_dst: Some(host.mac),
                ..Match::default()
            };
            // This flow has no override: an NA that no steering flow takes has no other way to the followers.
            flows.push(untracked(icmpv6(&to_node, NEIGHBOR_ADVERTISEMENT)));
        }
        if scope.ipv6 && !manager.has(Sign::ConntrackByMac) {
            flows.extend(flood(1, ns));
            flows.extend(overridden(untracked(na), Action::Flood));
        }
        flows.extend(self.host_fallback(scope, host, manager));
        flows
    }

    /// The flows for those announcements of the host that the flows above the catch-all miss.
    fn host_fallback(
        &self,
        scope: ServiceScope,
        host: &StaticFdb,
        manager: &ManagerSigns,
    ) -> Vec<Flow> {
        if manager.has(Sign::FanOutWithoutTag) {
            // The host's floods stay untagged, so the routers discard them.
            return Vec::new();
        }

        let from_host = Match {
            in_port: Some(host.leads_to),
            dl_src: Some(host.mac),
            ..Match::multicast()
        };
        let to_all = match scope.vlan {
            None => self.normal_and_followers(scope),
            // The host's port is an access port, whose frames only `NORMAL` tags.
            Some(vlan) => {
                let tagged = ExtraAction::tag(vlan).into_iter().chain(self.followers());
                std::iter::once(Action::Normal).chain(tagged).collect()
            }
        };
        let flood =
            |priority, matches| overridden(fallback(0, priority, matches, &to_all), Action::Normal);

        let mut flows = Vec::new();
        if scope.ipv4 && scope.vlan.is_some() {
            flows.extend(flood(ABOVE_CATCH_ALL, arp(&from_host)));
        }
        if scope.ipv6 && manager.has(Sign::HostNaToNormal) {
            flows.extend(flood(
                HOST_NDP_PRIORITY + 1,
                icmpv6(&from_host, NEIGHBOR_ADVERTISEMENT),
            ));
        }
        flows
    }

    /// The actions that flood a frame as `NORMAL` does without our flags.
    ///
    /// A localnet network may use up the resubmits in `NORMAL`, whose order of ports is unknown. So on a bridge with such a
    /// network the routers come first, and the source may get the frame twice.
    fn normal_and_followers(&self, scope: ServiceScope) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut followers = self.followers();
        if scope.has_localnet {
            actions.push(Action::Output(scope.source.into()));
            actions.extend(followers.by_ref().take(MAX_BEFORE_NORMAL));
        }
        actions.push(Action::Normal);
        actions.extend(followers);
        actions
    }

    fn followers(&self) -> impl Iterator<Item = Action> {
        self.no_flood
            .iter()
            .map(|port| Action::Output((*port).into()))
    }
}

fn fallback(table: u8, priority: u16, matches: Match, actions: &[Action]) -> Flow {
    Flow {
        cookie: FALLBACK_COOKIE,
        table,
        priority,
        matches,
        actions: actions.to_vec(),
    }
}

/// A fallback flow, and its override with ovnkube-node's own action.
fn overridden(fallback: Flow, plain: Action) -> [Flow; 2] {
    let above = Flow {
        cookie: OVERRIDE_COOKIE,
        priority: fallback.priority + 1,
        actions: vec![plain],
        ..fallback.clone()
    };
    [fallback, above]
}
