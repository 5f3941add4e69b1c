//! Everything that is known of one bridge, and the findings that follow from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    Affected, Attempts, Bindings, Cause, Diagnosis, Finding, Forwarding, NeighborTable, Neighbour,
    OwnAddresses, RequestTable, VlanAddress, merge_findings::merge_by_cause,
};
use crate::{
    base::time::{Millis, Now},
    ids::Mac,
    mirroring::{
        mirror::Mirror,
        statics::{BridgeBindings, Wanted},
    },
    model::{
        gateway::{Gateway, Role, network_name},
        topology::BridgeGroup,
    },
};

/// References to the data that was collected for one bridge.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The MACs that claim each address on the wire.
    pub book: &'a NeighborTable,
    /// The routers' bindings and requests; `None` if nothing is mirrored.
    pub mirror: Option<&'a Mirror>,
    /// The external ports of the routers that a fanned-out frame does not reach, because Open vSwitch stops at its
    /// resubmit limit.
    pub missed: &'a [Arc<str>],
    /// The bridge's forwarding table.
    pub forwarding: &'a Forwarding,
    /// The neighbour table of the host's kernel.
    pub host: &'a BTreeMap<IpAddr, Mac>,
    /// The other nodes' addresses and MACs, from their Node objects; `None` if those are not read.
    pub nodes: Option<&'a BridgeBindings>,
}

impl Evidence<'_> {
    /// The MAC that a Node object has for an address.
    pub(super) fn node_mac(&self, address: IpAddr) -> Option<Mac> {
        match self.nodes?.bindings.get(&address)? {
            Wanted::Binding(mac) => Some(*mac),
            Wanted::Keep => None,
        }
    }

    /// Names the network of the router with this external port, for a message.
    #[must_use]
    pub fn network(&self, port: &str) -> Arc<str> {
        let mut routers = self.group.routers();
        match routers.find(|router| *router.external_port == *port) {
            Some(router) if router.network.is_none() => "the default network".into(),
            Some(router) => format!("network {}", network_name(router.network.as_deref())).into(),
            None => port.into(),
        }
    }
}

/// What the agent does on a bridge. Advice depends on it.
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
    /// `neighsteer pause` has stopped the steering.
    Paused,
    /// Another program steers the bridge, so the agent leaves it alone.
    StandingDown,
}

/// All inputs from which the findings of one bridge are computed.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    /// The data that was collected for the bridge.
    pub evidence: Evidence<'a>,
    /// The model of the gateway routers: which frames they learn from, and which addresses are this node's.
    pub gateway: &'a Gateway,
    /// The routers' MAC bindings; `None` while they are not known.
    pub bindings: Option<Bindings<'a>>,
    /// The ARP requests and NS that have left by the uplink; `None` if no eBPF program counts them.
    pub requests: Option<&'a RequestTable>,
    /// The TCP SYNs and echo requests that have left by the uplink, and have no answer.
    pub attempts: &'a [Attempts],
    /// This node's MACs, the Node objects, and since when other hosts have claimed this node's VIPs and EgressIPs.
    pub own: &'a OwnAddresses,
    /// Whether the agent steers this bridge.
    pub mode: AgentMode,
    /// When the agent or ovs-vswitchd last stalled. Rows that routers failed to learn before that time are no evidence.
    pub stalled: Millis,
    /// The current time.
    pub now: Now,
}

impl Inspection<'_> {
    /// Everything that is wrong on the bridge at this moment.
    #[must_use]
    #[doc(hidden)]
    pub fn diagnose(&self) -> Vec<Finding> {
        let mut found: Vec<_> = self.flood().into_iter().collect();
        found.extend(self.fan_out());
        self.forwarding(&mut found);
        self.addresses(&mut found);
        self.resolution(&mut found);
        self.silent_hosts(&mut found);
        self.other_interfaces(&mut found);
        self.routes(&mut found);
        self.cut_off(&mut found);
        self.identity(&mut found);
        found.extend(self.mirror_full());
        merge_by_cause(found, |address| self.is_next_hop(address))
    }

    /// A diagnosis for this bridge with empty texts, for the caller to fill in.
    pub(super) fn about(&self, cause: Cause, subject: impl Into<Affected>) -> Diagnosis {
        Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.evidence.group.bridge)),
            subject: subject.into(),
            what: String::new(),
            effect: String::new(),
            advice: String::new(),
        }
    }

    /// The MACs that have claimed an address in ARP or NDP frames on the routers' VLAN.
    pub(super) fn neighbour(&self, address: IpAddr) -> Option<&Neighbour> {
        let vlan = self.gateway.vlan();
        self.evidence.book.get(VlanAddress { vlan, address })
    }

    /// The MAC that followers without a row get from the shared lookup.
    pub(super) fn shared_mac(&self, address: IpAddr) -> Option<Mac> {
        self.evidence.mirror?.shared_mac(address)
    }

    /// Adds the followers that use the shared lookup to the routers that have a row. This takes a
    /// pass over the followers, so call it only for a finding.
    pub(super) fn add_shared<'s>(&'s self, address: IpAddr, rows: &mut Vec<(&'s Arc<str>, Mac)>) {
        if let Some(mac) = self.shared_mac(address) {
            let with_row: BTreeSet<_> = rows.iter().map(|(port, _)| *port).collect();
            let followers = self.evidence.group.followers.iter();
            let shared = followers.map(|follower| (&follower.external_port, mac));
            rows.extend(shared.filter(|(port, _)| !with_row.contains(port)));
        }
    }

    pub(super) fn is_next_hop(&self, address: IpAddr) -> bool {
        self.gateway.role(address) == Role::NextHop
    }

    /// Formats an address for a message, with «the next hop» in front if it is one.
    pub(super) fn named(&self, address: IpAddr) -> String {
        if self.is_next_hop(address) {
            format!("the next hop {address}")
        } else {
            address.to_string()
        }
    }

    /// The Kubernetes names of the networks of these external ports.
    pub(super) fn network_names<'p>(
        &self,
        ports: impl IntoIterator<Item = &'p Arc<str>>,
    ) -> Vec<String> {
        let ports: BTreeSet<_> = ports.into_iter().collect();
        let routers = self.evidence.group.routers();
        let routers = routers.filter(|router| ports.contains(&router.external_port));
        routers
            .map(|router| network_name(router.network.as_deref()))
            .collect()
    }

    /// Whether `ms` milliseconds have passed both since `since` and since the agent or ovs-vswitchd last stalled.
    pub(super) fn has_lasted(&self, since: Millis, ms: u64) -> bool {
        self.now.at.since(since.max(self.stalled)) >= ms
    }
}
