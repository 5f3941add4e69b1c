//! Defines the lab's addresses and derives OVN object names the same way as OVN-Kubernetes.
//!
//! Names follow upstream's `GetNetworkScopedName`, which produces `{network}_{object}` after
//! replacing `-` and `/` in the network name with `.`. The node and network names deliberately
//! contain `-` and `.` to catch code that tries to split them.

use std::net::{Ipv4Addr, Ipv6Addr};

use neighsteer_common::ids::Mac;

/// The node's name in Kubernetes.
pub const NODE: &str = "ovn-worker.lab";
/// The external bridge.
pub const BRIDGE: &str = "br-ex";
/// The physical network's name in `ovn-bridge-mappings`.
pub(crate) const PHYSICAL_NETWORK: &str = "physnet";
/// The MAC address that the bridge, the host and every gateway router share.
pub const BRIDGE_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x03]);
/// The node's IPv4 address (a /16), assigned to the bridge and every router's external port.
pub const NODE_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 3);
/// The node's IPv6 address (a /64), assigned to the bridge and every router's external port.
pub const NODE_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 3);
/// The external host's MAC address.
pub const GATEWAY_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x01]);
/// The external host's primary IPv4 address, which all gateway routers use as their default
/// gateway.
pub const GATEWAY_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 1);
/// The external host's primary IPv6 address, which all gateway routers use as their default
/// gateway.
pub const GATEWAY_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 1);
/// The external host's interface.
pub const EXTERNAL_INTERFACE: &str = "ext0";
/// The IPv4 address used by every pod. This works because UDN subnets may overlap.
pub const POD_IPV4: Ipv4Addr = Ipv4Addr::new(10, 100, 0, 2);
/// The IPv6 address used by every pod.
pub const POD_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd10, 0, 0, 0, 0, 0, 0, 2);
/// The MAC address used by every pod.
pub(crate) const POD_MAC: Mac = Mac([0x0a, 0x58, 0x0a, 0x64, 0x00, 0x02]);

/// A network ID. Zero is the cluster's default network, and all others are primary layer-3 UDNs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network(pub u16);

impl Network {
    /// The cluster's default network.
    pub const DEFAULT: Self = Self(0);

    /// Returns whether this is the cluster's default network.
    #[must_use]
    pub(crate) fn is_default(self) -> bool {
        self == Self::DEFAULT
    }

    /// Returns the network name (`k8s.ovn.org/network`), in the format used for a
    /// ClusterUserDefinedNetwork.
    #[must_use]
    pub fn name(self) -> String {
        if self.is_default() {
            return "default".to_owned();
        }
        format!("cluster_udn_tenant-{}", self.0)
    }

    /// Returns the prefix for this network's object names. It is empty for the default network.
    #[must_use]
    pub(crate) fn prefix(self) -> String {
        if self.is_default() {
            return String::new();
        }
        self.name().replace(['-', '/'], ".") + "_"
    }

    /// Returns the name of the gateway router.
    #[must_use]
    pub fn gateway_router(self) -> String {
        format!("GR_{}{NODE}", self.prefix())
    }

    /// Returns the gateway router's external port.
    #[must_use]
    pub fn external_port(self) -> String {
        format!("rtoe-{}", self.gateway_router())
    }

    /// Returns the gateway router's pod-facing port.
    #[must_use]
    pub(crate) fn join_port(self) -> String {
        format!("rtoj-{}", self.gateway_router())
    }

    /// Returns the name of the external switch.
    #[must_use]
    pub(crate) fn external_switch(self) -> String {
        format!("ext_{}{NODE}", self.prefix())
    }

    /// Returns the localnet port of the external switch, which is the network's interface ID.
    #[must_use]
    pub fn localnet_port(self) -> String {
        format!("{BRIDGE}_{}{NODE}", self.prefix())
    }

    /// Returns the patch port on the external bridge.
    #[must_use]
    pub fn patch_port(self) -> String {
        format!("patch-{}-to-br-int", self.localnet_port())
    }

    /// Returns the name of the switch that pods connect to.
    #[must_use]
    pub fn pod_switch(self) -> String {
        format!("{}{NODE}", self.prefix())
    }

    /// Returns the pod's logical switch port.
    #[must_use]
    pub fn pod_port(self) -> String {
        format!("{}lab_pod", self.prefix())
    }

    /// Returns the gateway router's SNAT address. The default network uses the node's address. A
    /// UDN uses a masquerade address, which OVN-Kubernetes computes as `base + 10 + 2 * id - 1`.
    #[must_use]
    pub fn snat_ipv4(self) -> Ipv4Addr {
        if self.is_default() {
            return NODE_IPV4;
        }
        let base = u32::from(Ipv4Addr::new(169, 254, 0, 0));
        Ipv4Addr::from(base + 10 + 2 * u32::from(self.0) - 1)
    }

    /// The IPv6 equivalent of [`Self::snat_ipv4`].
    #[must_use]
    pub(crate) fn snat_ipv6(self) -> Ipv6Addr {
        if self.is_default() {
            return NODE_IPV6;
        }
        let base = u128::from(Ipv6Addr::new(0xfd69, 0, 0, 0, 0, 0, 0, 0));
        Ipv6Addr::from(base + 10 + 2 * u128::from(self.0) - 1)
    }

    /// Returns the conntrack mark of the network's connections on the external bridge. The default
    /// network uses 1, and UDNs count up from 4.
    #[must_use]
    pub fn conntrack_mark(self) -> u32 {
        if self.is_default() {
            1
        } else {
            3 + u32::from(self.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_ovn_kubernetes() {
        let default = Network::DEFAULT;
        assert_eq!(default.external_port(), "rtoe-GR_ovn-worker.lab");
        assert_eq!(default.patch_port(), "patch-br-ex_ovn-worker.lab-to-br-int");
        let udn = Network(7);
        assert_eq!(
            udn.gateway_router(),
            "GR_cluster_udn_tenant.7_ovn-worker.lab"
        );
        assert_eq!(
            udn.patch_port(),
            "patch-br-ex_cluster_udn_tenant.7_ovn-worker.lab-to-br-int"
        );
    }

    #[test]
    fn masquerade_addresses_skip_reserved_range() {
        assert_eq!(Network(1).snat_ipv4(), Ipv4Addr::new(169, 254, 0, 11));
        assert_eq!(Network(200).snat_ipv4(), Ipv4Addr::new(169, 254, 1, 153));
        assert_eq!(Network(1).snat_ipv6().to_string(), "fd69::b");
    }
}
