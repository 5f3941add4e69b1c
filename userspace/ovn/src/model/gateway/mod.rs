//! What OVN's gateway routers do on a bridge: their addresses, what they learn, and where they send a pod's packets.
//!
//! * [`Gateway::role`]: whether an address is the node's, a neighbour's or remote.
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

/// The MAC, VLAN, addresses and next hops that the gateway routers of one bridge have on the external network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    mac: Mac,
    /// The host's MAC, if that differs from the routers' MAC.
    host_mac: Option<Mac>,
    vlan: u16,
    on_link: Arc<OnLink>,
    /// The kind of each next hop. A next hop of `on_link` that is missing here counts as a gateway.
    pub(crate) routes: NextHops,
    node_addresses: Vec<IpAddr>,
    nat_addresses: BTreeSet<IpAddr>,
    host_addresses: BTreeSet<IpAddr>,
    service_addresses: Arc<BTreeSet<IpAddr>>,
    /// Whether the node is in local gateway mode, in which pods leave by the host.
    pub(crate) is_local: bool,
}

impl Gateway {
    /// The gateway of a bridge's routers. It knows no NAT, host or service addresses until the `with_…` methods add
    /// them.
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
            is_local: false,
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

    /// Sets whether the node is in local gateway mode.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_local_mode(mut self, is_local: bool) -> Self {
        self.is_local = is_local;
        self
    }

    /// Whether no pod's traffic leaves by the router with this external port, so that its MAC bindings do not matter.
    pub(crate) fn is_bypassed(&self, port: &str) -> bool {
        self.is_local && self.routes.without_egress_ip.contains(port)
    }

    /// Whether an address is the external or load-balancer address of a Service, and no next hop. Unanswered requests
    /// for such an address are normal: pods of the Service's network reach it without ARP or NDP.
    pub(crate) fn is_service(&self, ip: IpAddr) -> bool {
        self.service_addresses.contains(&ip) && self.role(ip) != Role::NextHop
    }

    /// Sets the kind of each next hop, such as a gateway, one of an ECMP group, or another node.
    #[doc(hidden)]
    #[must_use]
    pub fn with_routes(mut self, next_hops: &NextHops) -> Self {
        self.routes.clone_from(next_hops);
        self
    }

    /// The addresses of the bridge's own interface.
    #[doc(hidden)]
    pub fn host_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.host_addresses.iter().copied()
    }

    /// The VLAN that the routers are in, 0 for none.
    #[must_use]
    pub const fn vlan(&self) -> u16 {
        self.vlan
    }

    /// The next hops that the routers depend on. The made-up next hop of the masquerade subnet, other nodes, and next
    /// hops that BFD has replaced are left out.
    pub fn next_hops(&self) -> impl Iterator<Item = IpAddr> {
        let hops: BTreeSet<_> = self
            .on_link
            .next_hops()
            .chain(self.routes.addresses())
            .collect();
        hops.into_iter()
            .filter(|hop| self.role(*hop) == Role::NextHop)
    }
}
