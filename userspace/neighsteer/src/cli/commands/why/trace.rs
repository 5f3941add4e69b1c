//! Runs `ofproto/trace` for `why` and interprets the results, such as which routers and external
//! ports a frame reaches.

use std::sync::Arc;

use neighsteer_diagnosis::{
    audit::{DatapathPorts, Delivery, PortNames, Step, Translation},
    why::Steering,
};
use neighsteer_ovn::{
    model::topology::{BridgeGroup, GatewayRouter},
    steering::plan::{COOKIE, MANAGER_COOKIE, RESOLVER_LEASE, STEERING_PRIORITY},
};

use super::frames::Frame;
use crate::{agent::monitor::resubmits::trace_deliveries, cli::client::source::Control};

/// Maximum number of actions to print per flow. A fan-out flow has one for every router.
const MAX_ACTIONS: usize = 4;

/// Traces frames on one bridge.
pub(super) struct Tracer<'a> {
    pub(super) group: &'a BridgeGroup,
    pub(super) names: PortNames,
    pub(super) datapath: DatapathPorts,
    pub(super) control: Control<'a>,
}

/// A frame's parsed `ofproto/trace` output, and the networks behind patch ports that the frame
/// reaches.
pub(super) struct Trace {
    pub(super) translation: Translation,
    deliveries: Vec<Delivery>,
}

impl Tracer<'_> {
    pub(super) async fn trace(&mut self, (in_port, fields): &Frame) -> anyhow::Result<Trace> {
        let Self {
            group,
            names,
            datapath,
            control,
        } = self;
        let (translation, deliveries) =
            trace_deliveries(group, names, *in_port, fields, datapath, control).await?;
        Ok(Trace {
            translation,
            deliveries,
        })
    }
}

impl Trace {
    /// The first table lookup. A trace has a visit for each bridge entered, and a step per lookup.
    fn first_step(&self) -> Option<&Step> {
        self.translation.visits.first()?.steps.first()
    }

    pub(super) fn begins_with_our_flow(&self) -> bool {
        self.first_step().is_some_and(|step| step.cookie == COOKIE)
    }

    pub(super) fn reaches(&self, router: &GatewayRouter) -> bool {
        self.deliveries.iter().any(|delivery| {
            let hit_resubmit_limit = delivery.cut_off;
            delivery.port == router.patch_port && !hit_resubmit_limit
        })
    }

    /// Whether any matched flow on the traced bridge has an action that satisfies `predicate`.
    pub(super) fn has_action(&self, predicate: impl Fn(&str) -> bool) -> bool {
        self.steps()
            .flat_map(|step| &step.actions)
            .any(|action| predicate(action))
    }

    /// Iterates over the lookups on the traced bridge, excluding bridges behind patch ports.
    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.translation
            .visits
            .iter()
            .filter(|visit| visit.depth == 0)
            .flat_map(|visit| &visit.steps)
    }

    /// Whether the frame matched one of our flows and then missed in the lease table, meaning that
    /// no agent is renewing the lease (an expiring flow that shows that the agent is alive).
    pub(super) fn lacks_lease(&self) -> bool {
        self.begins_with_our_flow()
            && self
                .steps()
                .any(|step| step.table == RESOLVER_LEASE.table && step.priority.is_none())
    }

    /// The first matched flow that outputs the frame, or else the last matched flow; `None` if none
    /// matched.
    fn deciding_step(&self) -> Option<&Step> {
        let is_output = |action: &String| {
            action.starts_with("output:")
                || ["NORMAL", "FLOOD", "LOCAL", "ALL"].contains(&action.as_str())
        };
        self.steps()
            .find(|step| step.actions.iter().any(is_output))
            .or_else(|| self.steps().filter(|step| step.priority.is_some()).last())
    }

    pub(super) fn is_decided_by_ovnkube(&self) -> bool {
        self.deciding_step()
            .is_some_and(|step| step.cookie == MANAGER_COOKIE)
    }

    /// Formats the flow that determined the frame's fate.
    pub(super) fn deciding_flow(&self) -> Option<String> {
        let step = self.deciding_step()?;
        let table = step.table;
        let priority = step.priority?;
        let cookie = step.cookie.0;
        let matched = format!("priority={priority},{}", step.matched);
        let mut actions: Vec<_> = step
            .actions
            .iter()
            .take(MAX_ACTIONS)
            .map(String::as_str)
            .collect();
        if step.actions.len() > MAX_ACTIONS {
            actions.push("…");
        }
        Some(format!(
            "cookie={cookie:#x}, table={table}, {} actions={}",
            matched.trim_end_matches(','),
            actions.join(",")
        ))
    }

    /// Returns the uplink, localnet and other external ports that the frame is output to.
    pub(super) fn external_ports(&self, group: &BridgeGroup) -> Vec<Arc<str>> {
        let is_name_char = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        let is_output = |port: &Arc<str>| {
            let actions = self.translation.datapath_actions.iter();
            let mut words = actions.flat_map(|text| text.split(|c| !is_name_char(c)));
            let is_in_datapath_actions = words.any(|word| *word == **port);
            // Patch ports don't appear in datapath actions, so check for them separately.
            let is_delivered = || {
                self.deliveries
                    .iter()
                    .any(|delivery| delivery.port == *port)
            };
            let is_uplink = *port == group.uplink.name;
            let is_visited = |bridge: &Arc<str>| {
                self.translation
                    .visits
                    .iter()
                    .any(|visit| visit.bridge == **bridge)
            };
            is_in_datapath_actions
                || is_delivered()
                || (is_uplink && group.physical_bridge().is_some_and(is_visited))
        };
        let mut ports: Vec<_> = group
            .ingress_ports()
            .map(|port| &port.name)
            .chain(&group.other_ports)
            .filter(|port| is_output(port))
            .map(|name| port_name(group, name))
            .collect();
        ports.dedup();
        ports
    }
}

/// Returns the port name for `interface`. Uplink members are reported as their bond, since they all
/// reach the same hosts.
pub(super) fn port_name(group: &BridgeGroup, interface: &Arc<str>) -> Arc<str> {
    let is_member = group.uplink_interfaces().any(|member| member == interface);
    Arc::clone(if is_member {
        group.uplink_name()
    } else {
        interface
    })
}

/// Infers who steers the bridge from the first flows that the reply and the request match.
pub(super) fn steering(reply: &Trace, request: Option<&Trace>) -> Steering {
    match reply.first_step() {
        Some(step) if step.cookie == COOKIE => {
            if request.is_some_and(Trace::begins_with_our_flow) {
                Steering::Ours
            } else {
                Steering::Incomplete
            }
        }
        Some(step) if step.priority == Some(STEERING_PRIORITY) => Steering::Theirs,
        _ => Steering::None,
    }
}
