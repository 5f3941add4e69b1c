//! Classifies IP addresses by [`Role`]: local to the node, a next hop, another neighbour, or
//! remote.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::LazyLock,
};

use neighsteer_common::ids::Mac;

use super::{Gateway, role::Role};
use crate::model::{masquerade::Masquerade, routes::NextHop};

/// The default OVN-Kubernetes masquerade subnets. Other nodes may use these even if this node is
/// configured differently.
static DEFAULT_MASQUERADE: LazyLock<Masquerade> = LazyLock::new(Masquerade::default);

impl Gateway {
    /// Classifies `ip` from the gateway routers' point of view.
    #[must_use]
    pub fn role(&self, ip: IpAddr) -> Role {
        let is_broadcast = ip == Ipv4Addr::BROADCAST;
        if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_broadcast {
            // The address does not identify a host on the network.
            Role::NoHost
        } else if self.node_addresses.contains(&ip) || self.is_own_link_local(ip) {
            Role::Node
        } else if self.is_masquerade(ip) {
            Role::Masquerade
        } else if self.nat_addresses.contains(&ip) {
            Role::Nat
        } else if self.host_addresses.contains(&ip) {
            Role::Host
        } else if let Some(next_hop) = self.next_hop_kinds.get(ip) {
            match next_hop {
                // `AllWithdrawn` means that BFD is down but the route has no alternative.
                NextHop::Gateway | NextHop::Ecmp | NextHop::AllWithdrawn => Role::NextHop,
                // Another node, or a hop that BFD has failed over from, is not a gateway.
                NextHop::Node | NextHop::Withdrawn => Role::Neighbor,
            }
        } else if self.on_link.is_next_hop(ip) {
            Role::NextHop
        } else if self.on_link.contains(ip) {
            Role::Neighbor
        } else {
            Role::Remote
        }
    }

    fn is_own_link_local(&self, ip: IpAddr) -> bool {
        self.host_mac
            .into_iter()
            .chain([self.mac])
            .any(|mac| ip == link_local(mac))
    }

    /// Returns `true` if `ip` is in this node's masquerade subnet or a default one. On-link
    /// addresses are exempt from the defaults, because some clouds put a real next hop in that
    /// range.
    fn is_masquerade(&self, ip: IpAddr) -> bool {
        self.on_link.is_masquerade(ip)
            || (DEFAULT_MASQUERADE.contains(ip) && !self.on_link.contains(ip))
    }
}

/// Derives the link-local address that OVN assigns to a router port (RFC 4291, appendix A).
fn link_local(Mac([a, b, c, d, e, f]): Mac) -> Ipv6Addr {
    // Modified EUI-64: flip the universal/local bit, and insert ff:fe in the middle.
    let identifier = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    Ipv6Addr::from_bits(0xfe80 << 112 | u128::from(identifier))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Recorded;

    #[test]
    fn classifies_addresses_on_recorded_node() {
        let node = Recorded::EGRESS_IP;
        let gateway = Gateway::for_group(&node.topology().groups[0])
            .with_nat_addresses(&node.rows())
            .with_host_addresses(["172.18.0.60", "169.254.0.2"].map(|text| text.parse().unwrap()));
        for (ip, role) in [
            ("0.0.0.0", Role::NoHost),
            ("ff02::1", Role::NoHost),
            ("172.18.0.3", Role::Node),
            ("fe80::42:acff:fe12:3", Role::Node),
            ("172.18.0.62", Role::Nat),
            ("172.18.0.60", Role::Host),
            ("169.254.0.2", Role::Masquerade),
            ("169.254.0.4", Role::Masquerade),
            ("169.254.169.2", Role::Masquerade),
            ("fd69::b", Role::Masquerade),
            ("172.18.0.1", Role::NextHop),
            ("172.18.0.9", Role::Neighbor),
            ("fe80::1", Role::Neighbor),
            ("192.0.2.1", Role::Remote),
        ] {
            assert_eq!(gateway.role(ip.parse().unwrap()), role, "{ip}");
        }
        let hops: Vec<_> = gateway.next_hops().map(|hop| hop.to_string()).collect();
        assert_eq!(hops, ["172.18.0.1", "fd00:172:18::1"]);
    }
}
