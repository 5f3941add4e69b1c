//! Builds flows that stop ARP requests and NS for service addresses from reaching the followers.
//!
//! For each external or load-balancer address, ovnkube-node installs an "ARP bypass" flow that
//! outputs these requests to every port except the uplink and the service network's patch port.
//! Followers never need to answer them. Their load balancers use `neighbor_responder=none`, and the
//! node addresses and user-defined network EgressIPs are also assigned to the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    flow::{Action, Flow, InstalledFlow},
    ids::Port,
    matching::Match,
};

use super::{
    BridgePlan, COOKIE,
    packet_in_meters::{BROADCAST_METER, packet_in},
    service_scope::{
        ANNOUNCEMENT_PRIORITY, BYPASS_PRIORITY, REQUEST_PRIORITY, ServiceScope,
        is_service_priority, target,
    },
    steering_flows::{ARP_REQUEST, NEIGHBOR_SOLICITATION, arp, flow, icmpv6},
};

/// The maximum number of service addresses per bridge that we install flows for. These flows are
/// restored together with the steering flows, so too many would delay steering.
pub const MAX_SERVICE_ADDRESSES: usize = 1_024;

/// The flows that we install for a bridge's service addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceFlows {
    /// The flows: one for each IPv6 address, two for each IPv4 address.
    pub flows: Vec<Flow>,
    /// How many service addresses have flows.
    pub addresses: usize,
    /// How many addresses were skipped because of [`MAX_SERVICE_ADDRESSES`].
    pub over_max: usize,
    /// The covered addresses that belong to services on the source's own network. Requests for them
    /// do not reach the source, except for gratuitous ARP.
    pub bypassed: BTreeSet<IpAddr>,
}

impl ServiceFlows {
    /// All desired flows: `planned`, followed by the flows for service addresses.
    #[must_use]
    pub fn appended_to(&self, planned: &[Flow]) -> Vec<Flow> {
        [planned, &self.flows].concat()
    }
}

impl BridgePlan {
    /// Builds flows that override the ARP bypass flows in `installed`, which must include every
    /// flow selected by [`ServiceScope::matches`].
    ///
    /// A bypass flow is skipped if it does not output to any follower, if it differs from what
    /// ovnkube-node writes, or if our override would overlap a foreign flow at the same priority.
    /// When [`MAX_SERVICE_ADDRESSES`] is exceeded, addresses that we already cover take precedence.
    #[must_use]
    pub fn service_flows(&self, installed: &[InstalledFlow]) -> ServiceFlows {
        let Some(scope) = self.services else {
            return ServiceFlows::default();
        };

        // Find out what is already installed at the priorities that our overrides use.
        let installed_flows = || installed.iter().map(|entry| &entry.flow);
        let (ours, others): (Vec<&Flow>, Vec<&Flow>) = installed_flows()
            .filter(|flow| scope.contains(flow) && is_service_priority(flow.priority))
            .partition(|flow| flow.cookie == COOKIE);
        let covered_addresses: BTreeSet<IpAddr> = ours
            .iter()
            .filter_map(|flow| target(&flow.matches))
            .collect();
        let foreign_targets: BTreeSet<_> = others
            .iter()
            .map(|flow| (flow.matches.protocol, target(&flow.matches)))
            .collect();

        // Select the bypass flows to override, and remove the followers from their outputs.
        let is_follower =
            |port: &Port| matches!(port, Port::Number(number) if self.no_flood.contains(number));
        let mut ranked_bypasses = BTreeMap::new();
        for manager_flow in installed_flows().filter(|flow| scope.depends_on(flow)) {
            let Some(mut bypass) = scope.parse_bypass(manager_flow) else {
                continue;
            };
            let protocol = bypass.matches.protocol;
            // A foreign flow without a target matches every address.
            let overlaps_foreign_flow = foreign_targets.contains(&(protocol, None))
                || foreign_targets.contains(&(protocol, Some(bypass.address)));
            if bypass.ports.iter().any(is_follower) && !overlaps_foreign_flow {
                bypass.ports.retain(|port| !is_follower(port));
                // Addresses that already have our flows sort first.
                let is_new = !covered_addresses.contains(&bypass.address);
                ranked_bypasses.insert((is_new, bypass.address), bypass);
            }
        }

        let address_count = ranked_bypasses.len().min(MAX_SERVICE_ADDRESSES);
        let mut flows = Vec::new();
        let mut addresses_bypassing_source = BTreeSet::new();
        for bypass in ranked_bypasses.values().take(address_count) {
            flows.extend(bypass.override_flows(scope.source));
            if !bypass.ports.contains(&scope.source.into()) {
                addresses_bypassing_source.insert(bypass.address);
            }
        }
        flows.sort_by_cached_key(Flow::key);
        ServiceFlows {
            flows,
            addresses: address_count,
            over_max: ranked_bypasses.len() - address_count,
            bypassed: addresses_bypassing_source,
        }
    }
}

impl ServiceScope {
    /// Parses an ARP bypass flow. `None` if it has a field or an action that ovnkube-node does not
    /// write.
    fn parse_bypass(self, manager_flow: &Flow) -> Option<Bypass> {
        let address = target(&manager_flow.matches)?;
        let from_uplink = Match {
            in_port: Some(self.uplink.into()),
            dl_vlan: self.vlan,
            ..Match::default()
        };
        let matches = match address {
            IpAddr::V4(address) => Match {
                arp_op: Some(ARP_REQUEST),
                arp_tpa: Some(address),
                ..arp(&from_uplink)
            },
            IpAddr::V6(address) => Match {
                nd_target: Some(address),
                ..icmpv6(&from_uplink, NEIGHBOR_SOLICITATION)
            },
        };

        // Our flow can omit the ICMPv6 code, because Open vSwitch only parses the target when the
        // code is 0.
        let mut manager_matches = manager_flow.matches.clone();
        manager_matches
            .other
            .retain(|field| !matches!(&**field, "icmp_code=0" | "icmpv6_code=0"));
        if manager_flow.priority != BYPASS_PRIORITY || manager_matches != matches {
            return None;
        }

        let (pops_vlan, outputs) = match manager_flow.actions.as_slice() {
            [Action::PopVlan, outputs @ ..] if self.vlan.is_some() => (true, outputs),
            outputs => (false, outputs),
        };
        let ports = outputs.iter().map(|action| match action {
            Action::Output(port) => Some(*port),
            _ => None,
        });
        Some(Bypass {
            address,
            matches,
            pops_vlan,
            ports: ports.collect::<Option<_>>()?,
        })
    }
}

/// ovnkube-node's ARP bypass flow for one service address.
struct Bypass {
    address: IpAddr,
    matches: Match,
    pops_vlan: bool,
    ports: Vec<Port>,
}

impl Bypass {
    /// Builds the overrides for this bypass flow: one for requests and, for IPv4, one for
    /// gratuitous requests. Both trigger a packet-in so that the agent can correct the routers'
    /// rows for the sender.
    ///
    /// A gratuitous request moves the address to a new MAC, so it must reach the source even if the
    /// bypass flow omits it. Otherwise the mirror would keep copying the old MAC to the followers.
    /// The source's copy must keep its VLAN tag.
    fn override_flows(&self, source: OfPort) -> impl Iterator<Item = Flow> {
        let announcement = self.matches.arp_tpa.map(|address| {
            let matches = Match {
                arp_spa: Some(address),
                ..self.matches.clone()
            };
            flow(
                ANNOUNCEMENT_PRIORITY,
                matches,
                self.override_actions(Some(source.into())),
            )
        });
        let request = flow(
            REQUEST_PRIORITY,
            self.matches.clone(),
            self.override_actions(None),
        );
        std::iter::once(request).chain(announcement)
    }

    /// Returns a packet-in followed by an output to each port. If `tagged_port` is given, it
    /// receives its copy before the VLAN tag is popped.
    fn override_actions(&self, tagged_port: Option<Port>) -> Vec<Action> {
        let mut actions = vec![packet_in(BROADCAST_METER)];
        if let Some(port) = tagged_port {
            actions.push(Action::Output(port));
        }
        if self.pops_vlan {
            actions.push(Action::PopVlan);
        }
        for &port in &self.ports {
            if Some(port) != tagged_port {
                actions.push(Action::Output(port));
            }
        }
        actions
    }
}
