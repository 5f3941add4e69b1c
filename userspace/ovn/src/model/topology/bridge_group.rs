//! The gateway routers that share one bridge: the source and its followers.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::Policy;

use super::{
    age_threshold::AgeThreshold, host_endpoint::HostEndpoint, ingress_port::IngressPort,
    on_link::OnLink, uplink_path::UplinkPath,
};
use crate::{
    ids::{Mac, OfPort},
    ovsdb::Uuid,
};

/// The gateway routers that share one bridge, and with it one Ethernet address.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct BridgeGroup {
    /// The bridge's name.
    pub bridge: Arc<str>,
    /// The Ethernet address that every gateway router has, and the host too. On a DPU it is not that of
    /// the bridge's own port.
    pub bridge_mac: Mac,
    /// The MAC of the bridge's own port, if it differs from [`bridge_mac`](Self::bridge_mac): the
    /// bridge's MAC has changed, and the routers still have the former one. Always `None` on a DPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_mac: Option<Mac>,
    /// The `Bridge.datapath_type` column: empty or `system` for the kernel's, `netdev` for the
    /// userspace datapath.
    pub datapath_type: Arc<str>,
    /// The port that the host is behind.
    pub host: HostEndpoint,
    /// Whether this is the egress-gateway bridge: its routers have their first external port on another bridge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_egress_gateway: bool,
    /// The way out of the node: a network interface, a patch port, or a bond's active member.
    pub uplink: IngressPort,
    /// The bond or the other bridge behind the uplink; `None` if the uplink is one network
    /// interface.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uplink_path: Option<UplinkPath>,
    /// Up to 16 untagged ports of type system beside the uplink, such as those of virtual machines. Bonds are left out.
    /// Empty on a DPU.
    pub other_ports: Vec<Arc<str>>,
    /// The patch ports of secondary localnet networks, sorted by port number. Empty unless the source is the default
    /// network's router.
    pub secondary: Vec<IngressPort>,
    /// The router that gets steered ARP and NDP, and whose bindings are mirrored.
    pub source: GatewayRouter,
    /// The other gateway routers, which get copies of the source's bindings; sorted by name.
    pub followers: Vec<GatewayRouter>,
    /// The VLAN that the group's routers are in.
    pub gateway_vlan: Option<u16>,
    /// Whether the source has an IPv4 address on the bridge's network.
    pub ipv4: bool,
    /// Whether the source has an IPv6 address on the bridge's network; never on a DPU, whose gateway
    /// has IPv4 only.
    pub ipv6: bool,
    /// The node's addresses on the bridge's network, which every router of the group shares.
    pub node_addresses: Vec<IpAddr>,
    /// The neighbours that the routers can need a binding for.
    #[serde(skip)]
    pub on_link: Arc<OnLink>,
}

impl BridgeGroup {
    /// The MAC, VLAN and node addresses against which neighsteer validates ARP and NDP frames on the bridge.
    #[must_use]
    pub fn policy(&self) -> Policy {
        Policy {
            bridge_mac: self.bridge_mac.0,
            gateway_vlan: self.gateway_vlan,
            node_addresses: self.node_addresses.iter().copied().collect(),
        }
    }

    /// Whether the default network has its first external port on this bridge.
    #[must_use]
    pub const fn is_default_bridge(&self) -> bool {
        self.source.network.is_none() && !self.is_egress_gateway
    }

    /// The node's first address in the IP family of `other`.
    #[must_use]
    pub fn own_address(&self, other: IpAddr) -> Option<IpAddr> {
        let mut own = self.node_addresses.iter().copied();
        own.find(|own| own.is_ipv4() == other.is_ipv4())
    }

    /// All gateway routers, the source first.
    pub fn routers(&self) -> impl Iterator<Item = &GatewayRouter> {
        std::iter::once(&self.source).chain(&self.followers)
    }

    /// The uplink, then the other members of its bond, then the secondary localnet ports. The host's port and
    /// `other_ports` are not included.
    pub fn ingress_ports(&self) -> impl Iterator<Item = &IngressPort> {
        let members = self.uplink_path.iter().flat_map(|path| &path.other_members);
        let uplink = std::iter::once(&self.uplink).chain(members);
        uplink.chain(&self.secondary)
    }
}

/// A gateway router of this node.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct GatewayRouter {
    /// The router's northbound name, `GR_…`.
    pub name: Arc<str>,
    /// The router's user-defined network, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The router port that faces the bridge, `rtoe-…` or `exgw-rtoe-…`: the `logical_port` of its bindings.
    pub external_port: Arc<str>,
    /// The MAC of the external port; `None` if its column holds no valid MAC.
    pub external_mac: Option<Mac>,
    /// The router's southbound datapath. `None` until northd has made the external port, and while
    /// that port still belongs to a former router of the same name.
    pub datapath: Option<Uuid>,
    /// The patch port on the bridge.
    pub patch_port: Arc<str>,
    /// The patch port's number on the bridge.
    pub ofport: OfPort,
    /// The age at which OVN removes the router's bindings (`options:mac_binding_age_threshold`).
    pub mac_binding_age_threshold: AgeThreshold,
}
