//! Collects the Node objects on a bridge's network, and checks that this node's object, host and
//! routers agree on its MAC and addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use neighsteer_ovn::model::{
    gateway::{Gateway, Role, network_name},
    nodes::Inventory,
    prefix::Prefix,
    topology::{BridgeGroup, host_endpoint::HostEndpoint},
};

/// A node's MAC and addresses on one bridge's network, from its Node or `UplinkState` object.
#[derive(Clone, Debug)]
pub(crate) struct NodeObject {
    pub(crate) name: Arc<str>,
    pub(crate) mac: Mac,
    pub(crate) addresses: Vec<IpAddr>,
}

/// The nodes on one bridge's network. Its size is bounded by the inventory.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeObjects {
    this_node: Option<NodeObject>,
    pub(crate) others: Vec<NodeObject>,
}

impl NodeObjects {
    /// Collects the nodes on the group's network. `own_name` is this node's name, if known.
    pub(crate) fn new(
        inventory: &Inventory,
        own_name: Option<&Arc<str>>,
        group: &BridgeGroup,
    ) -> Self {
        let object = |name: &Arc<str>, mac: Mac, networks: &[Prefix]| NodeObject {
            name: Arc::clone(name),
            mac,
            addresses: networks.iter().map(|network| network.address).collect(),
        };
        let nodes = inventory.nodes.iter().filter_map(|(name, node)| {
            let gateway = node.gateway.as_ref().ok()?;
            Some(object(name, gateway.mac, &gateway.networks))
        });
        let uplinks = inventory.uplinks.values().filter(|state| {
            let is_on_other_bridge =
                Some(&state.node) == own_name && state.bridge.as_ref() != Some(&group.bridge);
            !is_on_other_bridge
        });
        let uplinks = uplinks.filter_map(|state| {
            Some(object(
                &state.node,
                *state.mac.as_ref().ok()?,
                &state.addresses,
            ))
        });
        let mut objects: Vec<_> = if group.is_default_bridge() {
            nodes.collect()
        } else {
            uplinks.collect()
        };

        // `own_name` can be wrong if a cloned node shares our chassis ID. So match by address
        // first, and fall back to the name.
        let has_own_mac_and_address = |node: &NodeObject| {
            let mut addresses = node.addresses.iter();
            node.mac == group.bridge_mac && addresses.any(|ip| group.node_addresses.contains(ip))
        };
        let has_own_name = |node: &NodeObject| Some(&node.name) == own_name;
        let position = objects
            .iter()
            .position(has_own_mac_and_address)
            .or_else(|| objects.iter().position(has_own_name));
        let this_node = position.map(|position| objects.remove(position));
        objects.retain(|node| node.addresses.iter().any(|ip| group.on_link.contains(*ip)));
        Self {
            this_node,
            others: objects,
        }
    }

    /// Formats a MAC for a message, with the node's name if another node has that MAC.
    pub(crate) fn describe_mac(&self, mac: Mac) -> String {
        match self.others.iter().find(|node| node.mac == mac) {
            Some(node) => format!("{mac} (node {})", node.name),
            None => mac.to_string(),
        }
    }
}

/// A MAC or address mismatch between the source router and the host, another router or the Node
/// object.
pub(crate) struct Disagreement {
    /// Describes the mismatch.
    pub(crate) what: String,
    /// How traffic is affected.
    pub(crate) effect: &'static str,
    /// The MAC that differs from the source router's, if any.
    pub(crate) mac: Option<Mac>,
}

/// Compares the host, the followers and the Node object against the source router. Returns the
/// mismatches, most harmful first.
pub(crate) fn disagreements(
    group: &BridgeGroup,
    gateway: &Gateway,
    objects: &NodeObjects,
) -> Vec<Disagreement> {
    let bridge = &group.bridge;
    let mut mismatches = Vec::new();
    if let Some(mac) = group.mismatched_host_mac {
        mismatches.push(Disagreement {
            what: format!("the host has {mac} on {bridge}"),
            effect: "external hosts learn both MACs for the node's address, but one \
                reaches only the host, and the other only the pods",
            mac: Some(mac),
        });
    }

    let mut networks_by_mac = BTreeMap::<Mac, Vec<String>>::new();
    for router in &group.followers {
        if let Some(mac) = router.external_mac.filter(|mac| *mac != group.bridge_mac) {
            let networks = networks_by_mac.entry(mac).or_default();
            networks.push(network_name(router.network.as_deref()));
        }
    }
    mismatches.extend(
        networks_by_mac
            .into_iter()
            .map(|(mac, networks)| Disagreement {
                what: format!("the routers of the networks {} have {mac}", names(networks)),
                effect: "these routers drop packets that are sent to the node's MAC",
                mac: Some(mac),
            }),
    );

    let host_addresses: Vec<_> = gateway
        .host_addresses()
        .filter(|ip| matches!(gateway.role(*ip), Role::Node | Role::Host))
        .filter(|ip| !is_link_local(*ip))
        .collect();
    if group.host == HostEndpoint::Local
        && let Some(addresses) = differing_addresses(group, &host_addresses)
    {
        mismatches.push(Disagreement {
            what: format!("the host has {addresses} on {bridge}"),
            effect: "pods are masqueraded to an address that the host no longer has",
            mac: None,
        });
    }

    if let Some(node) = &objects.this_node {
        let differing_mac = if node.mac == group.bridge_mac {
            None
        } else {
            Some(node.mac)
        };
        let differences = [
            differing_mac.as_ref().map(Mac::to_string),
            differing_addresses(group, &node.addresses),
        ];
        for value in differences.into_iter().flatten() {
            mismatches.push(Disagreement {
                what: format!("the Node object {} has {value}", node.name),
                effect: "other nodes' static bindings do not point to this node's routers",
                mac: differing_mac,
            });
        }
    }
    mismatches
}

/// Finds the IP families in which `addresses` lacks one of the source router's addresses, and
/// formats the entries of `addresses` in those families. Returns `None` if there are none.
fn differing_addresses(group: &BridgeGroup, addresses: &[IpAddr]) -> Option<String> {
    let missing: BTreeSet<_> = group
        .node_addresses
        .iter()
        .filter(|own| !addresses.contains(own))
        .collect();
    let differing = addresses
        .iter()
        .filter(|ip| missing.iter().any(|own| own.is_ipv4() == ip.is_ipv4()));
    let list = names(differing);
    if list.is_empty() { None } else { Some(list) }
}

pub(crate) const fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}
