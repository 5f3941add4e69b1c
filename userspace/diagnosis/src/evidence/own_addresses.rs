//! Tracks this node's MACs and addresses, and detects when another host claims one of those
//! addresses.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner. A "rival" claim is one for our
//! address from a MAC that is not ours.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    healing::ForeignSource,
    model::{
        constants::BINDING_AGE_MS,
        gateway::{Gateway, Role},
        nodes::Inventory,
        topology::BridgeGroup,
    },
};

use super::{
    Claim, HostInterfaces, NeighborTable, Neighbour,
    claim::RECENT_MS,
    node_objects::{NodeObjects, disagreements},
};

/// How long this node and another host may both claim a VIP or EgressIP before an incident is
/// raised, in ms. This allows for failovers.
const FAILOVER_MS: u64 = 6_000;

/// This node's MACs and addresses on one bridge, and any conflicts involving them.
#[derive(Clone, Debug, Default)]
pub struct OwnAddresses {
    /// When each VIP or EgressIP started being claimed by both this node and another host.
    contested_since: BTreeMap<IpAddr, Millis>,
    /// The latest rival claim for each address that was taken from this node.
    rival_claims: BTreeMap<IpAddr, Claim>,
    /// This node's VIPs and EgressIPs, each with the time at which this node gave it up, if it has.
    given_up_at: BTreeMap<IpAddr, Option<Millis>>,
    /// MACs used by the host or a router in the last 20 s, and when each was last seen.
    macs: BTreeMap<Mac, Millis>,
    /// The host's other interfaces.
    pub interfaces: HostInterfaces,
    /// The addresses that this node sends from, although they may be another host's.
    pub foreign_sources: Vec<ForeignSource>,
    pub(crate) node_objects: NodeObjects,
    /// When the host, a follower or the Node object started to disagree with the source router
    /// about the MAC or addresses, or the host's interface got a fault.
    pub(crate) disagreed_since: Option<Millis>,
}

impl OwnAddresses {
    /// Refreshes this node's MACs and the Node objects, and records whether they disagree. `nodes`
    /// includes this node's name, if known. Call this before
    /// [`update_conflicts`](Self::update_conflicts).
    pub fn update_identity(
        &mut self,
        group: &BridgeGroup,
        gateway: &Gateway,
        nodes: Option<(&Inventory, Option<&Arc<str>>)>,
        now: Millis,
    ) {
        self.macs
            .retain(|_, seen| now.since(*seen) <= 2 * RECENT_MS);
        let macs = group
            .routers()
            .filter_map(|router| router.external_mac)
            .chain(group.mismatched_host_mac)
            .chain([group.bridge_mac]);
        self.macs.extend(macs.map(|mac| (mac, now)));

        self.node_objects = nodes
            .map(|(inventory, name)| NodeObjects::new(inventory, name, group))
            .unwrap_or_default();
        let links = &self.interfaces.links;
        let disagrees = !disagreements(group, gateway, &self.node_objects).is_empty()
            || links.interface_fault(group).is_some()
            || links.lost_setup(group).is_some();
        if disagrees {
            self.disagreed_since.get_or_insert(now);
        } else {
            self.disagreed_since = None;
        }
    }

    /// Updates the set of local addresses that are claimed by another host. `mac` is this node's
    /// MAC.
    pub fn update_conflicts(
        &mut self,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        mac: Mac,
        now: Millis,
    ) {
        self.update_contested(neighbors, gateway, mac, now);
        self.update_rival_claims(neighbors, gateway, mac, now);
        self.update_given_up(neighbors, gateway, now);
    }

    fn update_given_up(&mut self, neighbors: &NeighborTable, gateway: &Gateway, now: Millis) {
        let is_own = |address| matches!(gateway.role(address), Role::Host | Role::Nat);
        // An address that returns keeps its time, so that a flapping failover is still a dispute.
        for (key, _) in neighbors.neighbours() {
            if is_own(key.address) {
                self.given_up_at.entry(key.address).or_default();
            }
        }
        let faults = self.foreign_sources.iter().filter(|source| source.is_fault);
        for address in faults
            .map(|source| &source.address)
            .chain(self.rival_claims.keys())
        {
            self.given_up_at.insert(*address, None);
        }
        self.given_up_at.retain(|address, given_up_at| {
            if !is_own(*address) {
                given_up_at.get_or_insert(now);
            }
            given_up_at.is_none_or(|at| now.since(at) < 2 * BINDING_AGE_MS)
        });
    }

    /// Whether this node has given up `address`, and has not claimed it since. A router may reply
    /// until ovn-controller has removed its flows, so claims within `FAILOVER_MS` do not count.
    pub(crate) fn has_given_up(&self, address: IpAddr, neighbour: &Neighbour) -> bool {
        let Some(Some(given_up_at)) = self.given_up_at.get(&address) else {
            return false;
        };
        let mut claims = neighbour.claims.iter();
        !claims
            .any(|claim| self.is_own_mac(claim.mac) && claim.last.since(*given_up_at) > FAILOVER_MS)
    }

    /// Finds the VIPs and EgressIPs that another host also claims, which may be just a failover.
    fn update_contested(
        &mut self,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        mac: Mac,
        now: Millis,
    ) {
        let contested = neighbors.neighbours().filter(|(key, neighbour)| {
            let mut claims = neighbour.claims.iter();
            let is_own = match gateway.role(key.address) {
                Role::Host => true,
                // A load balancer VIP is a NAT address on every node, but only one node answers for
                // it.
                Role::Nat => claims.any(|claim| claim.mac == mac && claim.is_recent(now)),
                _ => false,
            };
            key.vlan == gateway.vlan()
                && is_own
                && self.recent_rival_claim(neighbour, mac, now).is_some()
        });
        let since = |address| self.contested_since.get(&address).copied().unwrap_or(now);
        self.contested_since = contested
            .map(|(key, _)| (key.address, since(key.address)))
            .collect();
    }

    /// Finds the addresses that another host has taken. The node's address counts as taken
    /// immediately, and any other address once it has been contested for `FAILOVER_MS`.
    fn update_rival_claims(
        &mut self,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        mac: Mac,
        now: Millis,
    ) {
        let on_gateway_vlan = neighbors
            .neighbours()
            .filter(|(key, _)| key.vlan == gateway.vlan());
        let taken = on_gateway_vlan.filter_map(|(key, neighbour)| {
            let address = key.address;
            let role = gateway.role(key.address);
            let recent = self
                .recent_rival_claim(neighbour, mac, now)
                .filter(|claim| role == Role::Node || self.is_conflict(address, claim.last));
            // Neighbours keep using the rival MAC until this node announces the address. NAT
            // addresses are excluded because they may have moved permanently.
            let previous = self.rival_claims.get(&address).filter(|claim| {
                let takes_address_back = |own: &Claim| {
                    own.mac == mac && own.last_announcement.is_some_and(|at| at > claim.last)
                };
                matches!(role, Role::Node | Role::Host)
                    && !self.is_own_mac(claim.mac)
                    && now.since(claim.last) < BINDING_AGE_MS
                    && !neighbour.claims.iter().any(takes_address_back)
            });
            Some((address, recent.or(previous)?.clone()))
        });
        self.rival_claims = taken.collect();
    }

    /// Returns the rival claim if another host has taken `address` from this node.
    pub(crate) fn rival_claim(&self, address: IpAddr) -> Option<&Claim> {
        self.rival_claims.get(&address)
    }

    /// Whether the host or a router used this MAC in the 20 s before the last reading.
    pub(crate) fn is_own_mac(&self, mac: Mac) -> bool {
        self.macs.contains_key(&mac)
    }

    /// Whether another node has this MAC.
    pub(crate) fn is_node_mac(&self, mac: Mac) -> bool {
        self.node_objects.others.iter().any(|node| node.mac == mac)
    }

    /// Finds a claim made by a foreign MAC in the last 10 s. `mac` is the routers' MAC.
    fn recent_rival_claim<'a>(
        &self,
        neighbour: &'a Neighbour,
        mac: Mac,
        now: Millis,
    ) -> Option<&'a Claim> {
        neighbour
            .claims
            .iter()
            .filter(|claim| claim.is_recent(now))
            .find(|claim| claim.mac != mac && !self.is_own_mac(claim.mac))
    }

    /// Whether the address had already been contested for `FAILOVER_MS` when another host claimed
    /// it at `claimed_at`.
    fn is_conflict(&self, address: IpAddr, claimed_at: Millis) -> bool {
        let since = self.contested_since.get(&address);
        since.is_some_and(|since| claimed_at.since(*since) >= FAILOVER_MS)
    }
}
