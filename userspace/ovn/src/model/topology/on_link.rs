//! Determines which addresses are on-link for a group's routers, and may therefore need a MAC
//! binding.

use std::{collections::BTreeSet, net::IpAddr};

use crate::model::{
    masquerade::{DUMMY_HOP_OFFSET, address_at},
    prefix::Prefix,
    static_route::Route,
};

/// The addresses a gateway router can reach directly on its external network. This covers hosts in
/// the port's subnets, IPv6 link-local addresses, and static route next hops even if they are
/// outside those subnets.
///
/// OVN will learn any address from an ARP reply, but routers only ever resolve on-link ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OnLink {
    networks: Vec<Prefix>,
    next_hops: BTreeSet<IpAddr>,
    masquerade: Vec<Prefix>,
}

impl OnLink {
    /// Creates the set from an external port's networks and next hops.
    ///
    /// Host prefixes are ignored because they can't contain neighbours. They are used for
    /// masquerade addresses, and for the node address in clouds that route everything through an
    /// off-subnet next hop.
    #[must_use]
    pub fn new(
        networks: impl IntoIterator<Item = Prefix>,
        next_hops: impl IntoIterator<Item = IpAddr>,
    ) -> Self {
        Self {
            networks: networks
                .into_iter()
                .filter(|network| !network.is_host())
                .collect(),
            next_hops: next_hops.into_iter().collect(),
            masquerade: Vec::new(),
        }
    }

    /// Like [`new`](Self::new), but derives the next hops and masquerade subnets from the external
    /// port's routes.
    pub(super) fn from_routes(
        networks: impl IntoIterator<Item = Prefix>,
        routes: impl Iterator<Item = Route>,
    ) -> Self {
        let mut on_link = Self::new(networks, []);
        for route in routes {
            if let Some(hop) = route.next_hop {
                on_link.next_hops.insert(hop);
            }
            // An ordinary route such as 10.0.0.0/8 via 10.0.0.4 can look like the masquerade route,
            // so rule out next hops in a connected subnet. The exception is a node without an
            // uplink, where the masquerade subnet itself is connected.
            if let Some(subnet) = route.masquerade {
                let is_ordinary_route = on_link.networks().any(|network| {
                    network.length != subnet.length
                        && route.next_hop.is_some_and(|hop| network.contains(hop))
                });
                if !is_ordinary_route {
                    on_link = on_link.with_masquerade([subnet]);
                }
            }
        }
        on_link
    }

    /// Adds the masquerade subnets that the routers have routes for.
    #[must_use]
    pub fn with_masquerade(mut self, subnets: impl IntoIterator<Item = Prefix>) -> Self {
        for subnet in subnets {
            if !self.masquerade.contains(&subnet) {
                self.masquerade.push(subnet);
            }
        }
        self
    }

    /// Returns `true` if `ip` is in a masquerade subnet. These addresses are the same on every node
    /// and use synthetic MACs.
    #[must_use]
    pub fn is_masquerade(&self, ip: IpAddr) -> bool {
        self.masquerade.iter().any(|subnet| subnet.contains(ip))
    }

    /// Returns `true` if `ip` is the next hop of a masquerade subnet, which no host has.
    pub fn is_dummy_next_hop(&self, ip: IpAddr) -> bool {
        self.masquerade()
            .any(|subnet| address_at(subnet, DUMMY_HOP_OFFSET) == Some(ip))
    }

    /// Returns `true` if routers would resolve `ip` with ARP or NDP. That applies to next hops,
    /// IPv6 link-local addresses and connected subnets, excluding network and broadcast addresses.
    #[must_use]
    pub fn contains(&self, ip: IpAddr) -> bool {
        let is_link_local = match ip {
            IpAddr::V4(_) => false,
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        is_link_local
            || self
                .networks
                .iter()
                .any(|network| network.contains(ip) && !network.is_reserved(ip))
            || self.is_next_hop(ip)
    }

    /// Iterates over the connected subnets, excluding /32 and /128.
    pub fn networks(&self) -> impl Iterator<Item = Prefix> {
        self.networks.iter().copied()
    }

    /// The masquerade subnets.
    pub fn masquerade(&self) -> impl Iterator<Item = Prefix> {
        self.masquerade.iter().copied()
    }

    /// Iterates over the next hops.
    pub fn next_hops(&self) -> impl Iterator<Item = IpAddr> {
        self.next_hops.iter().copied()
    }

    /// Returns `true` if `ip` is the next hop for any route.
    #[must_use]
    pub fn is_next_hop(&self, ip: IpAddr) -> bool {
        self.next_hops.contains(&ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::rows::StaticRoute;

    /// Builds an `OnLink` from strings.
    fn on_link(networks: &[&str], next_hops: &[&str]) -> OnLink {
        OnLink::new(
            networks.iter().map(|text| text.parse().unwrap()),
            next_hops.iter().map(|text| text.parse().unwrap()),
        )
    }

    #[test]
    fn only_connected_hosts_and_next_hops_are_on_link() {
        let networks = [
            "169.254.0.11/32",
            "172.18.0.3/24",
            "fd00:18::3/64",
            "fd69::b/128",
        ];
        let on_link = on_link(&networks, &["172.18.0.1", "169.254.0.4", "fd69::4"]);
        for (ip, expected) in [
            ("172.18.0.1", true),
            ("172.18.0.77", true),
            ("169.254.0.4", true),
            ("fd00:18::77", true),
            ("fd69::4", true),
            ("fe80::1", true),
            ("8.8.8.8", false),
            ("172.18.1.1", false),
            ("172.18.0.255", false),
            ("172.18.0.0", false),
            ("169.254.0.11", false),
            ("224.0.0.1", false),
            ("fd69::b", false),
            ("2001:db8::1", false),
            ("ff02::1", false),
        ] {
            assert_eq!(on_link.contains(ip.parse().unwrap()), expected, "{ip}");
        }
    }

    #[test]
    fn ordinary_route_is_not_mistaken_for_masquerade_route() {
        for (network, prefix, next_hop, is_masquerade) in [
            ("10.0.0.9/24", "10.0.0.0/8", "10.0.0.4", false),
            ("fd00::9/64", "fd00::/48", "fd00::4", false),
            ("10.0.0.9/24", "100.254.0.0/17", "100.254.0.4", true),
            ("100.254.0.1/17", "100.254.0.0/17", "100.254.0.4", true),
        ] {
            let route = Route::parse(&StaticRoute {
                prefix: prefix.into(),
                next_hop: next_hop.into(),
                output_port: None,
                is_by_source: false,
            });
            let on_link = OnLink::from_routes([network.parse().unwrap()], route.into_iter());
            let found = on_link.is_masquerade(next_hop.parse().unwrap());
            assert_eq!(found, is_masquerade, "{prefix} on {network}");
        }
    }

    /// Some clouds assign the node a /32 with an off-subnet next hop.
    #[test]
    fn next_hop_is_on_link_with_host_prefix() {
        let on_link = on_link(&["10.0.0.5/32"], &["10.0.0.1"]);
        assert!(on_link.contains("10.0.0.1".parse().unwrap()));
        assert!(!on_link.contains("10.0.0.6".parse().unwrap()));
        assert!(!on_link.contains("10.0.0.5".parse().unwrap()));
    }
}
