//! Builds fallback flows that keep the followers reachable if the agent stops while our no-flood
//! flags are still set.
//!
//! Port flags never expire, and ovnkube-node releases that don't set them rely on flooding to reach
//! the followers. We therefore install permanent flows that explicitly copy flooded ARP, NS and NA
//! to the flagged ports. While the agent is steering, each one is overridden by a flow one priority
//! higher that performs a plain flood. The overrides are removed when the steering lease expires.

use neighsteer_openflow::{
    changes::FlowChanges,
    extra_action::ExtraAction,
    flow::{Action, Flow, InstalledFlow},
    lasting::pcp_flow,
    matching::Match,
};

use super::{
    bridge_plan::BridgePlan,
    cookies::{FALLBACK_COOKIE, OVERRIDE_COOKIE},
    fan_out::UNTRACKED_PRIORITY,
    manager_behaviours::{Behaviour, HOST_NDP_PRIORITY, ManagerBehaviours},
    service_scope::ServiceScope,
    static_fdb::StaticFdb,
    steering_flows::{NEIGHBOR_ADVERTISEMENT, NEIGHBOR_SOLICITATION, arp, icmpv6},
    steering_lease::{LEASE_COOKIE, lease_and_spacer},
};

const INGRESS_TABLE: u8 = 0;
/// The table in which ovnkube-node handles packets that return from conntrack.
const AFTER_CONNTRACK_TABLE: u8 = 1;

/// The priority directly above the catch-all flows of tables 0 and 1.
const ABOVE_CATCH_ALL: u16 = 1;

/// The maximum number of followers to output to before `NORMAL`. Each costs about 110 resubmits, so
/// this stays under the resubmit limit.
const MAX_BEFORE_NORMAL: usize = 30;

/// Diffs the installed fallback flows, overrides and steering lease against `desired`.
#[must_use]
pub fn fallback_diff(desired: &[Flow], installed: &[InstalledFlow]) -> FlowChanges {
    let mut combined = FlowChanges::default();
    for cookie in [FALLBACK_COOKIE, OVERRIDE_COOKIE, LEASE_COOKIE] {
        let has_cookie = |flow: &&Flow| flow.cookie == cookie;
        let desired: Vec<Flow> = desired.iter().filter(has_cookie).cloned().collect();
        let installed = installed.iter().map(|entry| &entry.flow).filter(has_cookie);
        let changes = neighsteer_openflow::changes::diff(cookie, &desired, installed);
        combined.delete.extend(changes.delete);
        combined.add.extend(changes.add);
    }
    combined
}

impl BridgePlan {
    /// Returns the flows that the agent keeps installed in case it crashes, namely
    /// [`Self::fallback_flows`] and the steering lease. Empty if steering is disabled.
    #[must_use]
    pub fn flows_for_crash(&self, manager: &ManagerBehaviours) -> Vec<Flow> {
        let mut flows = self.fallback_flows(manager);
        if !flows.is_empty() {
            flows.extend(lease_and_spacer());
        }
        flows
    }

    /// Returns the [`pcp_flow`] that lasting flows depend on, plus the fallback flows and their
    /// overrides if we set no-flood flags that ovnkube-node doesn't expect. Empty if steering is
    /// disabled.
    ///
    /// Lasting flows are flows that survive ovnkube-node's `replace-flows`. They match one bit of
    /// the VLAN priority (PCP), and tc can only offload them if another flow matches all its bits.
    #[must_use]
    pub(crate) fn fallback_flows(&self, manager: &ManagerBehaviours) -> Vec<Flow> {
        let scope_if_steering = self.services;
        let (Some(scope), Some(host_entry)) = (scope_if_steering, &self.static_fdb) else {
            return Vec::new();
        };
        // No fallback is needed if ovnkube-node expects the flags, or if no port has one.
        if manager.uses_no_flood() || self.no_flood.is_empty() {
            return vec![pcp_flow(OVERRIDE_COOKIE)];
        }

        // The fallback flows outlive the lease, so the PCP flow takes their cookie to stay too.
        let mut flows = vec![pcp_flow(FALLBACK_COOKIE)];

        // Copy flooded ARP, NS and NA to the followers.
        let multicast = Match {
            dl_vlan: scope.vlan,
            ..Match::multicast()
        };
        let ns = icmpv6(&multicast, NEIGHBOR_SOLICITATION);
        let na = icmpv6(&multicast, NEIGHBOR_ADVERTISEMENT);
        let to_all_ports = self.normal_and_followers(scope);
        let flood_flows = |table, matches| {
            with_override(
                fallback_flow(table, ABOVE_CATCH_ALL, matches, &to_all_ports),
                Action::Normal,
            )
        };
        if scope.ipv4 {
            flows.extend(flood_flows(INGRESS_TABLE, arp(&multicast)));
        }
        if scope.ipv6 {
            flows.extend(flood_flows(INGRESS_TABLE, ns.clone()));
            flows.extend(flood_flows(INGRESS_TABLE, na.clone()));
        }

        // Conntrack cannot track NA, so ovnkube-node floods them from table 1. Outrank that flow.
        // `ALL` visits ports in the same order as `FLOOD`, so it reaches the same ones when the
        // resubmit limit is hit.
        let above_untracked_flow = |matches| {
            fallback_flow(
                AFTER_CONNTRACK_TABLE,
                UNTRACKED_PRIORITY + 1,
                matches,
                &[ExtraAction::All.into()],
            )
        };
        if scope.ipv6 && !manager.has(Behaviour::NaToEachRouter) {
            let to_node = Match {
                dl_vlan: scope.vlan,
                dl_dst: Some(host_entry.mac),
                ..Match::default()
            };
            // Don't override this flow. It is the only way for an NA that misses the steering flows
            // to reach the followers.
            flows.push(above_untracked_flow(icmpv6(
                &to_node,
                NEIGHBOR_ADVERTISEMENT,
            )));
        }
        if scope.ipv6 && !manager.has(Behaviour::TracksOnlySharedMac) {
            // Before v1.2, ovnkube-node sends all IPv6 through conntrack, so multicast reaches
            // table 1 too.
            flows.extend(flood_flows(AFTER_CONNTRACK_TABLE, ns));
            flows.extend(with_override(above_untracked_flow(na), Action::Flood));
        }
        flows.extend(self.host_fallback(scope, host_entry, manager));
        flows
    }

    /// Builds fallback flows for host announcements that the general fallback flows do not match.
    fn host_fallback(
        &self,
        scope: ServiceScope,
        host_entry: &StaticFdb,
        manager: &ManagerBehaviours,
    ) -> Vec<Flow> {
        if manager.has(Behaviour::FanOutStripsVlanTag) {
            // The host's floods stay untagged, so the routers discard them.
            return Vec::new();
        }

        let host_port = host_entry.openflow_port;
        let from_host = Match {
            in_port: Some(host_port),
            dl_src: Some(host_entry.mac),
            ..Match::multicast()
        };
        let to_all_ports = match scope.vlan {
            None => self.normal_and_followers(scope),
            // The host uses an access port and only `NORMAL` tags its frames, so add the tag
            // explicitly for the followers.
            Some(vlan) => {
                let tagged = ExtraAction::tag(vlan)
                    .into_iter()
                    .chain(self.follower_outputs());
                std::iter::once(Action::Normal).chain(tagged).collect()
            }
        };
        let flood_flows = |priority, matches| {
            with_override(
                fallback_flow(INGRESS_TABLE, priority, matches, &to_all_ports),
                Action::Normal,
            )
        };

        let mut flows = Vec::new();
        if scope.ipv4 && scope.vlan.is_some() {
            flows.extend(flood_flows(ABOVE_CATCH_ALL, arp(&from_host)));
        }
        if scope.ipv6 && manager.has(Behaviour::SendsHostNaToNormal) {
            flows.extend(flood_flows(
                HOST_NDP_PRIORITY + 1,
                icmpv6(&from_host, NEIGHBOR_ADVERTISEMENT),
            ));
        }
        flows
    }

    /// Returns actions that emulate how `NORMAL` would flood if our no-flood flags were not set.
    ///
    /// `NORMAL` visits ports in an unknown order, and a localnet network may exhaust the resubmit
    /// limit. If the bridge has one, we output to the routers first, so the source may receive the
    /// frame twice.
    fn normal_and_followers(&self, scope: ServiceScope) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut followers = self.follower_outputs();
        if scope.has_localnet {
            actions.push(Action::Output(scope.source.into()));
            actions.extend(followers.by_ref().take(MAX_BEFORE_NORMAL));
        }
        actions.push(Action::Normal);
        actions.extend(followers);
        actions
    }

    fn follower_outputs(&self) -> impl Iterator<Item = Action> {
        self.no_flood
            .iter()
            .map(|port| Action::Output((*port).into()))
    }
}

fn fallback_flow(table: u8, priority: u16, matches: Match, actions: &[Action]) -> Flow {
    Flow {
        cookie: FALLBACK_COOKIE,
        table,
        priority,
        matches,
        actions: actions.to_vec(),
    }
}

/// Pairs a fallback flow with a higher-priority override that applies ovnkube-node's original
/// action.
fn with_override(fallback: Flow, original_action: Action) -> [Flow; 2] {
    let override_flow = Flow {
        cookie: OVERRIDE_COOKIE,
        priority: fallback.priority + 1,
        actions: vec![original_action],
        ..fallback.clone()
    };
    [fallback, override_flow]
}
