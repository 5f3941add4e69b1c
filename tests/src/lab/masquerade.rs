//! Sets up the masquerade subnets on the gateway routers and the host, the same way OVN-Kubernetes
//! does.
//!
//! Masquerade addresses never answer on the wire. Instead, static bindings and permanent neighbour
//! entries map them to synthetic MACs.

use std::{fmt::Write as _, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::{
    Lab,
    error::Result,
    network::{BRIDGE, Network},
};

/// An IP address and its synthetic MAC.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbour {
    pub(super) ip: &'static str,
    pub(super) mac: &'static str,
}

/// The masquerade subnet for one address family.
#[derive(Debug)]
pub(super) struct Subnet {
    pub(super) prefix: &'static str,
    /// The next hop of the subnet's route.
    pub(super) next_hop: Neighbour,
    /// The host's address on the bridge.
    host: Neighbour,
    /// The address that the host uses to reach the default network's router.
    router: Neighbour,
}

/// The IPv4 and IPv6 subnets, in that order.
pub(super) const SUBNETS: [Subnet; 2] = [
    Subnet {
        prefix: "169.254.0.0/17",
        next_hop: Neighbour {
            ip: "169.254.0.4",
            mac: "0a:58:a9:fe:00:04",
        },
        host: Neighbour {
            ip: "169.254.0.2",
            mac: "0a:58:a9:fe:00:02",
        },
        router: Neighbour {
            ip: "169.254.0.1",
            mac: "0a:58:a9:fe:00:01",
        },
    },
    Subnet {
        prefix: "fd69::/112",
        next_hop: Neighbour {
            ip: "fd69::4",
            mac: "0a:58:1b:ac:71:41",
        },
        host: Neighbour {
            ip: "fd69::2",
            mac: "0a:58:e0:ff:1d:9b",
        },
        router: Neighbour {
            ip: "fd69::1",
            mac: "0a:58:00:00:00:01",
        },
    },
];

/// Returns the IPv4 subnet, followed by the IPv6 subnet if `ipv6` is set.
pub(super) fn subnets(ipv6: bool) -> impl Iterator<Item = &'static Subnet> {
    let count = if ipv6 { 2 } else { 1 };
    SUBNETS.iter().take(count)
}

impl Subnet {
    /// Returns the static bindings for a network's router. Every router has one for the next hop,
    /// and UDN routers also have one for the host.
    pub(super) fn static_bindings(
        &self,
        network: Network,
    ) -> impl Iterator<Item = Neighbour> + use<> {
        let mut rows = vec![self.next_hop];
        if !network.is_default() {
            rows.push(self.host);
        }
        rows.into_iter()
    }
}

impl Lab {
    /// Assigns the host's masquerade addresses and adds permanent neighbour entries for each
    /// network's router.
    pub(super) fn configure_host_masquerade(
        &self,
        networks: impl Iterator<Item = Network>,
    ) -> Result<()> {
        self.configure_masquerade_on(BRIDGE, networks)
    }

    /// Does the same on `interface`, as ovnkube-node does with an accelerated gateway interface.
    ///
    /// # Errors
    /// If the interface does not exist.
    pub fn configure_masquerade_on(
        &self,
        interface: &str,
        networks: impl Iterator<Item = Network>,
    ) -> Result<()> {
        if !self.state.masquerade {
            return Ok(());
        }
        let [ipv4_subnet, ipv6_subnet] = &SUBNETS;
        let address = ipv4_subnet.host.ip;
        let mut lines = format!("addr replace {address}/17 dev {interface}\n");
        if self.state.ipv6 {
            // Mark the address as deprecated so that the host does not select it as a source
            // address.
            let address = ipv6_subnet.host.ip;
            let _ = writeln!(
                lines,
                "addr replace {address}/112 dev {interface} nodad preferred_lft 0"
            );
        }

        let fixed_entries = subnets(self.state.ipv6)
            .flat_map(|subnet| [subnet.next_hop, subnet.router])
            .map(|Neighbour { ip, mac }| (ip.to_owned(), mac.to_owned()));
        let router_entries = networks
            .flat_map(|network| self.masquerade_addresses(network))
            .map(|ip| (ip.to_string(), derived_mac(ip).to_string()));
        for (ip, mac) in fixed_entries.chain(router_entries) {
            let _ = writeln!(
                lines,
                "neigh replace {ip} lladdr {mac} dev {interface} nud permanent"
            );
        }
        self.node.ip(&lines)
    }

    /// Returns the masquerade addresses assigned to a network's router.
    fn masquerade_addresses(&self, network: Network) -> Vec<IpAddr> {
        if network.is_default() {
            return Vec::new();
        }
        let mut addresses = vec![network.snat_ipv4().into()];
        if self.state.ipv6 {
            addresses.push(network.snat_ipv6().into());
        }
        addresses
    }
}

/// Derives a MAC from the last four bytes of the address. OVN-Kubernetes hashes IPv6 addresses
/// instead, but the difference does not matter here.
fn derived_mac(address: IpAddr) -> Mac {
    let [.., a, b, c, d] = match address {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    Mac([0x0a, 0x58, a, b, c, d])
}
