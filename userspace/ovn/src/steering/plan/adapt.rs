//! Adapts a plan to the release of ovnkube-node that manages the bridge.
//!
//! ovnkube-node's fan-out flow copies frames for the routers' shared MAC to every router. Our flows
//! sit above it, so they must treat VLAN tags, conntrack and port order as that release does.

use neighsteer_common::ids::Mac;
use neighsteer_openflow::flow::{Action, Flow};

use super::{
    bridge_plan::BridgePlan,
    manager_behaviours::{Behaviour, CONNTRACK_PRIORITY, ManagerBehaviours},
    steering_flows::FAN_OUT_OVERRIDE_PRIORITY,
};

impl BridgePlan {
    /// Returns a copy of this plan adjusted to coexist with the detected ovnkube-node flows. The
    /// number and order of flows are unchanged.
    #[must_use]
    pub fn adapted_to(&self, manager: &ManagerBehaviours) -> Self {
        let mut plan = self.clone();
        // `services` holds the bridge's VLAN, IP families and source port. It is only set while
        // steering is on.
        let (Some(scope), Some(fdb)) = (plan.services, &mut plan.static_fdb) else {
            return plan;
        };

        // Old releases strip the VLAN tag before `NORMAL`, so the host's FDB entry is untagged.
        let pops_tag = manager.has(Behaviour::FanOutStripsVlanTag) && scope.vlan.is_some();
        if pops_tag {
            fdb.vlan = 0;
        }

        let all_ipv6_uses_conntrack =
            manager.relies_on_floods() && !manager.has(Behaviour::TracksOnlySharedMac);
        let is_above_fan_out =
            |flow: &&mut Flow| flow.table == 0 && flow.priority >= FAN_OUT_OVERRIDE_PRIORITY;
        for flow in plan.flows.iter_mut().filter(is_above_fan_out) {
            // Flows for the shared MAC only need their VLAN handling adjusted.
            if flow.matches.dl_dst == Some(fdb.mac) {
                if pops_tag {
                    insert_before_normal(flow, Action::PopVlan);
                }
                continue;
            }

            // Old releases send all IPv6 to conntrack, so our multicast NA flow must outrank that.
            let overrides_conntrack_flow =
                all_ipv6_uses_conntrack && flow.matches.dl_dst == Some(Mac::ALL_NODES);
            if overrides_conntrack_flow {
                flow.priority = CONNTRACK_PRIORITY + 1;
            }

            // A localnet network can exhaust the resubmit limit before `NORMAL` reaches the source.
            // The flow that ours overrides may reach the source earlier, because it visits the
            // ports in another order. This applies to ovnkube-node's conntrack flow, and to its
            // fan-out in releases that use no-flood. Output to the source first in those cases.
            let port_order_differs = overrides_conntrack_flow || manager.uses_no_flood();
            let source = scope.source.into();
            if scope.has_localnet && port_order_differs && flow.matches.in_port != Some(source) {
                insert_before_normal(flow, Action::Output(source));
            }
        }
        plan
    }
}

/// Inserts an action before the flow's `NORMAL`, if it has one.
fn insert_before_normal(flow: &mut Flow, action: Action) {
    if let Some(normal_index) = flow
        .actions
        .iter()
        .position(|other| *other == Action::Normal)
    {
        flow.actions.insert(normal_index, action);
    }
}
