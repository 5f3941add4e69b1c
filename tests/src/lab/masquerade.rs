//! The masquerade subnets, as OVN-Kubernetes sets them up on the gateway routers and on the host.
//!
//! Their addresses have made-up MACs in static bindings and permanent entries. None of them ever answers on the wire.

use std::fmt::Write as _;
use std::net::IpAddr;

use neighsteer::ids::Mac;

use super::Lab;
use super::error::Result;
use super::network::{BRIDGE, Network};

/// An address and its made-up MAC.
type Entry = (&'static str, &'static str);

/// The masquerade subnet of one address family.
#[derive(Debug)]
pub(super) struct Subnet {
    pub(super) prefix: &'static str,
    /// The next hop of the subnet's route.
    pub(super) next_hop: Entry,
    /// The host, which has this address on the bridge.
    host: Entry,
    /// The default network's router, as the host knows it.
    router: Entry,
}

/// IPv4 first.
pub(super) const SUBNETS: [Subnet; 2] = [
    Subnet {
        prefix: "169.254.0.0/17",
        next_hop: ("169.254.0.4", "0a:58:a9:fe:00:04"),
        host: ("169.254.0.2", "0a:58:a9:fe:00:02"),
        router: ("169.254.0.1", "0a:58:a9:fe:00:01"),
    },
    Subnet {
        prefix: "fd69::/112",
        next_hop: ("fd69::4", "0a:58:1b:ac:71:41"),
        host: ("fd69::2", "0a:58:e0:ff:1d:9b"),
        router: ("fd69::1", "0a:58:00:00:00:01"),
    },
];

/// Returns the subnets of a lab with or without IPv6.
pub(super) fn subnets(ipv6: bool) -> impl Iterator<Item = &'static Subnet> {
    SUBNETS.iter().take(1 + usize::from(ipv6))
}

impl Subnet {
    /// Returns the static bindings of a network's router: the next hop, and in a UDN the host.
    pub(super) fn rows(&self, network: Network) -> impl Iterator<Item = Entry> + use<> {
        let mut rows = vec![self.next_hop];
        if !network.is_default() {
            rows.push(self.host);
        }
        rows.into_iter()
    }
}

impl Lab {
    /// Gives the host its masquerade addresses, and permanent entries for those of these networks' routers.
    pub(super) fn masquerade_host(&self, networks: impl Iterator<Item = Network>) -> Result<()> {
        if !self.state.masquerade {
            return Ok(());
        }
        let mut lines = format!("addr replace {}/17 dev {BRIDGE}\n", SUBNETS[0].host.0);
        if self.state.ipv6 {
            // Deprecated, so that the host does not send from it.
            let address = SUBNETS[1].host.0;
            let _ = writeln!(
                lines,
                "addr replace {address}/112 dev {BRIDGE} nodad preferred_lft 0"
            );
        }
        let fixed = subnets(self.state.ipv6).flat_map(|subnet| [subnet.next_hop, subnet.router]);
        let fixed = fixed.map(|(ip, mac)| (ip.to_owned(), mac.to_owned()));
        let routers = networks
            .flat_map(|network| self.masquerade_addresses(network))
            .map(|ip| (ip.to_string(), derived_mac(ip).to_string()));
        for (ip, mac) in fixed.chain(routers) {
            let _ = writeln!(
                lines,
                "neigh replace {ip} lladdr {mac} dev {BRIDGE} nud permanent"
            );
        }
        self.node.ip(&lines)
    }

    /// Returns the addresses that a network's router has for itself in the subnets.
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

/// Derives a MAC from the address's last four bytes. OVN-Kubernetes takes a hash for IPv6, which makes no difference here.
fn derived_mac(address: IpAddr) -> Mac {
    let [.., a, b, c, d] = match address {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    Mac([0x0a, 0x58, a, b, c, d])
}
