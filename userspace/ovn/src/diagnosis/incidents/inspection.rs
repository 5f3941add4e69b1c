//! Everything that is known of one bridge, and the findings that follow from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    Attempts, Bindings, Cause, Diagnosis, Figures, Finding, Forwarding, NeighborTable, Neighbour,
    OwnAddresses, RequestTable, VlanAddress,
};
use crate::{
    base::{
        text::names,
        time::{Millis, Now},
    },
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

/// More findings with one cause are one incident.
pub(super) const MANY: usize = 8;

/// What is known of one bridge.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// Its gateway routers.
    pub group: &'a BridgeGroup,
    /// What hosts claim.
    pub book: &'a NeighborTable,
    /// The routers' bindings and requests; `None` if nothing is mirrored.
    pub mirror: Option<&'a Mirror>,
    /// The external ports of the gateway routers that a frame for all of them misses, since Open vSwitch gives up
    /// on the way.
    pub missed: &'a [Arc<str>],
    /// The bridge's forwarding table.
    pub forwarding: &'a Forwarding,
    /// The neighbour table of the host's kernel.
    pub host: &'a BTreeMap<IpAddr, Mac>,
    /// What the Node objects say; `None` if they are not known.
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

    /// The network of a gateway router, by its external port.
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
    /// Its gates are off.
    #[default]
    Observing,
    /// It steers and mirrors.
    Steering {
        /// Whether `--scan-limit` is on.
        limits_scans: bool,
    },
    /// `neighsteer pause` has stopped it.
    Paused,
    /// It leaves the bridge to another program that steers it.
    StandingDown,
}

/// The [`Evidence`] of a bridge, with what is needed to judge it.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    /// What was read.
    pub evidence: Evidence<'a>,
    /// What OVN accepts, and which addresses are this node's.
    pub gateway: &'a Gateway,
    /// The routers' MAC bindings; `None` while they are not known.
    pub bindings: Option<Bindings<'a>>,
    /// The requests that have left by the uplink; `None` if no program sees them.
    pub requests: Option<&'a RequestTable>,
    /// The TCP SYNs and echo requests that have left by the uplink, and have no answer.
    pub attempts: &'a [Attempts],
    /// The other hosts that claim this node's VIPs and EgressIPs.
    pub own: &'a OwnAddresses,
    /// What the agent does.
    pub mode: AgentMode,
    /// When the agent or ovs-vswitchd last stalled. That routers learnt nothing before then is no evidence.
    pub stalled: Millis,
    /// This instant.
    pub now: Now,
}

impl Inspection<'_> {
    /// Everything that is wrong on the bridge at this moment.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::from_iter(self.flood());
        found.extend(self.fan_out());
        self.forwarding(&mut found);
        self.addresses(&mut found);
        self.resolution(&mut found);
        self.silent_hosts(&mut found);
        self.routes(&mut found);
        self.identity(&mut found);
        found.extend(self.mirror_full());
        found.sort_by_key(Finding::cause);
        // A next hop concerns all pods that leave by it: nothing hides it.
        let (mut hops, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| {
            let address = it.diagnosis.subject.parse();
            address.is_ok_and(|address| self.is_next_hop(address))
        });
        for figures in hops.iter_mut().filter_map(|it| it.figures.as_mut()) {
            figures.is_next_hop = true;
        }
        let by_cause = others.chunk_by(|one, other| one.cause() == other.cause());
        hops.extend(by_cause.flat_map(merged));
        hops
    }

    /// A diagnosis of this bridge, without its sentences.
    pub(super) fn about(&self, cause: Cause, subject: impl ToString) -> Diagnosis {
        Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.evidence.group.bridge)),
            subject: subject.to_string(),
            what: String::new(),
            effect: String::new(),
            advice: String::new(),
        }
    }

    /// What is known of an address on the routers' VLAN.
    pub(super) fn neighbour(&self, address: IpAddr) -> Option<&Neighbour> {
        let vlan = self.gateway.vlan();
        self.evidence.book.get(VlanAddress { vlan, address })
    }

    pub(super) fn is_next_hop(&self, address: IpAddr) -> bool {
        self.gateway.role(address) == Role::NextHop
    }

    /// An address as the subject of a sentence.
    pub(super) fn named(&self, address: IpAddr) -> String {
        match self.is_next_hop(address) {
            true => format!("the next hop {address}"),
            false => address.to_string(),
        }
    }

    /// The Kubernetes names of the networks of these external ports.
    pub(super) fn network_names<'p>(
        &self,
        ports: impl IntoIterator<Item = &'p Arc<str>>,
    ) -> Vec<String> {
        let ports: BTreeSet<_> = ports.into_iter().collect();
        let routers = self.evidence.group.routers();
        let routers = routers.filter(|it| ports.contains(&it.external_port));
        routers
            .map(|it| network_name(it.network.as_deref()))
            .collect()
    }

    /// Whether `ms` have passed since an instant without a stall.
    pub(super) fn has_lasted(&self, since: Millis, ms: u64) -> bool {
        self.now.at.since(since.max(self.stalled)) >= ms
    }
}

/// Many findings of one cause are one: hosts that forge addresses, or a switch that is down, would fill the log.
fn merged(findings: &[Finding]) -> Vec<Finding> {
    let Some(first) = findings.first().filter(|_| findings.len() > MANY) else {
        return findings.to_vec();
    };
    let count = findings.len();
    let subjects = names(findings.iter().map(|it| &it.diagnosis.subject));
    let diagnosis = Diagnosis {
        subject: "many".to_owned(),
        what: format!(
            "{count} at the same time: {subjects}. The first: {}",
            first.diagnosis.what
        ),
        ..first.diagnosis.clone()
    };
    let merged = diagnosis.with(Figures::of(count, "subjects"));
    vec![merged.caused_by(first.cause())]
}
