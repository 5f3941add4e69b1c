//! One model of what OVN's gateway routers do on a bridge, for `why` and for the incidents. Pure.
//!
//! * [`Gateway::role`]: whose an address is.
//! * [`Gateway::accepts`], [`Gateway::learns_from`]: which ARP and NDP frames make a MAC binding.
//! * [`Northbound::path`]: where a pod's packet goes, by routes and policies.
//! * [`network_name`], [`network_of_router`]: networks by their names in Kubernetes.

mod address_roles;
pub(crate) mod announcement;
pub(crate) mod known_macs;
mod learning;
mod network_names;
mod pod_path;
mod role;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

pub(crate) use self::pod_path::Unused;
pub use self::{
    learning::{Form, Learning, Received, Rejection},
    network_names::{is_network_named, network_name, network_of_router},
    pod_path::{Northbound, Path, Pod},
    role::Role,
};
#[doc(hidden)]
pub use crate::model::routes::NextHops;
use crate::{
    ids::Mac,
    model::{
        rows::Rows,
        topology::{BridgeGroup, OnLink},
    },
};

/// The gateway routers of one bridge, as hosts on the wire meet them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    mac: Mac,
    /// The host's MAC, if it is not the routers'.
    host_mac: Option<Mac>,
    vlan: u16,
    on_link: Arc<OnLink>,
    /// What the routes make of each next hop. Without this, each one that `on_link` has is a gateway.
    pub(crate) routes: NextHops,
    node_addresses: Vec<IpAddr>,
    nat_addresses: BTreeSet<IpAddr>,
    host_addresses: BTreeSet<IpAddr>,
    service_addresses: Arc<BTreeSet<IpAddr>>,
}

impl Gateway {
    /// The model of a group, without NAT and host addresses.
    #[must_use]
    pub fn of(group: &BridgeGroup) -> Self {
        Self {
            mac: group.bridge_mac,
            host_mac: group.other_mac,
            vlan: group.gateway_vlan.unwrap_or_default(),
            on_link: Arc::clone(&group.on_link),
            routes: NextHops::default(),
            node_addresses: group.node_addresses.clone(),
            nat_addresses: BTreeSet::new(),
            host_addresses: BTreeSet::new(),
            service_addresses: Arc::default(),
        }
    }

    /// Adds the addresses that OVN announces for the routers: EgressIPs, other NAT addresses and load balancer VIPs.
    #[must_use]
    pub fn with_nat_addresses(mut self, rows: &Rows) -> Self {
        let announced = rows.nat_addresses.values().flatten();
        let own = announced.filter(|(mac, _)| *mac == self.mac);
        self.nat_addresses.extend(own.map(|(_, ip)| *ip));
        self
    }

    /// Adds the addresses of the bridge's own interface, such as a VIP or the EgressIP of a user-defined network.
    #[must_use]
    pub fn with_host_addresses(mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        self.host_addresses.extend(addresses);
        self
    }

    /// Sets the external and load-balancer addresses of the cluster's services.
    #[doc(hidden)]
    #[must_use]
    pub fn with_service_addresses(mut self, addresses: Arc<BTreeSet<IpAddr>>) -> Self {
        self.service_addresses = addresses;
        self
    }

    /// Whether an address is a service's. No host has to answer for it: only pods of the service's network reach it
    /// from inside the cluster, and they send no request.
    pub(crate) fn is_service(&self, ip: IpAddr) -> bool {
        self.service_addresses.contains(&ip) && self.role(ip) != Role::NextHop
    }

    /// Adds what the routes make of each next hop.
    #[doc(hidden)]
    #[must_use]
    pub fn with_routes(mut self, next_hops: &NextHops) -> Self {
        self.routes.clone_from(next_hops);
        self
    }

    pub(crate) fn host_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.host_addresses.iter().copied()
    }

    /// The VLAN that the routers are in, 0 for none.
    #[must_use]
    pub const fn vlan(&self) -> u16 {
        self.vlan
    }

    /// The next hops that are real hosts: all but the made-up one of the masquerade subnet.
    pub fn next_hops(&self) -> impl Iterator<Item = IpAddr> {
        let hops = self.on_link.next_hops().chain(self.routes.addresses());
        BTreeSet::from_iter(hops)
            .into_iter()
            .filter(|hop| self.role(*hop) == Role::NextHop)
    }
}
