//! This node's MACs and addresses over time, and since when other hosts have claimed them.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{
    Claim, HostInterfaces, NeighborTable, Neighbour,
    claim::RECENT_MS,
    node_objects::{NodeObjects, disagreements},
};
use crate::{
    base::time::Millis,
    ids::Mac,
    model::{
        constants::BINDING_AGE_MS,
        gateway::{Gateway, Role},
        nodes::Inventory,
        topology::BridgeGroup,
    },
};

/// How long this node and another host may both claim a VIP or EgressIP, as in a failover, without an incident, in ms.
const FAILOVER_MS: u64 = 6_000;

/// This node's own MACs and addresses on one bridge, and the conflicts about them.
#[derive(Clone, Debug, Default)]
pub struct OwnAddresses {
    /// Since when both this node and another host have claimed a VIP or EgressIP, by address.
    contested: BTreeMap<IpAddr, Millis>,
    /// The last claim by another host of each address that it has taken from this node.
    taken: BTreeMap<IpAddr, Claim>,
    /// The MACs that the host or a router has had within the last 20 s, each with the last reading that showed it.
    macs: BTreeMap<Mac, Millis>,
    /// The host's other interfaces.
    #[doc(hidden)]
    pub interfaces: HostInterfaces,
    pub(crate) objects: NodeObjects,
    /// Since when the host, a follower or the Node object has differed from the source router in MAC or addresses.
    pub(crate) disagreed: Option<Millis>,
}

impl OwnAddresses {
    /// Updates this node's MACs from the host and the routers, stores the Node objects, and notes whether they
    /// disagree. `nodes` includes this node's name if known. Call this before [`read`](Self::read).
    #[doc(hidden)]
    pub fn read_identity(
        &mut self,
        (group, gateway): (&BridgeGroup, &Gateway),
        nodes: Option<(&Inventory, Option<&Arc<str>>)>,
        now: Millis,
    ) {
        self.macs
            .retain(|_, seen| now.since(*seen) <= 2 * RECENT_MS);
        let routers = group.routers().filter_map(|router| router.external_mac);
        let macs = routers.chain(group.other_mac).chain([group.bridge_mac]);
        self.macs.extend(macs.map(|mac| (mac, now)));

        self.objects = nodes
            .map(|(inventory, name)| NodeObjects::of(inventory, name, group))
            .unwrap_or_default();
        let disagrees = !disagreements(group, gateway, &self.objects).is_empty();
        if disagrees {
            self.disagreed.get_or_insert(now);
        } else {
            self.disagreed = None;
        }
    }

    /// Updates which of this node's addresses another host claims. `mac` is this node's MAC.
    pub fn read(&mut self, neighbors: &NeighborTable, gateway: &Gateway, mac: Mac, now: Millis) {
        let contested = neighbors.neighbours().filter(|(place, neighbour)| {
            let mut claims = neighbour.claims.iter();
            let is_own = match gateway.role(place.address) {
                Role::Host => true,
                // Every node has a load balancer's VIP in its NAT addresses, and one of them answers.
                Role::Nat => claims.any(|claim| claim.mac == mac && claim.is_recent(now)),
                _ => false,
            };
            place.vlan == gateway.vlan() && is_own && self.rival(neighbour, mac, now).is_some()
        });
        let since = |address| self.contested.get(&address).copied().unwrap_or(now);
        self.contested = contested
            .map(|(place, _)| (place.address, since(place.address)))
            .collect();

        let on_gateway_vlan = neighbors
            .neighbours()
            .filter(|(place, _)| place.vlan == gateway.vlan());
        let taken = on_gateway_vlan.filter_map(|(place, neighbour)| {
            let address = place.address;
            let role = gateway.role(place.address);
            let recent = self
                .rival(neighbour, mac, now)
                .filter(|claim| role == Role::Node || self.is_conflict(address, claim.last));
            // Neighbours keep the other MAC until this node announces the address. A NAT address may have moved for good.
            let former = self.taken.get(&address).filter(|claim| {
                let mut own = neighbour.claims.iter().filter(|own| own.mac == mac);
                matches!(role, Role::Node | Role::Host)
                    && !self.is_own_mac(claim.mac)
                    && now.since(claim.last) < BINDING_AGE_MS
                    && !own.any(|own| own.announced > Some(claim.last))
            });
            Some((address, recent.or(former)?.clone()))
        });
        self.taken = taken.collect();
    }

    /// The claim of another host that has taken this address of the node.
    pub(crate) fn taken_by(&self, address: IpAddr) -> Option<&Claim> {
        self.taken.get(&address)
    }

    /// Whether the host or a router has had this MAC within 20 s before the last reading.
    pub(crate) fn is_own_mac(&self, mac: Mac) -> bool {
        self.macs.contains_key(&mac)
    }

    /// A claim of the neighbour's address in the last 10 s by a MAC that is not this node's. `mac` is the routers' MAC.
    fn rival<'a>(&self, neighbour: &'a Neighbour, mac: Mac, now: Millis) -> Option<&'a Claim> {
        let mut recent = neighbour.claims.iter().filter(|claim| claim.is_recent(now));
        recent.find(|claim| claim.mac != mac && !self.is_own_mac(claim.mac))
    }

    /// Whether the address had been contested for at least `FAILOVER_MS` at `claimed`, the time of another host's
    /// claim.
    fn is_conflict(&self, address: IpAddr, claimed: Millis) -> bool {
        let since = self.contested.get(&address);
        since.is_some_and(|since| claimed.since(*since) >= FAILOVER_MS)
    }
}
