//! Defines [`Inspection`], which bundles all the evidence for one bridge and runs the detectors
//! over it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::{Millis, Now},
    mirroring::{
        mirror::Mirror,
        statics::{BridgeBindings, WantedBinding},
    },
    model::{
        gateway::{Gateway, Role, network_name},
        topology::BridgeGroup,
    },
};

use super::{Affected, Cause, Diagnosis, Finding, merge_findings::merge_by_cause};
use crate::evidence::{
    Attempts, Bindings, FdbHistory, IpTraffic, NeighborTable, Neighbour, OwnAddresses,
    RequestTable, VlanAddress,
};

/// References to the data that was collected for one bridge.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The neighbour table: the MACs that claim each address on the wire.
    pub book: &'a NeighborTable,
    /// The routers' bindings and requests; `None` if nothing is mirrored.
    pub mirror: Option<&'a Mirror>,
    /// External ports of the routers that miss fanned-out frames because Open vSwitch hits its
    /// resubmit limit.
    pub missed: &'a [Arc<str>],
    /// The bridge's forwarding table.
    pub forwarding: &'a FdbHistory,
    /// The host kernel's neighbour table.
    pub kernel_neighbours: &'a BTreeMap<IpAddr, Mac>,
    /// Addresses and MACs from the other nodes' Node objects, or `None` if Node objects are not
    /// being read.
    pub nodes: Option<&'a BridgeBindings>,
}

impl<'a> Evidence<'a> {
    /// Creates evidence with no mirror, no Node objects and no routers that miss frames.
    #[must_use]
    pub const fn new(
        group: &'a BridgeGroup,
        neighbours: &'a NeighborTable,
        forwarding: &'a FdbHistory,
        kernel_neighbours: &'a BTreeMap<IpAddr, Mac>,
    ) -> Self {
        Self {
            group,
            book: neighbours,
            mirror: None,
            missed: &[],
            forwarding,
            kernel_neighbours,
            nodes: None,
        }
    }

    /// Looks up the MAC for an address in the Node objects.
    pub(super) fn node_mac(&self, address: IpAddr) -> Option<Mac> {
        match self.nodes?.bindings.get(&address)? {
            WantedBinding::Binding(mac) => Some(*mac),
            WantedBinding::Keep => None,
        }
    }

    /// Formats the network of the external port `port` for a message, as in "network blue".
    pub(super) fn describe_network(&self, port: &str) -> Arc<str> {
        let mut routers = self.group.routers();
        match routers.find(|router| *router.external_port == *port) {
            Some(router) if router.network.is_none() => "the default network".into(),
            Some(router) => format!("network {}", network_name(router.network.as_deref())).into(),
            None => port.into(),
        }
    }
}

/// The agent's operating mode on a bridge, used to tailor advice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentMode {
    /// The agent only observes.
    #[default]
    Observing,
    /// The agent steers and mirrors.
    Steering {
        /// Whether `--scan-limit` is on.
        limits_scans: bool,
    },
    /// Steering was stopped with `neighsteer pause`.
    Paused,
    /// Another program steers the bridge, so the agent leaves it alone.
    StandingDown,
}

/// All the inputs needed to diagnose one bridge.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    /// The data that was collected for the bridge.
    pub evidence: Evidence<'a>,
    /// The model of the gateway routers: which frames they learn from, and which addresses are this
    /// node's.
    pub gateway: &'a Gateway,
    /// The routers' MAC bindings; `None` while they are not known.
    pub bindings: Option<Bindings<'a>>,
    /// ARP requests and NS sent on the uplink, or `None` if no eBPF program is counting them.
    pub requests: Option<&'a RequestTable>,
    /// Unanswered TCP SYNs and echo requests sent on the uplink.
    pub attempts: &'a [Attempts],
    /// The addresses that healing probes at another MAC than the routers', which has not replied.
    pub asked_at_other_mac: &'a [IpAddr],
    /// This node's MACs, the Node objects, and any rival claims on this node's VIPs and EgressIPs.
    pub own_addresses: &'a OwnAddresses,
    /// Whether the agent steers this bridge.
    pub mode: AgentMode,
    /// When the agent or ovs-vswitchd last stalled. Failures to learn a row before this time are
    /// ignored.
    pub stalled: Millis,
    /// The current time.
    pub now: Now,
}

impl<'a> Inspection<'a> {
    /// Creates the inspection of an observed bridge, with no bindings, requests or attempts.
    #[must_use]
    pub const fn new(
        evidence: Evidence<'a>,
        gateway: &'a Gateway,
        own_addresses: &'a OwnAddresses,
        now: Now,
    ) -> Self {
        Self {
            evidence,
            gateway,
            bindings: None,
            requests: None,
            attempts: &[],
            asked_at_other_mac: &[],
            own_addresses,
            mode: AgentMode::Observing,
            stalled: Millis(0),
            now,
        }
    }

    /// Runs the detectors and returns the bridge's current findings.
    #[must_use]
    pub fn diagnose(&self, traffic: &IpTraffic<'_>) -> Vec<Finding> {
        let mut findings: Vec<_> = self.check_flood().into_iter().collect();
        findings.extend(self.check_lookup_limit());
        self.check_fdb(&mut findings);
        self.check_addresses(traffic, &mut findings);
        self.check_static_bindings(traffic, &mut findings);
        self.check_resolution(traffic, &mut findings);
        self.check_silent_hosts(traffic, &mut findings);

        // These checks also replace or merge earlier findings, so their order matters.
        self.check_foreign_sources(&mut findings);
        self.check_other_interfaces(&mut findings);
        self.check_routes(&mut findings);
        self.merge_if_routers_are_cut_off(&mut findings);
        self.check_node_mac_and_addresses(&mut findings);
        findings.extend(self.check_mirror_limit());
        merge_by_cause(findings, |address| self.is_next_hop(address))
    }

    /// Creates a diagnosis for this bridge, leaving the messages for the caller to fill in.
    pub(super) fn new_diagnosis(&self, cause: Cause, subject: impl Into<Affected>) -> Diagnosis {
        Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.evidence.group.bridge)),
            subject: subject.into(),
            what: String::new(),
            effect: String::new(),
            advice: String::new(),
        }
    }

    /// The neighbours seen in ARP and NDP frames on this bridge.
    pub(super) const fn neighbour_table(&self) -> &NeighborTable {
        self.evidence.book
    }

    /// The MACs that have claimed an address in ARP or NDP frames on the routers' VLAN.
    pub(super) fn neighbour(&self, address: IpAddr) -> Option<&Neighbour> {
        let vlan = self.gateway.vlan();
        self.neighbour_table().get(VlanAddress { vlan, address })
    }

    /// The MAC that the shared lookup supplies to followers without their own row. The shared
    /// lookup is a set of flows that lets followers use the source router's bindings.
    pub(super) fn shared_mac(&self, address: IpAddr) -> Option<Mac> {
        self.evidence.mirror?.shared_mac(address)
    }

    /// Extends `rows` with the followers that use the shared lookup. This iterates over all
    /// followers, so only call it when building a finding.
    pub(super) fn add_shared_bindings<'s>(
        &'s self,
        address: IpAddr,
        rows: &mut Vec<(&'s Arc<str>, Mac)>,
    ) {
        if let Some(mac) = self.shared_mac(address) {
            let with_row: BTreeSet<_> = rows.iter().map(|(port, _)| *port).collect();
            let shared = self
                .evidence
                .group
                .followers
                .iter()
                .map(|follower| (&follower.external_port, mac));
            rows.extend(shared.filter(|(port, _)| !with_row.contains(port)));
        }
    }

    pub(super) fn is_next_hop(&self, address: IpAddr) -> bool {
        self.gateway.role(address) == Role::NextHop
    }

    /// Formats an address for a message, prefixed with "the next hop" where applicable.
    pub(super) fn describe_address(&self, address: IpAddr) -> String {
        if self.is_next_hop(address) {
            format!("the next hop {address}")
        } else {
            address.to_string()
        }
    }

    /// Maps external ports to their Kubernetes network names.
    pub(super) fn network_names<'p>(
        &self,
        ports: impl IntoIterator<Item = &'p Arc<str>>,
    ) -> Vec<String> {
        let ports: BTreeSet<_> = ports.into_iter().collect();
        self.evidence
            .group
            .routers()
            .filter(|router| ports.contains(&router.external_port))
            .map(|router| network_name(router.network.as_deref()))
            .collect()
    }

    /// Whether at least `ms` milliseconds have elapsed after `since` or the last agent or
    /// ovs-vswitchd stall, whichever is later.
    pub(super) fn has_lasted(&self, since: Millis, ms: u64) -> bool {
        let last_stall = self.stalled;
        self.now.at.since(since.max(last_stall)) >= ms
    }
}
