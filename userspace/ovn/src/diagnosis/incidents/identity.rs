//! This node's identity: the host, the routers and the Node object have one MAC and the same addresses, and no other host
//! has that MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Cause, Claim, Diagnosis, Figures, Finding, Inspection};
use crate::{
    base::text::names,
    ids::Mac,
    model::{
        gateway::{Gateway, Role, network_name},
        nodes::Inventory,
        prefix::Prefix,
        topology::{BridgeGroup, HostEndpoint},
    },
};

/// Time that a starting ovnkube-node may take to give the routers and the Node object the host's MAC and addresses, in
/// ms.
const AGREEMENT_TIMEOUT_MS: u64 = 10_000;
/// How long after its last frame a host with this node's MAC still counts as present, in ms. An idle host seldom sends
/// ARP.
const CLONE_TIMEOUT_MS: u64 = 60_000;

/// What a Node or `UplinkState` object says of a node on one bridge's network.
#[derive(Clone, Debug)]
struct NodeObject {
    name: Arc<str>,
    mac: Mac,
    addresses: Vec<IpAddr>,
}

/// The nodes on one bridge's network. Its size is bounded by the inventory.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeObjects {
    own: Option<NodeObject>,
    others: Vec<NodeObject>,
}

impl NodeObjects {
    pub(super) fn of(inventory: &Inventory, own: Option<&Arc<str>>, group: &BridgeGroup) -> Self {
        let object = |name: &Arc<str>, mac: Mac, networks: &[Prefix]| NodeObject {
            name: Arc::clone(name),
            mac,
            addresses: networks.iter().map(|network| network.address).collect(),
        };
        let nodes = inventory.nodes.iter().filter(|_| group.is_default_bridge());
        let nodes = nodes.filter_map(|(name, node)| {
            let gateway = node.gateway.as_ref().ok()?;
            Some(object(name, gateway.mac, &gateway.networks))
        });
        let uplinks = inventory.uplinks.values().filter(|state| {
            let is_elsewhere =
                Some(&state.node) == own && state.bridge.as_ref() != Some(&group.bridge);
            !group.is_default_bridge() && !is_elsewhere
        });
        let uplinks = uplinks.filter_map(|state| {
            Some(object(
                &state.node,
                *state.mac.as_ref().ok()?,
                &state.addresses,
            ))
        });
        let mut others: Vec<_> = nodes.chain(uplinks).collect();
        // A clone may have this node's chassis too, so the addresses decide before the name.
        let has_address = |node: &NodeObject| {
            let mut addresses = node.addresses.iter();
            node.mac == group.bridge_mac && addresses.any(|ip| group.node_addresses.contains(ip))
        };
        let is_named = |node: &NodeObject| Some(&node.name) == own;
        let position = others.iter().position(has_address);
        let position = position.or_else(|| others.iter().position(is_named));
        let own = position.map(|position| others.remove(position));
        others.retain(|node| node.addresses.iter().any(|ip| group.on_link.contains(*ip)));
        Self { own, others }
    }

    /// Formats a MAC for a message, with the node's name if another node has that MAC.
    pub(super) fn named(&self, mac: Mac) -> String {
        match self.others.iter().find(|node| node.mac == mac) {
            Some(node) => format!("{mac} (node {})", node.name),
            None => mac.to_string(),
        }
    }
}

/// A MAC or address in which the host, a router or the Node object differs from the source router.
pub(super) struct Disagreement {
    what: String,
    effect: &'static str,
    mac: Option<Mac>,
}

/// All differences between the source router and the host, the other routers and the Node object, the most harmful
/// first.
pub(super) fn disagreements(
    group: &BridgeGroup,
    gateway: &Gateway,
    objects: &NodeObjects,
) -> Vec<Disagreement> {
    let bridge = &group.bridge;
    let mut found = Vec::from_iter(group.other_mac.map(|mac| Disagreement {
        what: format!("the host has {mac} on {bridge}"),
        effect: "hosts outside learn both MACs for the node's address, but one reaches only the host, and the other only the pods",
        mac: Some(mac),
    }));
    let mut routers = BTreeMap::<Mac, Vec<String>>::new();
    for router in &group.followers {
        if let Some(mac) = router.external_mac.filter(|mac| *mac != group.bridge_mac) {
            let networks = routers.entry(mac).or_default();
            networks.push(network_name(router.network.as_deref()));
        }
    }
    found.extend(routers.into_iter().map(|(mac, networks)| Disagreement {
        what: format!("the routers of the networks {} have {mac}", names(networks)),
        effect: "these routers drop packets that are sent to the node's MAC",
        mac: Some(mac),
    }));
    // A host or Node object without any address of a family is not compared for that family.
    let instead = |addresses: &[IpAddr]| {
        let missing = group.node_addresses.iter();
        let missing = missing.filter(|own| !addresses.contains(own));
        let families = BTreeSet::from_iter(missing.map(IpAddr::is_ipv4));
        let others = addresses.iter();
        let others = others.filter(|ip| families.contains(&ip.is_ipv4()));
        Some(names(others)).filter(|others| !others.is_empty())
    };
    let host = gateway.host_addresses();
    let host = host.filter(|ip| matches!(gateway.role(*ip), Role::Node | Role::Host));
    let host = Vec::from_iter(host.filter(|ip| !is_link_local(*ip)));
    if let Some(others) = instead(&host).filter(|_| group.host == HostEndpoint::Local) {
        found.push(Disagreement {
            what: format!("the host has {others} on {bridge}"),
            effect: "pods are masqueraded to an address that the host has given up",
            mac: None,
        });
    }
    if let Some(node) = &objects.own {
        let mac = Some(node.mac).filter(|mac| *mac != group.bridge_mac);
        let differences = mac.iter().map(Mac::to_string);
        found.extend(
            differences
                .chain(instead(&node.addresses))
                .map(|other| Disagreement {
                    what: format!("the object of the node {} has {other}", node.name),
                    effect: "static rows of other nodes do not lead to this node's routers",
                    mac,
                }),
        );
    }
    found
}

pub(super) const fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// The other hosts that have one of this node's MACs.
#[derive(Default)]
struct Clones {
    nodes: BTreeSet<Arc<str>>,
    addresses: BTreeSet<IpAddr>,
    is_on_wire: bool,
}

impl Inspection<'_> {
    /// Adds what is wrong with this node's identity, and removes the findings that only follow from it.
    pub(super) fn identity(&self, found: &mut Vec<Finding>) {
        let group = self.evidence.group;
        for mac in group.other_mac.into_iter().chain([group.bridge_mac]) {
            let clones = self.clones(mac);
            if clones.addresses.is_empty() {
                continue;
            }
            found.retain(|finding| {
                let subject = &finding.diagnosis.subject;
                subject.parse() != Ok(mac)
                    && !subject
                        .parse()
                        .is_ok_and(|ip| clones.addresses.contains(&ip))
            });
            found.push(self.mac_taken(mac, &clones));
        }
        found.extend(self.disagreement());
    }

    fn clones(&self, mac: Mac) -> Clones {
        let mut clones = Clones::default();
        let is_foreign = |ip: IpAddr| {
            let role = self.gateway.role(ip);
            !role.is_own() && role != Role::NoHost
        };
        for node in self
            .own
            .objects
            .others
            .iter()
            .filter(|node| node.mac == mac)
        {
            // With an address of this node too, it is an object of this machine under a former name.
            if node.addresses.iter().all(|ip| is_foreign(*ip)) {
                clones.nodes.insert(Arc::clone(&node.name));
                clones.addresses.extend(&node.addresses);
            }
        }
        // A switch may send this node's frames back. Only a program that sees them leave can show that.
        if self.requests.is_none() {
            return clones;
        }
        for (at, neighbour) in self.evidence.book.neighbours() {
            let claims = || neighbour.claims.iter().filter(|claim| claim.mac == mac);
            let has_come_in = claims().any(|claim| {
                !claim.is_proxied
                    && claim.port.is_some()
                    && self.now.at.since(claim.last) < CLONE_TIMEOUT_MS
            });
            if has_come_in
                && !claims().any(Claim::has_left)
                && at.vlan == self.gateway.vlan()
                && is_foreign(at.address)
            {
                clones.addresses.insert(at.address);
                clones.is_on_wire = true;
            }
        }
        clones
    }

    fn mac_taken(&self, mac: Mac, clones: &Clones) -> Finding {
        let addresses = names(&clones.addresses);
        let (what, stale) = if clones.nodes.is_empty() {
            (format!("it sends ARP or NDP as {addresses}"), "")
        } else if clones.is_on_wire {
            (
                format!("the node {}, at {addresses}", names(&clones.nodes)),
                "",
            )
        } else {
            let nodes = names(&clones.nodes);
            (
                format!("the node {nodes}, at {addresses}, as its object says"),
                "; if that node no longer exists, delete its object",
            )
        };
        let diagnosis = Diagnosis {
            what: format!("another host has this node's MAC {mac}: {what}"),
            effect: "switches send this node's packets to whichever of the two has sent last, and the two cannot reach each other".to_owned(),
            advice: format!(
                "give one of them another MAC, and restart its ovnkube-node; machines that are cloned from one image need their own /etc/machine-id and network profiles{stale}"
            ),
            ..self.about(Cause::NodeAddressTaken, mac)
        };
        diagnosis.with(Figures {
            macs: vec![mac],
            ..Figures::of(clones.addresses.len(), "addresses")
        })
    }

    fn disagreement(&self) -> Option<Finding> {
        let (group, since) = (self.evidence.group, self.own.disagreed?);
        // Hosts outside have learnt the host's new MAC once it has sent with it.
        let has_sent = |mac: Mac| {
            let own = group.node_addresses.iter();
            let own = own.filter_map(|address| self.neighbour(*address));
            own.flat_map(|neighbour| &neighbour.claims)
                .any(|claim| claim.mac == mac && claim.is_recent(self.now.at))
        };
        if !self.has_lasted(since, AGREEMENT_TIMEOUT_MS) && !group.other_mac.is_some_and(has_sent) {
            return None;
        }
        let all = disagreements(group, self.gateway, &self.own.objects);
        let (mac, first) = (group.bridge_mac, all.first()?);
        let differences = Vec::from_iter(all.iter().map(|difference| &*difference.what));
        let restart = "restart ovnkube-node, which gives the routers and the Node object the host's MAC and addresses";
        let diagnosis = Diagnosis {
            what: format!(
                "{} has {mac} and {}, but {}",
                group.source.name,
                names(&group.node_addresses),
                names(differences)
            ),
            effect: first.effect.to_owned(),
            advice: (group.mac_trouble()).map_or_else(|| restart.to_owned(), |(_, advice)| advice),
            ..self.about(Cause::OldMac, "this node")
        };
        let others = BTreeSet::from_iter(all.iter().filter_map(|difference| difference.mac));
        Some(diagnosis.with(Figures {
            macs: std::iter::once(mac).chain(others).collect(),
            ..Figures::of(all.len(), "differences")
        }))
    }
}
