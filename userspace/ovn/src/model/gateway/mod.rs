//! Models the behaviour of OVN's gateway routers: which addresses they own, which frames they learn
//! from, and how they route pod traffic.
//!
//! * [`Gateway::role`] classifies an address as local, a neighbour or remote.
//! * [`Gateway::accepts`] and [`Gateway::learns_from`] predict which frames OVN learns from.
//! * [`Northbound::path`] evaluates routes and policies for a pod's packet.
//! * [`network_name`] maps OVN names to Kubernetes names.

mod address_roles;
pub(crate) mod announcement;
pub mod known_macs;
mod learning;
mod network_names;
mod pod_path;
mod role;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;

pub use self::{
    learning::{FrameKind, Learning, ReceivedFrame, Rejection},
    network_names::{is_network_named, network_name},
    pod_path::{Northbound, Path, Pod, UnusedNextHop},
    role::Role,
};
use crate::model::{
    routes::NextHops,
    rows::Rows,
    topology::{BridgeGroup, OnLink},
};

/// External network configuration shared by the gateway routers on a bridge: MAC, VLAN, addresses
/// and next hops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    mac: Mac,
    /// The host's MAC, if that differs from the routers' MAC.
    host_mac: Option<Mac>,
    vlan: u16,
    on_link: Arc<OnLink>,
    /// Next hop classifications. Hops that only appear in `on_link` are treated as gateways.
    pub next_hop_kinds: NextHops,
    node_addresses: Vec<IpAddr>,
    nat_addresses: BTreeSet<IpAddr>,
    host_addresses: BTreeSet<IpAddr>,
    service_addresses: Arc<BTreeSet<IpAddr>>,
    /// Whether the node is in local gateway mode, where pod traffic is routed through the host.
    pub is_local_gateway_mode: bool,
}

impl Gateway {
    /// Creates a model of the routers in `group`. Use the `with_…` methods to add NAT, host and
    /// service addresses.
    #[must_use]
    pub fn for_group(group: &BridgeGroup) -> Self {
        Self {
            mac: group.bridge_mac,
            host_mac: group.mismatched_host_mac,
            vlan: group.gateway_vlan.unwrap_or_default(),
            on_link: Arc::clone(&group.on_link),
            next_hop_kinds: NextHops::default(),
            node_addresses: group.node_addresses.clone(),
            nat_addresses: BTreeSet::new(),
            host_addresses: BTreeSet::new(),
            service_addresses: Arc::default(),
            is_local_gateway_mode: false,
        }
    }

    /// Adds the addresses that OVN announces for the routers: EgressIPs, other NAT addresses and
    /// load balancer VIPs.
    #[must_use]
    pub fn with_nat_addresses(mut self, rows: &Rows) -> Self {
        let with_our_mac = rows
            .nat_addresses
            .values()
            .flatten()
            .filter(|(mac, _)| *mac == self.mac);
        self.nat_addresses.extend(with_our_mac.map(|(_, ip)| *ip));
        self
    }

    /// Adds addresses assigned to the bridge interface, such as a VIP or a UDN's EgressIP.
    #[must_use]
    pub fn with_host_addresses(mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        self.host_addresses.extend(addresses);
        self
    }

    /// Sets the external and load-balancer addresses of the cluster's services.
    #[must_use]
    pub fn with_service_addresses(mut self, addresses: Arc<BTreeSet<IpAddr>>) -> Self {
        self.service_addresses = addresses;
        self
    }

    /// Sets whether the node is in local gateway mode.
    #[must_use]
    pub const fn with_local_mode(mut self, is_local_gateway_mode: bool) -> Self {
        self.is_local_gateway_mode = is_local_gateway_mode;
        self
    }

    /// Returns `true` if pod traffic bypasses the router that owns external port `port`, making its
    /// MAC bindings irrelevant.
    pub fn is_bypassed(&self, port: &str) -> bool {
        // In local gateway mode, only EgressIP traffic leaves through the router.
        self.is_local_gateway_mode && self.next_hop_kinds.ports_without_egress_ip.contains(port)
    }

    /// Returns `true` if `ip` is a Service's external or load-balancer address and isn't also a
    /// next hop. Unanswered requests are expected for these, since pods in the same network reach
    /// the Service without ARP or NDP.
    pub fn is_service(&self, ip: IpAddr) -> bool {
        self.service_addresses.contains(&ip) && self.role(ip) != Role::NextHop
    }

    /// Sets the next hop classifications (gateway, ECMP member, cluster node and so on).
    #[must_use]
    pub fn with_routes(mut self, next_hops: &NextHops) -> Self {
        self.next_hop_kinds.clone_from(next_hops);
        self
    }

    /// Returns the addresses assigned to the bridge interface.
    pub fn host_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.host_addresses.iter().copied()
    }

    /// Returns the routers' VLAN, or 0 if untagged.
    #[must_use]
    pub const fn vlan(&self) -> u16 {
        self.vlan
    }

    /// Returns the next hops that the routers depend on. Excludes the dummy masquerade next hop,
    /// other nodes, and hops that BFD has failed over from.
    pub fn next_hops(&self) -> impl Iterator<Item = IpAddr> {
        let hops: BTreeSet<_> = self
            .on_link
            .next_hops()
            .chain(self.next_hop_kinds.addresses())
            .collect();
        hops.into_iter()
            .filter(|hop| self.role(*hop) == Role::NextHop)
    }
}
