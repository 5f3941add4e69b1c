//! This node's addresses that may move to another node: VIPs and EgressIPs.

use std::{collections::BTreeMap, net::IpAddr};

use super::NeighborTable;
use crate::{
    gateway::{Gateway, Role},
    ids::Mac,
    time::Millis,
};

/// During a failover both nodes may have the address for this long, ms.
const FAILOVER_MS: u64 = 6_000;

/// For each such address that another host claims: since which reading both have been true.
#[derive(Clone, Debug, Default)]
pub struct OwnAddresses {
    contested: BTreeMap<IpAddr, Millis>,
}

impl OwnAddresses {
    /// Takes a reading. `mac` is the node's.
    pub fn read(&mut self, neighbors: &NeighborTable, gateway: &Gateway, mac: Mac, now: Millis) {
        let contested = neighbors.neighbours().filter(|(at, neighbour)| {
            let is_own = match gateway.role(at.address) {
                Role::Host => true,
                // Every node has a load balancer's VIP in its NAT addresses, and one of them answers.
                Role::Nat => neighbour
                    .claims
                    .iter()
                    .any(|it| it.mac == mac && it.is_recent(now)),
                _ => false,
            };
            at.vlan == gateway.vlan() && is_own && neighbour.claim_of_another(mac, now).is_some()
        });
        let since = |address| self.contested.get(&address).copied().unwrap_or(now);
        self.contested = contested
            .map(|(at, _)| (at.address, since(at.address)))
            .collect();
    }

    /// Whether a claim at this instant came too late for a failover.
    pub(super) fn is_conflict(&self, address: IpAddr, claimed: Millis) -> bool {
        let since = self.contested.get(&address);
        since.is_some_and(|since| claimed.since(*since) >= FAILOVER_MS)
    }
}
