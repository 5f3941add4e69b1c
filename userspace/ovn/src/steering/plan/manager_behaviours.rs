//! Infers how ovnkube-node handles ARP and NDP by inspecting its flows. This varies between
//! releases, and the release can change while the agent is running.
//!
//! ovnkube-node is the bridge's "manager". Its fan-out flow copies frames for the shared MAC to
//! every router.

use std::collections::BTreeSet;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    event::FlowEvent,
    flow::{Action, Flow, InstalledFlow},
    ids::Port,
    matching::Protocol,
};

use super::{
    cookies::MANAGER_COOKIE,
    fan_out::{ANNOUNCEMENT_PRIORITY, FAN_OUT_PRIORITY, NODE_ADDRESS_PRIORITY, UNTRACKED_PRIORITY},
    steering_flows::{NEIGHBOR_ADVERTISEMENT, STEERING_PRIORITY},
};
use crate::model::topology::{BridgeGroup, host_endpoint::host_port};

/// The priority of ovnkube-node's flows that send incoming IP to conntrack and table 1.
pub(super) const CONNTRACK_PRIORITY: u16 = 50;
/// The priority of ovnkube-node's flows that send the host's NS and NA to `NORMAL`.
pub(super) const HOST_NDP_PRIORITY: u16 = 102;

/// An ovnkube-node behaviour that can be inferred from a single flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Behaviour {
    /// Frames for the shared MAC are sent to every router. This indicates that ovnkube-node has
    /// installed its full set of flows.
    FanOut,
    /// Like `FanOut`, but the VLAN tag is stripped before `NORMAL` because the host port is not an
    /// access port (up to v1.1).
    FanOutStripsVlanTag,
    /// The flow assumes that no-flood is set on the followers' ports (after v1.3).
    NoFlood,
    /// Only IP traffic for the shared MAC is sent to conntrack (since v1.2). Earlier releases track
    /// all IPv6 from the uplink.
    TracksOnlySharedMac,
    /// Table 1 outputs NA to each router, and does not rely on `FLOOD` (after v1.3).
    NaToEachRouter,
    /// NAs from the host are sent to `NORMAL` (since v1.1).
    SendsHostNaToNormal,
}

impl Behaviour {
    const fn is_fan_out(self) -> bool {
        matches!(self, Self::FanOut | Self::FanOutStripsVlanTag)
    }

    fn from_flow(flow: &Flow) -> Option<Self> {
        if flow.cookie != MANAGER_COOKIE {
            return None;
        }
        let matches_destination_mac = flow.matches.dl_dst.is_some();
        let is_na = flow.matches.icmpv6_type == Some(NEIGHBOR_ADVERTISEMENT);
        let is_arp_or_ndp = matches!(flow.matches.protocol, Some(Protocol::Arp | Protocol::Icmp6));
        Some(match (flow.table, flow.priority) {
            (0, FAN_OUT_PRIORITY) if matches_destination_mac => {
                if flow.actions.contains(&Action::PopVlan) {
                    Self::FanOutStripsVlanTag
                } else {
                    Self::FanOut
                }
            }
            (0, ANNOUNCEMENT_PRIORITY | NODE_ADDRESS_PRIORITY | STEERING_PRIORITY)
                if is_arp_or_ndp =>
            {
                Self::NoFlood
            }
            (0, CONNTRACK_PRIORITY) if matches_destination_mac => Self::TracksOnlySharedMac,
            (0, HOST_NDP_PRIORITY) if is_na => Self::SendsHostNaToNormal,
            (1, UNTRACKED_PRIORITY) if is_na && has_output(flow) => Self::NaToEachRouter,
            _ => return None,
        })
    }
}

/// How ovnkube-node handles ARP and NDP on a bridge, as inferred from its flows.
#[derive(Clone, Debug, Default)]
pub struct ManagerBehaviours {
    behaviours: BTreeSet<Behaviour>,
    /// The fan-out flow's output ports.
    fan_out_ports: BTreeSet<OfPort>,
}

impl ManagerBehaviours {
    /// Inspects `installed`, which must include ovnkube-node's flows for ARP, ICMPv6 and the shared
    /// MAC.
    #[must_use]
    pub fn from_flows(installed: &[InstalledFlow]) -> Self {
        let mut manager = Self::default();
        for InstalledFlow { flow, .. } in installed {
            let Some(behaviour) = Behaviour::from_flow(flow) else {
                continue;
            };
            if behaviour.is_fan_out() {
                manager.fan_out_ports.extend(outputs(flow));
            }
            manager.behaviours.insert(behaviour);
        }
        manager
    }

    pub(super) fn has(&self, behaviour: Behaviour) -> bool {
        self.behaviours.contains(&behaviour)
    }

    /// Whether ovnkube-node sets no-flood on the followers' ports itself.
    #[must_use]
    pub fn uses_no_flood(&self) -> bool {
        self.has(Behaviour::NoFlood)
    }

    /// Whether ovnkube-node relies on flooding to reach the routers. During its startup, both this
    /// and [`uses_no_flood`](Self::uses_no_flood) return `false`.
    #[must_use]
    pub fn relies_on_floods(&self) -> bool {
        !self.fan_out_ports.is_empty() && !self.uses_no_flood()
    }

    /// Whether ovnkube-node relies on flooding to reach the router on this port.
    #[must_use]
    pub fn floods_to(&self, port: OfPort) -> bool {
        self.relies_on_floods() && self.fan_out_ports.contains(&port)
    }

    /// Whether ovnkube-node has a fan-out flow that omits this port.
    pub fn fan_out_omits(&self, port: OfPort) -> bool {
        !self.fan_out_ports.is_empty() && !self.fan_out_ports.contains(&port)
    }

    /// Whether ovnkube-node's fan-out outputs to this port.
    pub fn fan_out_includes(&self, port: OfPort) -> bool {
        self.fan_out_ports.contains(&port)
    }

    /// Returns the fan-out ports that do not belong to any router in `group`.
    #[must_use]
    pub fn fan_out_ports_outside(&self, group: &BridgeGroup) -> BTreeSet<OfPort> {
        let router_ports: BTreeSet<OfPort> = group.routers().map(|router| router.ofport).collect();
        self.fan_out_ports
            .difference(&router_ports)
            .copied()
            .filter(|port| Port::from(*port) != host_port(&group.host))
            .collect()
    }

    /// Whether the flows need to be inspected again after this event. Reordering the fan-out's
    /// outputs has no effect.
    #[must_use]
    pub fn is_outdated_by(&self, event: &FlowEvent) -> bool {
        match event {
            FlowEvent::Deleted(flow) => Behaviour::from_flow(flow).is_some(),
            FlowEvent::Added(flow) | FlowEvent::Modified(flow) => {
                let Some(behaviour) = Behaviour::from_flow(flow) else {
                    return false;
                };
                let has_new_port = || outputs(flow).any(|port| !self.fan_out_includes(port));
                !self.has(behaviour) || (behaviour.is_fan_out() && has_new_port())
            }
            FlowEvent::Paused | FlowEvent::Resumed => false,
        }
    }
}

/// Whether the flow outputs to a numbered port.
fn has_output(flow: &Flow) -> bool {
    flow.actions
        .iter()
        .any(|action| matches!(action, Action::Output(Port::Number(_))))
}

fn outputs(flow: &Flow) -> impl Iterator<Item = OfPort> {
    flow.actions.iter().filter_map(|action| match action {
        Action::Output(Port::Number(port)) => Some(*port),
        _ => None,
    })
}
