//! Builds the list printed by `neighsteer neighbors`, combining observed frames with the routers'
//! bindings and the host's neighbour table.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_contract::neighbors::{self, Record, Role};
use neighsteer_ovn::model::{gateway, routes::NextHop};

use super::Inspection;
use crate::evidence::{Bindings, Claim, MAX_NEIGHBOURS, VlanAddress};

/// An entry in the neighbour list, as the agent sends it.
pub type Neighbor = neighbors::Neighbor<Arc<str>, Vec<Arc<str>>>;

impl Inspection<'_> {
    /// Lists the bridge's neighbours, sorted by VLAN and address. At most 10,000 addresses are read
    /// from router rows, because a host can spoof arbitrarily many.
    #[must_use]
    pub(crate) fn list(&self) -> Vec<Neighbor> {
        let evidence = self.evidence;
        let now = self.now;
        let bindings = self.bindings.map(Bindings::index);
        let group = evidence.group;
        let table = self.neighbour_table();
        let mirror = evidence.mirror;
        let gateway_vlan = group.gateway_vlan.unwrap_or_default();

        let mut requesters = BTreeMap::<IpAddr, Vec<Arc<str>>>::new();
        for (address, port, _) in mirror
            .iter()
            .flat_map(|mirror| mirror.pending_requests(now))
        {
            let network = evidence.describe_network(&port);
            requesters.entry(address).or_default().push(network);
        }

        let on_gateway_vlan = |address| VlanAddress {
            vlan: gateway_vlan,
            address,
        };
        let bound_addresses = bindings
            .iter()
            .flat_map(|rows| rows.addresses(MAX_NEIGHBOURS));
        let bound_or_requested = bound_addresses
            .chain(requesters.keys().copied())
            .map(on_gateway_vlan);
        let seen = table.neighbours().map(|(key, _)| *key);
        // Skip the unspecified address, which hosts use during duplicate address detection.
        let keys: BTreeSet<VlanAddress> = seen
            .chain(bound_or_requested)
            .filter(|key| !key.address.is_unspecified())
            .collect();

        let listed = keys.into_iter().map(|key| {
            let VlanAddress { vlan, address } = key;
            let is_gateway_vlan = vlan == gateway_vlan;
            let neighbour = table.get(key);
            let macs_by_port = match &bindings {
                Some(bindings) if is_gateway_vlan => bindings.macs(address),
                _ => Vec::new(),
            };

            // The current MAC is the latest claim, or failing that, the one in a router's row.
            let source_mac = macs_by_port
                .iter()
                .find(|(port, _)| **port == group.source.external_port)
                .map(|(_, mac)| *mac);
            let current_mac = neighbour
                .and_then(|neighbour| neighbour.mac())
                .or(source_mac)
                .or_else(|| macs_by_port.first().map(|(_, mac)| *mac));

            // Followers without a row use the shared lookup, so count them too.
            let shared_mac = if is_gateway_vlan {
                self.shared_mac(address)
            } else {
                None
            };
            let routers_with_any_mac = if shared_mac.is_some() {
                // Every follower, plus the source router.
                macs_by_port.len().max(group.followers.len() + 1)
            } else {
                macs_by_port.len()
            };
            let mut routers_with_current_mac = macs_by_port
                .iter()
                .filter(|(_, row_mac)| Some(*row_mac) == current_mac)
                .count();
            if shared_mac == current_mac {
                let routers_using_shared_lookup = routers_with_any_mac - macs_by_port.len();
                routers_with_current_mac += routers_using_shared_lookup;
            }

            let node_mac = if is_gateway_vlan {
                evidence.node_mac(address)
            } else {
                None
            };
            let host_mac = if is_gateway_vlan {
                evidence.kernel_neighbours.get(&address).copied()
            } else {
                None
            };
            let claims = neighbour.iter().flat_map(|neighbour| &neighbour.claims);
            Neighbor {
                bridge: Arc::clone(&group.bridge),
                vlan,
                address,
                role: if is_gateway_vlan {
                    self.listed_role(address)
                } else {
                    None
                },
                node: node_mac,
                claims: claims.map(|claim| self.listed_claim(claim)).collect(),
                is_disputed: neighbour.is_some_and(|neighbour| neighbour.is_disputed(now.at)),
                source: source_mac,
                host: host_mac,
                port: current_mac.and_then(|mac| evidence.forwarding.port((vlan, mac)).cloned()),
                routers: routers_with_current_mac,
                others: routers_with_any_mac - routers_with_current_mac,
                requesting_networks: if is_gateway_vlan {
                    requesters.get(&address).cloned().unwrap_or_default()
                } else {
                    Vec::new()
                },
                // `records` and the agent's monitor fill these in.
                routers_not_read: 0,
                record: Record::default(),
                announced_by: None,
            }
        });
        listed.collect()
    }

    fn listed_claim(&self, claim: &Claim) -> neighbors::Claim<Arc<str>> {
        let [requests, replies, announcements] = claim.frames;
        neighbors::Claim {
            mac: claim.mac,
            port: claim.port.clone(),
            requests,
            answered: replies,
            announced: announcements,
            first_ms: self.now.wall_ms_of(claim.first),
            last_ms: self.now.wall_ms_of(claim.last),
        }
    }

    /// Returns the role to show for an address on the gateway VLAN.
    fn listed_role(&self, address: IpAddr) -> Option<Role> {
        match self.gateway.role(address) {
            gateway::Role::Node | gateway::Role::Host | gateway::Role::Masquerade => {
                Some(Role::ThisNode)
            }
            gateway::Role::NextHop => Some(Role::NextHop),
            _ if self.gateway.next_hop_kinds.get(address) == Some(NextHop::Node) => {
                Some(Role::Node)
            }
            _ => self.evidence.node_mac(address).map(|_| Role::Node),
        }
    }
}
