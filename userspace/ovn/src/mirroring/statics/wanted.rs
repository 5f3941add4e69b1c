//! Computes the desired static bindings for each bridge from the Node and UplinkState objects, and
//! warns about addresses that cannot be bound.
//!
//! A node *claims* an address by listing it in one of these objects. An address is bound only if it
//! is on the bridge's network and all claims agree on its MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{
    Strategy, Target, Treatment,
    address_claims::{Claims, WantedBinding},
    warning::Warning,
};
use crate::model::{
    masquerade::Masquerade,
    nodes::{Inventory, Node, Problem, UplinkState},
    prefix::Prefix,
    topology::{LocalRouter, Topology},
};

/// The static bindings that one bridge's followers need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeBindings {
    /// The other nodes' addresses on the bridge's network. Our rows for any other address are
    /// deleted.
    pub bindings: BTreeMap<IpAddr, WantedBinding>,
    /// This node's addresses on the bridge's network, which all of its routers share.
    pub own_addresses: BTreeSet<IpAddr>,
}

impl BridgeBindings {
    /// The addresses for which every follower gets a row.
    fn bound_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.bindings
            .iter()
            .filter(|(_, wanted)| **wanted != WantedBinding::Keep)
            .map(|(ip, _)| *ip)
    }

    /// How many rows a follower needs.
    #[must_use]
    pub(crate) fn row_count(&self) -> usize {
        self.bound_addresses().count()
    }

    /// Returns the addresses that the mirror must skip: local addresses and statically bound ones.
    #[must_use]
    pub fn unmirrored_addresses(&self, strategy: Strategy) -> BTreeSet<IpAddr> {
        let mut addresses = self.own_addresses.clone();
        if strategy == Strategy::Static {
            addresses.extend(self.bound_addresses());
        }
        addresses
    }
}

/// The desired static bindings for all bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedBindings {
    /// Bindings by bridge name. If a bridge is absent, its nodes are unknown and its rows are left
    /// unchanged.
    pub bridges: BTreeMap<Arc<str>, BridgeBindings>,
    /// Problems found in the Node and UplinkState objects.
    pub warnings: BTreeSet<Warning>,
}

impl WantedBindings {
    /// Drops the IPv6 addresses so that their rows are deleted. Used for IPv4-only gateways.
    #[must_use]
    pub fn without_ipv6(mut self) -> Self {
        for bridge in self.bridges.values_mut() {
            bridge.bindings.retain(|ip, _| ip.is_ipv4());
        }
        self
    }
}

/// The configured name of this node, and its gateway's masquerade addresses.
#[derive(Clone, Copy, Debug)]
pub struct OwnNode<'a> {
    /// The value of `--node-name`. It identifies this node if no Node object has this chassis.
    pub name: Option<&'a str>,
    /// The gateway's masquerade addresses.
    pub masquerade: &'a Masquerade,
}

/// Computes the desired static bindings for each bridge. Returns `None` if the nodes are unknown.
/// An empty inventory is treated as not yet loaded.
#[must_use]
pub fn wanted(
    inventory: Option<&Inventory>,
    local_routers: &[LocalRouter],
    topology: &Topology,
    own: OwnNode<'_>,
) -> Option<WantedBindings> {
    let inventory = inventory.filter(|inventory| !inventory.nodes.is_empty())?;
    let own_name = own_node(inventory, topology, own.name);

    // Normally just `own_name`, but several Node objects may report this node's chassis.
    let own_names: BTreeSet<&Arc<str>> = inventory
        .nodes
        .iter()
        .filter(|(_, node)| is_on_this_chassis(node, topology))
        .map(|(name, _)| name)
        .chain(own_name)
        .collect();

    let mut warnings = BTreeSet::new();
    match own_name {
        // Without a chassis name, the Node objects are not at fault.
        None if topology.chassis.is_some() => {
            warnings.insert(Warning::OwnNodeUnknown);
        }
        Some(chosen) if own_names.len() > 1 => {
            warnings.insert(Warning::SameChassis {
                nodes: own_names.iter().map(|name| Arc::clone(name)).collect(),
                chosen: Arc::clone(chosen),
            });
        }
        _ => {}
    }

    let node_masquerade_subnets = own_name
        .and_then(|name| inventory.nodes.get(name))
        .into_iter()
        .flat_map(|node| &node.masquerade);
    let masquerade = own.masquerade.with(node_masquerade_subnets.copied());
    let mut planner = Planner {
        inventory,
        own_name,
        next_hops: next_hops(inventory, &own_names),
        masquerade: &masquerade,
        warnings,
    };

    let mut bridges: BTreeMap<Arc<str>, BridgeBindings> = BTreeMap::new();
    let bridge_names: BTreeSet<&Arc<str>> = local_routers
        .iter()
        .filter_map(|local| local.bridge.as_ref())
        .collect();
    for bridge in bridge_names {
        let Some(network) = ExternalNetwork::for_bridge(bridge, local_routers, topology) else {
            continue;
        };
        let claimants = if network.is_default {
            Ok(planner.node_claimants())
        } else {
            planner.uplink_claimants(bridge)
        };
        match claimants {
            Ok(claimants) => {
                bridges.insert(Arc::clone(bridge), planner.bindings(network, claimants));
            }
            Err(warning) => {
                planner.warnings.insert(warning);
            }
        }
    }
    Some(WantedBindings {
        bridges,
        warnings: planner.warnings,
    })
}

fn is_on_this_chassis(node: &Node, topology: &Topology) -> bool {
    topology.chassis.is_some() && node.chassis == topology.chassis
}

/// Finds the local node by chassis, falling back to `name`. If several nodes report this chassis,
/// `name` breaks the tie.
#[must_use]
pub fn own_node<'a>(
    inventory: &'a Inventory,
    topology: &Topology,
    name: Option<&str>,
) -> Option<&'a Arc<str>> {
    let on_chassis = |node: &Node| is_on_this_chassis(node, topology);
    let mut candidates = inventory.nodes.iter().filter(|(_, node)| on_chassis(node));
    let configured = name.and_then(|name| inventory.nodes.get_key_value(name));
    match configured {
        Some((name, node)) if on_chassis(node) => Some(name),
        _ => candidates.next().or(configured).map(|(name, _)| name),
    }
}

/// Returns the next hops from the local Node and `UplinkState` objects. If several nodes claim to
/// be the local one, their next hops are combined so that a false claim cannot hide any.
fn next_hops(inventory: &Inventory, own_names: &BTreeSet<&Arc<str>>) -> BTreeSet<IpAddr> {
    let nodes = own_names
        .iter()
        .filter_map(|name| inventory.nodes.get(*name));
    let uplink_next_hops = inventory
        .uplinks
        .values()
        .filter(|state| own_names.contains(&state.node))
        .flat_map(|state| &state.next_hops);
    nodes
        .flat_map(|node| &node.next_hops)
        .chain(uplink_next_hops)
        .copied()
        .collect()
}

/// The subnets and this node's addresses on a bridge's external network. The subnets come from the
/// northbound database, so they do not change when ovs-vswitchd restarts.
struct ExternalNetwork {
    /// Whether this is the default network's bridge, and not an uplink's.
    is_default: bool,
    subnets: Vec<Prefix>,
    local_ips: BTreeSet<IpAddr>,
    bridge_mac: Option<Mac>,
}

impl ExternalNetwork {
    fn for_bridge(
        bridge: &Arc<str>,
        local_routers: &[LocalRouter],
        topology: &Topology,
    ) -> Option<Self> {
        let is_on_bridge = |local: &&LocalRouter| local.bridge.as_ref() == Some(bridge);
        let routers = || local_routers.iter().filter(is_on_bridge);
        // Only the default network's router has no network name.
        let is_default = routers().any(|local| local.network.is_none());
        if !is_default && !routers().any(|local| local.has_uplink) {
            // Without the default network's router, we cannot determine which addresses belong
            // here.
            return None;
        }

        let group = topology.group(bridge);
        // Take the subnets from the default network's router or the uplink's source. If the uplink
        // has no group, take them from all of its routers.
        let defines_subnets = |local: &&LocalRouter| {
            if is_default {
                local.network.is_none()
            } else {
                local.has_uplink && group.is_none_or(|group| group.source.name == local.router)
            }
        };
        let networks = routers()
            .filter(defines_subnets)
            .flat_map(|local| &local.networks);
        // Skip /32 and /128 addresses. They are either masquerade addresses, or node addresses that
        // are added below.
        let router_ips = routers()
            .flat_map(|local| &local.networks)
            .filter(|network| !network.is_host())
            .map(|network| network.address);
        let node_addresses = group.iter().flat_map(|group| &group.node_addresses);
        Some(Self {
            is_default,
            subnets: networks
                .filter(|network| !network.is_host())
                .copied()
                .collect(),
            local_ips: router_ips.chain(node_addresses.copied()).collect(),
            bridge_mac: group.map(|group| group.bridge_mac),
        })
    }
}

/// Turns claims into bindings one bridge at a time, collecting warnings along the way.
struct Planner<'a> {
    inventory: &'a Inventory,
    own_name: Option<&'a Arc<str>>,
    next_hops: BTreeSet<IpAddr>,
    masquerade: &'a Masquerade,
    warnings: BTreeSet<Warning>,
}

/// A node's addresses and MAC on a bridge, as its Node or UplinkState object reports them.
struct Claimant<'a> {
    node: &'a Arc<str>,
    /// The name used in warnings. Includes the UplinkState name if the data came from one.
    label: Arc<str>,
    ips: Vec<IpAddr>,
    mac: Result<Mac, &'a Problem>,
    problems: &'a [Problem],
    /// Whether the Node object shows that OVN does not manage the node.
    lacks_chassis: bool,
}

impl<'a> Planner<'a> {
    /// The nodes on the default network.
    fn node_claimants(&self) -> Vec<Claimant<'a>> {
        self.inventory
            .nodes
            .iter()
            .map(|(name, node)| Claimant {
                node: name,
                label: Arc::clone(name),
                ips: node.internal_ips.iter().copied().collect(),
                mac: node.gateway.as_ref().map(|gateway| gateway.mac),
                problems: &node.problems,
                lacks_chassis: node.chassis.is_none(),
            })
            .collect()
    }

    /// The nodes on a bridge's uplink, from their UplinkState objects.
    ///
    /// # Errors
    /// Fails unless the local UplinkStates identify exactly one uplink for the bridge.
    fn uplink_claimants(&self, bridge: &Arc<str>) -> Result<Vec<Claimant<'a>>, Warning> {
        let states = self.inventory.uplinks.iter();
        let is_on_bridge = |state: &UplinkState| {
            Some(&state.node) == self.own_name && state.bridge.as_ref() == Some(bridge)
        };
        let own_uplinks: BTreeSet<&Arc<str>> = states
            .clone()
            .filter(|(_, state)| is_on_bridge(state))
            .map(|(_, state)| &state.uplink)
            .collect();
        if own_uplinks.len() != 1 {
            return Err(Warning::UplinkUnknown {
                bridge: Arc::clone(bridge),
                count: own_uplinks.len(),
            });
        }
        let claimants = states
            .filter(|(_, state)| own_uplinks.contains(&state.uplink))
            .map(|(object, state)| Claimant {
                node: &state.node,
                label: format!("{} (UplinkState {object})", state.node).into(),
                ips: state
                    .addresses
                    .iter()
                    .map(|prefix| prefix.address)
                    .collect(),
                mac: state.mac.as_ref().copied(),
                problems: &state.problems,
                lacks_chassis: false,
            });
        Ok(claimants.collect())
    }

    /// Checks every claim on `network`, and returns the resulting bindings.
    fn bindings(
        &mut self,
        network: ExternalNetwork,
        claimants: Vec<Claimant<'_>>,
    ) -> BridgeBindings {
        let mut claims = Claims::default();
        let mut local_claimants = Vec::new();
        for claimant in claimants {
            let label = || Arc::clone(&claimant.label);
            for problem in claimant.problems {
                self.warnings.insert(Warning::NodeProblem {
                    node: label(),
                    problem: problem.clone(),
                });
            }
            match claimant.mac {
                // A node without a gateway does not publish a MAC, so it is mirrored like any other
                // neighbour.
                Err(Problem::GatewayDisabled) => continue,
                _ if Some(claimant.node) == self.own_name => {
                    local_claimants.push(claimant);
                    continue;
                }
                // A Windows node, or one on which ovnkube-node has not started yet.
                Err(Problem::Missing(_)) if claimant.lacks_chassis => {}
                // The node's MAC is unknown, so its existing rows are kept.
                Err(problem) => {
                    let unknown_mac = Warning::NodeUntold {
                        node: label(),
                        problem: problem.clone(),
                    };
                    self.warnings.insert(unknown_mac);
                }
                Ok(_) => {}
            }

            let mac = claimant.mac.ok();
            for ip in claimant.ips {
                if !network.subnets.iter().any(|subnet| subnet.contains(ip)) {
                    continue;
                }
                match self.rejection_warning(ip, mac, claimant.node, &network) {
                    Some(warning) => {
                        self.warnings.insert(warning);
                    }
                    None => claims.add(ip, mac, claimant.node),
                }
            }
        }

        // Only the addresses on our routers are certainly local. Anything else that this node
        // reports may belong to another node.
        for claimant in local_claimants {
            for ip in claimant.ips {
                claims.add_competing_local_claim(ip, claimant.node);
            }
        }
        BridgeBindings {
            bindings: claims.into_bindings(&mut self.warnings),
            own_addresses: network.local_ips,
        }
    }

    /// Returns a warning if an address reported by another node must not be bound.
    fn rejection_warning(
        &self,
        ip: IpAddr,
        mac: Option<Mac>,
        node: &Arc<str>,
        network: &ExternalNetwork,
    ) -> Option<Warning> {
        let node = Arc::clone(node);
        let unusable = network.local_ips.contains(&ip)
            || network.subnets.iter().any(|subnet| subnet.is_reserved(ip))
            || (mac.is_some() && network.bridge_mac == mac);
        if unusable {
            Some(Warning::Unusable { ip, node })
        } else if self.masquerade.contains(ip) {
            Some(Warning::InMasquerade { ip, node })
        } else if self.next_hops.contains(&ip) {
            Some(Warning::NextHop { ip, node })
        } else {
            None
        }
    }
}

/// Counts the desired static bindings.
///
/// While ovs-vswitchd restarts, followers lose their ports and become [`Treatment::Held`]. They
/// still count, so that a restart does not affect the choice between static and on-demand bindings.
#[must_use]
pub fn rows_wanted(targets: &[Target], wanted: &WantedBindings) -> usize {
    targets
        .iter()
        .filter(|target| matches!(target.treatment, Treatment::Follower | Treatment::Held))
        .filter_map(|target| wanted.bridges.get(target.bridge.as_ref()?))
        .map(BridgeBindings::row_count)
        .sum()
}
