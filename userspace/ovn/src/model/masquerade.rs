//! The gateway's masquerade addresses. Their static bindings belong to the gateway.

use std::net::IpAddr;

use crate::model::prefix::Prefix;

/// The subnets that OVN-Kubernetes has by default, with and without user-defined networks
/// (`fd69::/125` is inside the larger one).
const DEFAULTS: [&str; 3] = ["169.254.0.0/17", "169.254.169.0/29", "fd69::/112"];

/// OVN-Kubernetes' masquerade addresses: those of the configured subnets and of the default ones.
///
/// OVN-Kubernetes counts them from the address of the configured subnet: 1 to 9 for itself (its rows are
/// those of 2, the host, and of 4, the dummy next hop), then two for each user-defined network. The agent
/// spares all addresses from the first to the subnet's end, the networks' own included. No node has an
/// address there, so no row there is ours. If the agent deleted a row of the gateway, OVN-Kubernetes would
/// write it again and again.
///
/// The default subnets are always spared, since rows from before a change of the subnet stay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Masquerade {
    subnets: Vec<Prefix>,
}

impl Masquerade {
    /// The masquerade addresses of these subnets and of the default ones.
    #[must_use]
    pub fn new(subnets: impl IntoIterator<Item = Prefix>) -> Self {
        let defaults = DEFAULTS.iter().filter_map(|text| text.parse().ok());
        let mut subnets: Vec<Prefix> = defaults.chain(subnets).collect();
        subnets.sort();
        subnets.dedup();
        Self { subnets }
    }

    /// A copy that also covers these subnets.
    #[must_use]
    pub fn with(&self, subnets: impl IntoIterator<Item = Prefix>) -> Self {
        Self::new(self.subnets.iter().copied().chain(subnets))
    }

    /// The route's prefix, if the route looks like OVN-Kubernetes' for the masquerade subnet: it is no default route,
    /// and its next hop is the prefix's address plus 4.
    #[must_use]
    pub fn of_route(prefix: &str, next_hop: &str) -> Option<Prefix> {
        let subnet: Prefix = prefix.parse().ok()?;
        let next_hop: IpAddr = next_hop.parse().ok()?;
        let fourth = match subnet.address {
            IpAddr::V4(ip) => IpAddr::V4(ip.to_bits().checked_add(4)?.into()),
            IpAddr::V6(ip) => IpAddr::V6(ip.to_bits().checked_add(4)?.into()),
        };
        if next_hop == fourth && subnet.length > 0 {
            Some(subnet)
        } else {
            None
        }
    }

    /// Whether an address is in a masquerade subnet, and above that subnet's configured address.
    #[must_use]
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.subnets
            .iter()
            .any(|subnet| subnet.contains(ip) && ip > subnet.address)
    }
}

impl Default for Masquerade {
    fn default() -> Self {
        Self::new([])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spared(subnets: &[&str], ip: &str) -> bool {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap());
        Masquerade::new(subnets).contains(ip.parse().unwrap())
    }

    #[test]
    fn the_default_subnets_are_spared_whatever_is_configured() {
        let defaults = [
            "169.254.0.2",
            "169.254.0.4",
            "169.254.0.12",
            "169.254.169.2",
            "169.254.169.4",
            "fd69::2",
            "fd69::4",
            "fd69::c",
        ];
        for ip in defaults {
            assert!(spared(&[], ip) && spared(&["100.64.0.0/17"], ip), "{ip}");
        }
        for ip in [
            "169.254.169.8",
            "172.18.0.4",
            "169.254.128.2",
            "100.64.0.2",
            "fd00::2",
            "fd69:0:0:1::2",
        ] {
            assert!(!spared(&[], ip), "{ip}");
        }
    }

    #[test]
    fn a_route_names_the_subnet_if_it_leads_to_the_made_up_next_hop() {
        for (prefix, next_hop, is_masquerade) in [
            ("100.254.0.0/17", "100.254.0.4", true),
            ("fd99::/112", "fd99::4", true),
            ("0.0.0.0/0", "172.18.0.4", false),
            ("172.18.0.0/16", "172.18.0.1", false),
            ("10.0.0.0/8", "discard", false),
        ] {
            let subnet = Masquerade::of_route(prefix, next_hop);
            assert_eq!(subnet.is_some(), is_masquerade, "{prefix}");
        }
    }

    #[test]
    fn addresses_count_from_the_one_that_is_configured() {
        let subnets = ["100.64.3.8/17", "fd99::10/112"];
        for ip in [
            "100.64.3.10",
            "100.64.3.12",
            "100.64.127.1",
            "fd99::12",
            "fd99::14",
        ] {
            assert!(spared(&subnets, ip), "{ip}");
        }
        for ip in [
            "100.64.3.8",
            "100.64.3.2",
            "100.64.128.1",
            "fd99::2",
            "::ffff:100.64.3.10",
        ] {
            assert!(!spared(&subnets, ip), "{ip}");
        }
    }
}
