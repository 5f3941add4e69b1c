//! The flows that bring announcements to the followers while no agent holds [`STEERING_LEASE`].
//!
//! The steering flows outlive their agent by up to 20 s, in which nothing mirrors. A shorter
//! timeout would need more renewals, and each one revalidates all datapath flows. Renewing a lease
//! does not.
//!
//! ```text
//! tables 52, 57  ARP and NA, before their steering flow outputs them   tables 59 and 60
//! table 59       STEERING_LEASE, if it is held                         set the mark
//! table 60       priority 3  the mark is set                           nothing
//!                priority 2  ovnkube-node has no fan-out either        nothing
//!                priority 1  all else                                  fan-out, exit
//! ```
//!
//! `exit` skips the rest of the steering flow, so the fan-out sets the order of all outputs. Beyond
//! the resubmit limit, that order decides which ports get the frame.

use super::{
    bridge_plan::BridgePlan,
    cookies::OVERRIDE_COOKIE,
    lease_flows::STEERING_LEASE,
    manager_signs::{ManagerSigns, Sign},
    request_flows::{BROADCASTS_TABLE, renewal_flow},
    service_scope::ServiceScope,
    steering_flows::{ARP_REQUEST, NEIGHBOR_ADVERTISEMENT, REPLIES_TABLE, arp, icmpv6},
};
use crate::openflow::{Action, ExtraAction, Flow, Lease, Match};

/// The table whose flows output a frame only without the lease.
pub(crate) const FAN_OUT_TABLE: u8 = 60;
/// A learnt flow takes a unicast reply to the router that has sent the request, and so works beyond
/// the resubmit limit.
const BELOW_LEARNT: u16 = 0;
/// A multicast frame is for all routers, even if one of them waits for it.
const ABOVE_LEARNT: u16 = 0x8001;

/// The flow that learns [`STEERING_LEASE`]. Deleting this flow ends the lease.
#[doc(hidden)]
#[must_use]
pub fn steering_lease_flow() -> Flow {
    Flow {
        cookie: OVERRIDE_COOKIE,
        ..renewal_flow(STEERING_LEASE)
    }
}

impl BridgePlan {
    /// The flows that fan announcements out without the lease. They expire with the steering flows.
    /// `has_flags` says whether the followers' ports have no-flood. Empty without steering.
    pub(super) fn announcement_flows(&self, manager: &ManagerSigns, has_flags: bool) -> Vec<Flow> {
        let (Some(scope), Some(host)) = (self.services, &self.static_fdb) else {
            return Vec::new();
        };
        let any = Match::default();
        let unicast = Match {
            // OpenFlow 1.3 refuses `pop_vlan` in a flow that does not match a tag.
            dl_vlan: scope.vlan,
            dl_dst: Some(host.mac),
            ..Match::default()
        };
        let multicast = Match {
            // An ovnkube-node that sets no-flood has a fan-out only for the uplink.
            in_port: manager.uses_no_flood().then(|| scope.uplink.into()),
            ..Match::multicast()
        };
        let check = [ExtraAction::CloneResubmits([STEERING_LEASE.table, FAN_OUT_TABLE]).into()];
        let unicast_fan_out = self.unicast_fan_out(scope, manager);
        let multicast_fan_out = self.multicast_fan_out(scope, manager, has_flags);
        let mut flows = Vec::new();
        for (table, priority, matches, actions) in [
            (REPLIES_TABLE, ABOVE_LEARNT, &multicast, &check[..]),
            (REPLIES_TABLE, BELOW_LEARNT, &unicast, &check),
            (FAN_OUT_TABLE, 3, &Lease::held(any.clone()), &[]),
            (FAN_OUT_TABLE, 1, &multicast, &multicast_fan_out),
            (FAN_OUT_TABLE, 1, &unicast, &unicast_fan_out),
        ] {
            if scope.ipv4 {
                flows.push(flow(table, priority, arp(matches), actions));
            }
            if scope.ipv6 {
                let matches = icmpv6(matches, NEIGHBOR_ADVERTISEMENT);
                flows.push(flow(table, priority, matches, actions));
            }
        }
        if scope.ipv4 {
            flows.push(flow(BROADCASTS_TABLE, 0, arp(&any), &check));
            for address in &manager.node_addresses {
                let request = Match {
                    arp_op: Some(ARP_REQUEST),
                    arp_tpa: Some(*address),
                    ..arp(&any)
                };
                flows.push(flow(FAN_OUT_TABLE, 2, request, &[]));
            }
        }
        flows
    }

    fn unicast_fan_out(&self, scope: ServiceScope, manager: &ManagerSigns) -> Vec<Action> {
        let mut actions = vec![Action::Output(scope.source.into())];
        actions.extend(self.followers());
        if manager.has(Sign::FanOutWithoutTag) && scope.vlan.is_some() {
            actions.push(Action::PopVlan);
        }
        actions.extend([Action::Normal, ExtraAction::Exit.into()]);
        actions
    }

    fn multicast_fan_out(
        &self,
        scope: ServiceScope,
        manager: &ManagerSigns,
        has_flags: bool,
    ) -> Vec<Action> {
        let mut actions = if has_flags {
            self.normal_and_followers(scope)
        } else {
            vec![Action::Normal]
        };
        if !has_flags && scope.has_localnet && !manager.has(Sign::ConntrackByMac) {
            // ovnkube-node's `FLOOD` of NA may reach the source where `NORMAL` does not.
            actions.insert(0, Action::Output(scope.source.into()));
        }
        actions.push(ExtraAction::Exit.into());
        actions
    }
}

fn flow(table: u8, priority: u16, matches: Match, actions: &[Action]) -> Flow {
    Flow {
        cookie: OVERRIDE_COOKIE,
        table,
        priority,
        matches,
        actions: actions.to_vec(),
    }
}
