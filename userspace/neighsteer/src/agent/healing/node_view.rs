//! Implements the neighbour table's `View` and the healer's `Node` as a read-only view of the agent's bindings, routes and
//! monitor state.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_diagnosis::evidence::Bindings;
use neighsteer_ovn::{
    base::time::Millis,
    healing::{Assignment, Node, Peers},
    mirroring::mirror::Mirror,
    model::{routes::Routing, topology::BridgeGroup},
    neighbours::{Announcement, OtherClaim, Path, StaticBinding, Traffic, View},
};

use super::{drop_flow::DropFlow, evidence::Evidence, ownership::Ownership};
use crate::agent::{
    bindings::node_ips::NodeBindings,
    monitor::{AgentView, NeighbourMonitor},
};

/// The parts of the agent that a bridge's healer reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HealerInputs<'a> {
    pub(crate) agent: AgentView<'a>,
    pub(crate) monitor: &'a NeighbourMonitor,
    pub(crate) routing: &'a Routing,
    /// Whether `routing` is current.
    pub(crate) has_northbound: bool,
    /// Whether the southbound rows are up to date.
    pub(crate) has_southbound: bool,
    /// Whether this agent steers and mirrors the bridge.
    pub(crate) is_mirrored: bool,
    /// Whether another program steers the bridge.
    pub(crate) is_steered_by_other: bool,
}

pub(crate) struct NodeView<'a> {
    inputs: HealerInputs<'a>,
    group: &'a BridgeGroup,
    evidence: &'a Evidence,
    drop_flow: &'a DropFlow,
    assignments: Option<&'a Ownership>,
    mirror: Option<&'a Mirror>,
    bindings: Option<Bindings<'a>>,
    snat_addresses: OnceCell<BTreeSet<IpAddr>>,
}

impl<'a> HealerInputs<'a> {
    pub(super) fn view(
        self,
        group: &'a BridgeGroup,
        evidence: &'a Evidence,
        drop_flow: &'a DropFlow,
        assignments: Option<&'a Ownership>,
    ) -> NodeView<'a> {
        NodeView {
            inputs: self,
            group,
            evidence,
            drop_flow,
            assignments,
            mirror: self
                .agent
                .mirrors
                .and_then(|mirrors| mirrors.for_bridge(&group.bridge)),
            bindings: if self.has_southbound {
                self.monitor.bindings(group, self.agent)
            } else {
                None
            },
            snat_addresses: OnceCell::new(),
        }
    }
}

impl NodeView<'_> {
    /// Returns the addresses for which routers may have missed a frame. A mirror lets none do so, but
    /// at healing's start there may be older frames, and all rows are compared.
    pub(crate) fn doubtful_addresses(&self, is_start: bool, now: Millis) -> BTreeSet<IpAddr> {
        let mirror = self.mirror.filter(|_| self.inputs.is_mirrored);
        let mut addresses: BTreeSet<_> = mirror
            .into_iter()
            .flat_map(Mirror::undecided_addresses)
            .collect();
        if is_start || mirror.is_none() {
            addresses.extend(self.inputs.monitor.contested_addresses(self.group, now));
        }
        if let Some(bindings) = self.bindings.filter(|_| is_start && mirror.is_none()) {
            addresses.extend(bindings.addresses_with_several_macs());
        }
        addresses
    }

    /// Returns each address with each other host's MAC that its rows have. This scans every row.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Path> {
        let rows = self.bindings.into_iter().flat_map(Bindings::all);
        rows.filter(|(_, mac)| *mac != self.group.bridge_mac)
    }

    fn has_snat_rule(&self, ip: IpAddr) -> bool {
        self.snat_addresses
            .get_or_init(|| self.inputs.routing.snat_addresses(self.group))
            .contains(&ip)
    }

    /// Whether every router's `MAC_Binding` row for `ip` is known.
    fn has_all_rows(&self, ip: IpAddr) -> bool {
        let HealerInputs { monitor, agent, .. } = self.inputs;
        self.bindings.is_some() && monitor.has_all_rows(self.group, agent, ip)
    }
}

impl View for NodeView<'_> {
    fn row_mac(&self, ip: IpAddr, sender: Option<Mac>) -> Option<Mac> {
        match self.mirror {
            Some(mirror) => mirror.row_mac(ip, sender),
            None => self
                .bindings?
                .macs(ip)
                .into_iter()
                .find(|mac| Some(*mac) != sender),
        }
    }

    fn macs_in_use(&self, ip: IpAddr) -> BTreeSet<Mac> {
        let mut macs = match self.mirror {
            Some(mirror) => mirror.macs_in_use(ip),
            None => self.bindings.map(|rows| rows.macs(ip)).unwrap_or_default(),
        };
        macs.extend(self.static_binding(ip).map(|binding| binding.mac));
        if self.mirror.is_none() && !self.has_all_rows(ip) {
            // Rows we have not loaded could hold any MAC that has been claimed for this address.
            let claims = self.inputs.monitor.claims(self.group, ip);
            macs.extend(claims.map(|(mac, _)| mac));
        }
        macs
    }

    fn all_rows_have(&self, ip: IpAddr, mac: Mac) -> bool {
        match (
            self.inputs.agent.nodes,
            self.static_binding(ip),
            self.mirror,
        ) {
            // The source has no static bindings.
            (Some(nodes), Some(_), _) => {
                self.bindings.is_some()
                    && nodes.rows.all_have(&self.group.bridge, ip, mac)
                    && self.row_mac(ip, None).is_none_or(|row_mac| row_mac == mac)
            }
            (_, _, Some(mirror)) => mirror.all_rows_have(ip, mac),
            _ => self.has_all_rows(ip) && self.row_macs(ip).values().all(|row_mac| *row_mac == mac),
        }
    }

    fn is_mirrored(&self, ip: IpAddr, mac: Mac) -> bool {
        self.mirror
            .is_some_and(|mirror| mirror.is_mirrored(ip, mac))
    }

    fn static_binding(&self, ip: IpAddr) -> Option<StaticBinding> {
        self.inputs
            .agent
            .nodes?
            .macs
            .binding(&self.group.bridge, ip)
    }

    fn traffic(&self, path: Path) -> Option<Traffic> {
        self.evidence.traffic(path)
    }

    fn next_hops(&self) -> BTreeSet<IpAddr> {
        let mut next_hops = self.inputs.routing.next_hops_on(self.group);
        // A probe needs a sender address in its family, which a DPU lacks for IPv6.
        next_hops.retain(|hop| self.group.own_address(*hop).is_some());
        next_hops
    }

    fn is_default_next_hop(&self, ip: IpAddr) -> bool {
        self.group.on_link.is_next_hop(ip)
    }

    fn claimants(&self, ip: IpAddr) -> Vec<(Mac, Millis)> {
        let claims = self.inputs.monitor.claims(self.group, ip);
        claims
            .filter(|(mac, _)| *mac != self.group.bridge_mac)
            .collect()
    }

    fn other_claim(&self, ip: IpAddr, mac: Mac) -> Option<OtherClaim> {
        self.inputs.monitor.other_claim(self.group, ip, mac)
    }

    fn host_entry(&self, ip: IpAddr) -> Option<(Mac, Millis)> {
        self.evidence.host_entry(ip)
    }

    fn last_announcement(&self, ip: IpAddr) -> Option<Announcement> {
        // This node announces its EgressIPs, but would never reply to its own probe.
        let announcement = self.inputs.monitor.last_announcement(self.group, ip);
        announcement.filter(|announcement| announcement.mac != self.group.bridge_mac)
    }
}

impl Node for NodeView<'_> {
    fn group(&self) -> &BridgeGroup {
        self.group
    }

    fn copies_per_reply(&self) -> usize {
        // A bridge that nobody steers copies each reply to every router.
        if self.inputs.is_mirrored || self.inputs.is_steered_by_other {
            1
        } else {
            self.group.followers.len() + 1
        }
    }

    fn is_steering(&self) -> bool {
        self.inputs.is_mirrored
    }

    fn sent_frames(&self, family_of: IpAddr) -> Vec<(Millis, u32)> {
        self.evidence.sent_frames(family_of)
    }

    fn row_macs(&self, ip: IpAddr) -> BTreeMap<OfPort, Mac> {
        self.bindings
            .map(|rows| rows.macs_by_port(self.group, ip))
            .unwrap_or_default()
    }

    fn is_egress_ip(&self, ip: IpAddr) -> bool {
        // The EgressIP of a UDN has no SNAT rule, but is an address of the host.
        let mut host_addresses = self.inputs.monitor.host_addresses(&self.group.bridge);
        self.inputs.has_northbound
            && !self.group.node_addresses.contains(&ip)
            && (host_addresses.any(|address| address == ip) || self.has_snat_rule(ip))
    }

    fn is_node_mac(&self, mac: Mac) -> bool {
        let Some(inventory) = self.inputs.agent.nodes.and_then(NodeBindings::inventory) else {
            return false;
        };
        let mut gateways = inventory.nodes.values().map(|node| &node.gateway);
        let mut uplinks = inventory.uplinks.values().map(|state| &state.mac);
        gateways.any(|gateway| gateway.as_ref().is_ok_and(|gateway| gateway.mac == mac))
            || uplinks.any(|uplink| uplink.as_ref().is_ok_and(|uplink| *uplink == mac))
    }

    fn peers(&self, ip: IpAddr) -> Option<Peers> {
        self.evidence.peers(ip)
    }

    fn assignment(&self, ip: IpAddr, since: Millis) -> Option<Assignment> {
        let Some(assignments) = self.assignments else {
            return Some(Assignment::Unknown);
        };
        let AgentView {
            nodes, topology, ..
        } = self.inputs.agent;
        let own_node = nodes.and_then(|nodes| nodes.own_name(topology));
        assignments.get(ip, since, own_node.as_deref(), self.has_snat_rule(ip))
    }

    fn drops_announcements(&self, since: Millis) -> Option<bool> {
        self.drop_flow.read_since(since)
    }
}
