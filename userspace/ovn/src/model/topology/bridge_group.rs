//! Defines [`BridgeGroup`], which describes a bridge and the gateway routers attached to it: one
//! source and its followers.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::{
    ids::{Mac, OfPort},
    policy::Policy,
};
use neighsteer_ovsdb::value::Uuid;

use super::{
    age_threshold::AgeThreshold, host_endpoint::HostEndpoint, ingress_port::IngressPort,
    on_link::OnLink, uplink_path::UplinkPath,
};

/// A set of gateway routers that share a bridge and a MAC address.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct BridgeGroup {
    /// The bridge's name.
    pub bridge: Arc<str>,
    /// The MAC shared by the host and all gateway routers. On a DPU, the bridge's local port uses a
    /// different one.
    pub bridge_mac: Mac,
    /// The local port's MAC, if it differs from [`bridge_mac`](Self::bridge_mac). This happens when
    /// the bridge's MAC changes and the routers keep the old one. Always `None` if the host is
    /// behind another port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "other_mac")]
    pub mismatched_host_mac: Option<Mac>,
    /// `Bridge.datapath_type`: empty or `system` for the kernel datapath, else `netdev` or `doca`.
    pub datapath_type: Arc<str>,
    /// The host-facing port.
    pub host: HostEndpoint,
    /// Whether this is the egress-gateway bridge, in which case the routers' primary external ports
    /// are on another bridge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_egress_gateway: bool,
    /// The port facing the external network: an interface, a patch port or a bond's active member.
    pub uplink: IngressPort,
    /// The bond or bridge behind the uplink, or `None` for a plain interface.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uplink_path: Option<UplinkPath>,
    /// Up to 16 additional untagged system ports, such as VM ports. Excludes the uplink and bonds.
    /// Empty on a DPU.
    pub other_ports: Vec<Arc<str>>,
    /// The patch ports of secondary localnet networks, sorted by port number. Empty unless the
    /// source is the default network's router.
    pub secondary: Vec<IngressPort>,
    /// The router that receives steered ARP and NDP traffic. Its bindings are mirrored to the
    /// followers.
    pub source: GatewayRouter,
    /// The remaining gateway routers, sorted by name.
    pub followers: Vec<GatewayRouter>,
    /// The VLAN that the group's routers are in.
    pub gateway_vlan: Option<u16>,
    /// Whether the source has an IPv4 address on the bridge's network.
    pub ipv4: bool,
    /// Whether the source has an IPv6 address on the bridge's network. Always `false` on a DPU,
    /// where the gateway is IPv4-only.
    pub ipv6: bool,
    /// The node's addresses on this network, shared by all routers in the group.
    pub node_addresses: Vec<IpAddr>,
    /// The addresses that the routers may need to resolve.
    #[serde(skip)]
    pub on_link: Arc<OnLink>,
}

impl BridgeGroup {
    #[cfg(any(test, feature = "fixtures"))]
    pub const fn set_mismatched_host_mac(&mut self, mac: Option<Mac>) {
        self.mismatched_host_mac = mac;
    }

    /// Returns the policy used to validate ARP and NDP frames on this bridge.
    #[must_use]
    pub fn policy(&self) -> Policy {
        Policy {
            bridge_mac: self.bridge_mac.0,
            gateway_vlan: self.gateway_vlan,
            node_addresses: self.node_addresses.iter().copied().collect(),
        }
    }

    /// Returns `true` if this is the default network's primary bridge.
    #[must_use]
    pub const fn is_default_bridge(&self) -> bool {
        self.source.network.is_none() && !self.is_egress_gateway
    }

    /// Returns the first node address in the same IP family as `other`.
    #[must_use]
    pub fn own_address(&self, other: IpAddr) -> Option<IpAddr> {
        self.node_addresses
            .iter()
            .copied()
            .find(|own| own.is_ipv4() == other.is_ipv4())
    }

    /// Returns the addresses by which to find the host's interface, such as an accelerated VF. Empty
    /// if the host uses the bridge's own interface.
    #[must_use]
    pub fn addresses_off_bridge(&self) -> &[IpAddr] {
        match self.host {
            HostEndpoint::Local => &[],
            HostEndpoint::Representor { .. } => &self.node_addresses,
        }
    }

    /// Iterates over all gateway routers, starting with the source.
    pub fn routers(&self) -> impl Iterator<Item = &GatewayRouter> {
        std::iter::once(&self.source).chain(&self.followers)
    }

    /// Iterates over the uplink, any other bond members and the secondary localnet ports, in that
    /// order. Excludes the host port and `other_ports`.
    pub fn ingress_ports(&self) -> impl Iterator<Item = &IngressPort> {
        let members = self.uplink_path.iter().flat_map(|path| &path.other_members);
        std::iter::once(&self.uplink)
            .chain(members)
            .chain(&self.secondary)
    }
}

/// A gateway router on this node.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct GatewayRouter {
    /// The router's northbound name, `GR_…`.
    pub name: Arc<str>,
    /// The router's user-defined network, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The bridge-facing router port (`rtoe-…` or `exgw-rtoe-…`). MAC bindings use this as their
    /// `logical_port`.
    pub external_port: Arc<str>,
    /// The external port's MAC, or `None` if it is invalid.
    pub external_mac: Option<Mac>,
    /// The southbound datapath. `None` if northd hasn't created the external port yet, or the port
    /// still belongs to a deleted router with the same name.
    pub datapath: Option<Uuid>,
    /// The patch port on the bridge.
    pub patch_port: Arc<str>,
    /// The patch port's number on the bridge.
    pub ofport: OfPort,
    /// The age at which OVN removes the router's bindings (`options:mac_binding_age_threshold`).
    pub mac_binding_age_threshold: AgeThreshold,
}
