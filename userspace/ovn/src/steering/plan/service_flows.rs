//! Keeps ARP requests and NS for the addresses of services from the followers.
//!
//! For each external or load-balancer address, ovnkube-node has an "ARP bypass" flow that outputs these requests to
//! every port but the uplink and the patch port of the service's network. No follower has to answer them: its load
//! balancers have `neighbor_responder=none`, and the host has the node's addresses and the EgressIPs of user-defined
//! networks too.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    BridgePlan, COOKIE,
    steering_flows::{
        ARP_REQUEST, BROADCAST_METER, NEIGHBOR_SOLICITATION, arp, flow, icmpv6, packet_in,
    },
};
use crate::{
    ids::OfPort,
    model::topology::BridgeGroup,
    openflow::{Action, Flow, InstalledFlow, Match, Port, Protocol},
};

/// The most service addresses on a bridge that get flows of ours. Their flows are restored with the
/// steering flows after each `replace-flows`, and must not delay those for long.
pub const MAX_SERVICE_ADDRESSES: usize = 1_024;

/// The priority of ovnkube-node's ARP bypass flows.
pub(crate) const BYPASS_PRIORITY: u16 = 110;
/// The priority of our flows for requests for a service address. ovnkube-node has no flow in table
/// 0 between 110 and 115.
const REQUEST_PRIORITY: u16 = 111;
/// The priority of our flows for gratuitous ARP requests for a service address.
const ANNOUNCEMENT_PRIORITY: u16 = 112;

/// Whether our flows for service addresses have this priority.
pub(crate) const fn is_service_priority(priority: u16) -> bool {
    matches!(priority, REQUEST_PRIORITY | ANNOUNCEMENT_PRIORITY)
}

/// The ports, VLAN and IP families of a group that its flows for service addresses depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceScope {
    uplink: OfPort,
    source: OfPort,
    vlan: Option<u16>,
    ipv4: bool,
    ipv6: bool,
}

/// Our flows for the service addresses of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceFlows {
    /// The flows: one for each IPv6 address, two for each IPv4 address.
    pub flows: Vec<Flow>,
    /// How many service addresses have flows.
    pub addresses: usize,
    /// How many more addresses get no flows, because of [`MAX_SERVICE_ADDRESSES`].
    pub over_max: usize,
    /// The addresses with flows whose requests do not reach the source: the services of the
    /// source's own network.
    pub bypassed: BTreeSet<IpAddr>,
}

impl ServiceFlows {
    /// All desired flows: `planned`, followed by the flows for service addresses.
    #[must_use]
    pub fn after(&self, planned: &[Flow]) -> Vec<Flow> {
        [planned, &self.flows].concat()
    }
}

impl BridgePlan {
    /// Our flows above the ARP bypass flows among `installed`, which must hold all flows that
    /// [`ServiceScope::matches`] selects.
    ///
    /// A bypass gets no flow if it reaches no follower, if it is not as ovnkube-node writes it, or
    /// if ours would overlap another program's flow of the same priority. If there are more than
    /// [`MAX_SERVICE_ADDRESSES`], addresses that already have our flows go first.
    #[must_use]
    pub fn service_flows(&self, installed: &[InstalledFlow]) -> ServiceFlows {
        let Some(scope) = self.services else {
            return ServiceFlows::default();
        };
        let flows = || installed.iter().map(|entry| &entry.flow);
        let (ours, others): (Vec<&Flow>, Vec<&Flow>) = flows()
            .filter(|flow| scope.contains(flow) && is_service_priority(flow.priority))
            .partition(|flow| flow.cookie == COOKIE);
        let ours: BTreeSet<IpAddr> = ours
            .iter()
            .filter_map(|flow| target(&flow.matches))
            .collect();
        let others = others
            .iter()
            .map(|flow| (flow.matches.protocol, target(&flow.matches)));
        let others: BTreeSet<_> = others.collect();
        let is_follower =
            |port: &Port| matches!(port, Port::Number(number) if self.no_flood.contains(number));
        let mut by_address = BTreeMap::new();
        for theirs in flows().filter(|flow| scope.depends_on(flow)) {
            let Some(mut bypass) = scope.read(theirs) else {
                continue;
            };
            let overlaps = |target| others.contains(&(bypass.matches.protocol, target));
            if bypass.ports.iter().any(is_follower)
                && !overlaps(None)
                && !overlaps(Some(bypass.address))
            {
                bypass.ports.retain(|port| !is_follower(port));
                by_address.insert((!ours.contains(&bypass.address), bypass.address), bypass);
            }
        }
        let addresses = by_address.len().min(MAX_SERVICE_ADDRESSES);
        let chosen = by_address.values().take(addresses);
        let bypassed = chosen
            .clone()
            .filter(|bypass| !bypass.ports.contains(&scope.source.into()));
        let mut flows: Vec<Flow> = chosen
            .flat_map(|bypass| bypass.flows(scope.source))
            .collect();
        flows.sort_by_cached_key(Flow::key);
        ServiceFlows {
            flows,
            addresses,
            over_max: by_address.len() - addresses,
            bypassed: bypassed.map(|bypass| bypass.address).collect(),
        }
    }
}

impl ServiceScope {
    /// The scope of a group, whether or not it is steered.
    #[doc(hidden)]
    #[must_use]
    pub const fn of(group: &BridgeGroup) -> Self {
        Self {
            uplink: group.uplink.ofport,
            source: group.source.ofport,
            vlan: group.gateway_vlan,
            ipv4: group.ipv4,
            ipv6: group.ipv6,
        }
    }

    /// Matches that select the flows which [`BridgePlan::service_flows`] needs: ARP and ICMPv6 from
    /// the uplink. An entry is `None` if the group lacks that IP family.
    #[must_use]
    pub fn matches(self) -> [Option<Match>; 2] {
        self.protocols().map(|protocol| {
            Some(Match {
                in_port: Some(self.uplink.into()),
                protocol: Some(protocol?),
                ..Match::default()
            })
        })
    }

    /// Whether a change of this flow of another program can change our flows.
    #[must_use]
    pub fn depends_on(self, flow: &Flow) -> bool {
        flow.cookie != COOKIE
            && self.contains(flow)
            && (self.service_address(flow).is_some() || is_service_priority(flow.priority))
    }

    /// The address of a service, if this is ovnkube-node's ARP bypass flow for one.
    #[doc(hidden)]
    #[must_use]
    pub fn service_address(self, flow: &Flow) -> Option<IpAddr> {
        target(&flow.matches).filter(|_| flow.priority == BYPASS_PRIORITY && self.contains(flow))
    }

    fn protocols(self) -> [Option<Protocol>; 2] {
        [
            self.ipv4.then_some(Protocol::Arp),
            self.ipv6.then_some(Protocol::Icmp6),
        ]
    }

    fn contains(self, flow: &Flow) -> bool {
        flow.table == 0
            && flow.matches.in_port == Some(self.uplink.into())
            && flow.matches.protocol.is_some()
            && self.protocols().contains(&flow.matches.protocol)
    }

    /// Parses an ARP bypass flow. `None` if it has a field or an action that ovnkube-node does not
    /// write.
    fn read(self, theirs: &Flow) -> Option<Bypass> {
        let address = target(&theirs.matches)?;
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
        // Ours needs no ICMPv6 code: Open vSwitch reads a target only if the code is 0.
        let mut known = theirs.matches.clone();
        known
            .other
            .retain(|field| !matches!(&**field, "icmp_code=0" | "icmpv6_code=0"));
        if theirs.priority != BYPASS_PRIORITY || known != matches {
            return None;
        }
        let (pops_vlan, outputs) = match theirs.actions.as_slice() {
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
    /// Our flows above this bypass: one for requests and, for IPv4, one for gratuitous requests.
    /// Both send a packet-in, by which the agent corrects the routers' rows of the sender.
    ///
    /// A gratuitous request moves the address to another MAC, so the source must get it even if the bypass leaves the
    /// source out: the mirror would keep the followers at the source's old MAC. The source needs the VLAN tag.
    fn flows(&self, source: OfPort) -> impl Iterator<Item = Flow> {
        let actions = |first: Option<Port>| {
            let others = self.ports.iter().filter(|port| Some(**port) != first);
            std::iter::once(packet_in(BROADCAST_METER))
                .chain(first.map(Action::Output))
                .chain(self.pops_vlan.then_some(Action::PopVlan))
                .chain(others.copied().map(Action::Output))
                .collect()
        };
        let announcement = self.matches.arp_tpa.map(|address| {
            let matches = Match {
                arp_spa: Some(address),
                ..self.matches.clone()
            };
            flow(ANNOUNCEMENT_PRIORITY, matches, actions(Some(source.into())))
        });
        let request = flow(REQUEST_PRIORITY, self.matches.clone(), actions(None));
        std::iter::once(request).chain(announcement)
    }
}

/// The target address of the ARP requests or NS that a match selects, if it names one.
fn target(matches: &Match) -> Option<IpAddr> {
    let ipv4 = matches.arp_tpa.map(IpAddr::V4);
    ipv4.or(matches.nd_target.map(IpAddr::V6))
}
