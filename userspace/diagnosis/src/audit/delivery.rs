//! Works out which routers received a traced frame, and checks that the flow table handled the
//! frame the way the classifier predicts.
//!
//! The classifier in `neighsteer_common` predicts what the steering flows do with each frame.
//! On a steered bridge, ARP and NDP from the uplink should reach one gateway router (the source)
//! and none of the others (the followers).

use std::sync::Arc;

use neighsteer_common::verdict::Decision;
use neighsteer_openflow::ids::Port;
use neighsteer_ovn::{
    model::topology::BridgeGroup,
    steering::plan::{
        BYPASS_PRIORITY, COOKIE, REPLIES_TABLE, STEERING_PRIORITY, is_service_priority,
    },
};
use serde::Serialize;

use super::{PortNames, Translation, translation::Step};

/// The delivery of a frame through a patch port, to a gateway router or another network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Delivery {
    /// The receiving router, or `None` if the port does not lead to a gateway router.
    pub router: Option<Arc<str>>,
    /// Whether the router is the group's source.
    pub is_source: bool,
    /// The name of the patch port on the traced bridge; `PEER of BRIDGE` if only the other end is
    /// known.
    pub port: Arc<str>,
    /// The number of flow table lookups after the frame crosses the port.
    pub lookups: usize,
    /// Whether the frame causes a packet-in after crossing the port, from which ovn-controller may
    /// learn a binding.
    pub learns: bool,
    /// Whether Open vSwitch reached its resubmit limit after the frame crosses the port.
    pub cut_off: bool,
}

/// Returns the routers and networks that a traced frame reached through patch ports, in order.
///
/// A port is omitted if the bridge at its other end did only one lookup. The frame was then dropped
/// on arrival, either due to its VLAN or at the resubmit limit.
#[must_use]
pub fn deliveries(
    group: &BridgeGroup,
    names: &PortNames,
    translation: &Translation,
) -> Vec<Delivery> {
    let mut deliveries: Vec<Delivery> = Vec::new();
    // Whether the latest patch port was added to `deliveries`.
    let mut is_in_delivery = false;
    for visit in &translation.visits {
        // Depth 0 is the traced bridge, and depth 1 is directly behind one of its patch ports.
        if visit.depth != 1 {
            // Attribute more deeply nested bridges to the current delivery.
            if is_in_delivery
                && visit.depth > 1
                && let Some(delivery) = deliveries.last_mut()
            {
                delivery.lookups += visit.steps.len();
                delivery.learns |= visit.to_controller > 0;
                delivery.cut_off |= visit.cut_off;
            }
            continue;
        }
        is_in_delivery = visit.steps.len() > 1;
        if !is_in_delivery {
            continue;
        }

        let peer = visit.in_port.as_deref().unwrap_or("?");
        let port = names.local_end(peer).map_or_else(
            || format!("{} of {}", peer, visit.bridge).into(),
            Arc::clone,
        );
        let router = group.routers().find(|router| router.patch_port == port);
        deliveries.push(Delivery {
            router: router.map(|router| Arc::clone(&router.name)),
            is_source: router.is_some_and(|router| router.name == group.source.name),
            port,
            lookups: visit.steps.len(),
            learns: visit.to_controller > 0,
            cut_off: visit.cut_off,
        });
    }
    deliveries
}

/// Returns the deliveries to routers, excluding any made by a `learn` flow.
///
/// A `learn` flow forwards replies to a follower that recently sent a request, so these
/// deliveries are expected. It matches only part of the neighbour's IP address, and may therefore
/// forward other neighbours' replies too.
pub fn unrequested<'a>(
    translation: &'a Translation,
    deliveries: &'a [Delivery],
) -> impl Iterator<Item = &'a Delivery> {
    let mut learnt_outputs: Vec<_> = translation
        .visits
        .iter()
        .filter(|visit| visit.depth == 0)
        .flat_map(|visit| &visit.steps)
        .filter(|step| step.table == REPLIES_TABLE)
        .flat_map(|step| &step.actions)
        .filter_map(|action| action.strip_prefix("output:"))
        .collect();
    deliveries.iter().filter(move |delivery| {
        if let Some(index) = learnt_outputs
            .iter()
            .position(|port| **port == *delivery.port)
        {
            // Each learnt output accounts for only one delivery.
            learnt_outputs.remove(index);
            return false;
        }
        delivery.router.is_some()
    })
}

/// A difference between what steering should do with a frame (the classifier's `Decision`) and the
/// frame's trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "disagreement", rename_all = "kebab-case")]
pub enum Disagreement {
    /// The frame should be steered, but did not match a steering flow.
    #[error(
        "the classifier says {decision}, but {}",
        describe_matched_flow(*priority, *none_installed)
    )]
    NotSteered {
        /// The classifier's decision.
        decision: &'static str,
        /// The priority of the flow it matched instead, if any.
        priority: Option<u16>,
        /// Whether the bridge has no steering flow at all.
        none_installed: bool,
    },
    /// The frame matched a steering flow, but should not be steered.
    #[error("the classifier says {decision}, but a steering flow matches the frame")]
    Steered {
        /// The classifier's decision.
        decision: &'static str,
    },
    /// A frame classified as steered or flooded reached followers other than through a `learn`
    /// flow.
    #[error("no follower should see the frame, but it reaches {followers} of them")]
    SeenByFollowers {
        /// The number of followers that received the frame.
        followers: usize,
    },
    /// A steered frame did not reach the source.
    #[error("the source does not see the frame")]
    NotSeenBySource,
}

fn describe_matched_flow(priority: Option<u16>, none_installed: bool) -> String {
    if none_installed {
        return "the bridge has no steering flow".to_owned();
    }
    match priority {
        Some(priority) => format!("a flow of priority {priority} matches the frame"),
        None => "no flow matches the frame".to_owned(),
    }
}

/// The context needed to check a frame's trace against its classification.
#[derive(Clone, Copy, Debug)]
pub struct TracedFrame<'a> {
    /// The bridge's group.
    pub group: &'a BridgeGroup,
    /// The port the frame arrived on.
    pub in_port: Port,
    /// The classifier's decision: what the steering flows should do with the frame.
    pub decision: Decision,
    /// Whether the frame has a VLAN tag.
    pub is_tagged: bool,
    /// Whether any steering flow is installed.
    pub is_steered: bool,
}

/// Compares the classifier's decision with the flows that the frame matched. Only frames arriving
/// on the uplink or a secondary localnet port are checked.
#[must_use]
pub fn disagreements(
    frame: TracedFrame<'_>,
    translation: &Translation,
    deliveries: &[Delivery],
) -> Vec<Disagreement> {
    let group = frame.group;
    let decision = frame.decision;
    let has_steering_flows = frame.is_steered;
    let is_from_ingress = group
        .ingress_ports()
        .any(|port| frame.in_port == Port::Number(port.ofport));
    if !is_from_ingress {
        return Vec::new();
    }

    let first_step = translation
        .visits
        .first()
        .and_then(|visit| visit.steps.first());
    let hits_steering_flow = first_step.is_some_and(is_steering);
    // The classifier is unaware of service addresses. For these, only require that no follower
    // receives the frame.
    let hits_service_flow = has_steering_flows && first_step.is_some_and(is_for_service);
    let must_reach_source = decision.is_steered() && !hits_service_flow;

    let mut found = Vec::new();
    if must_reach_source && !hits_steering_flow {
        found.push(Disagreement::NotSteered {
            decision: decision.name(),
            priority: first_step.and_then(|step| step.priority),
            none_installed: !has_steering_flows,
        });
    }
    if !decision.is_steered() && hits_steering_flow {
        found.push(Disagreement::Steered {
            decision: decision.name(),
        });
    }

    if decision.is_steered() || decision == Decision::Flood {
        let routers = unrequested(translation, deliveries);
        let followers = routers.filter(|delivery| !delivery.is_source).count();
        if followers > 0 {
            found.push(Disagreement::SeenByFollowers { followers });
        }
        // Without a gateway VLAN, frames are steered regardless of their tag, but the integration
        // bridge only accepts untagged frames from an untagged localnet port.
        let is_dropped = frame.is_tagged && group.gateway_vlan.is_none();
        let is_expected_at_source = must_reach_source && !is_dropped;
        if is_expected_at_source && !deliveries.iter().any(|delivery| delivery.is_source) {
            found.push(Disagreement::NotSeenBySource);
        }
    }
    found
}

fn is_steering(step: &Step) -> bool {
    step.table == 0 && step.priority == Some(STEERING_PRIORITY)
}

/// Whether this step matched the OVN-Kubernetes flow that handles requests for a service address,
/// or our override for it.
fn is_for_service(step: &Step) -> bool {
    let has_target = step.matched.contains("arp_tpa=") || step.matched.contains("nd_target=");
    let is_ovnkube_flow = step.priority == Some(BYPASS_PRIORITY) && has_target;
    let is_our_override = step.cookie == COOKIE && step.priority.is_some_and(is_service_priority);
    step.table == 0 && (is_ovnkube_flow || is_our_override)
}
