//! Recognises OVN-Kubernetes masquerade addresses. The gateway owns the static bindings for these,
//! so the agent must not touch them.
//!
//! Masquerade addresses are node-internal addresses that OVN-Kubernetes uses for NAT between the
//! host and its gateway routers.

use std::net::IpAddr;

use crate::model::prefix::Prefix;

/// The default OVN-Kubernetes subnets, with and without user-defined networks. `fd69::/125` is
/// omitted because `fd69::/112` covers it.
const DEFAULTS: [&str; 3] = ["169.254.0.0/17", "169.254.169.0/29", "fd69::/112"];

/// The offset of the address by which the host knows the default network's router.
pub const ROUTER_OFFSET: u8 = 1;
/// The offset of the host's address.
pub const HOST_OFFSET: u8 = 2;
/// The offset of the dummy next hop.
pub const DUMMY_HOP_OFFSET: u8 = 4;

/// Returns the address at `offset` from a subnet's configured address.
pub fn address_at(subnet: Prefix, offset: u8) -> Option<IpAddr> {
    Some(match subnet.address {
        IpAddr::V4(ip) => IpAddr::V4(ip.to_bits().checked_add(offset.into())?.into()),
        IpAddr::V6(ip) => IpAddr::V6(ip.to_bits().checked_add(offset.into())?.into()),
    })
}

/// The set of masquerade addresses, covering both configured and default subnets.
///
/// OVN-Kubernetes allocates addresses as offsets from the subnet's configured address. It reserves
/// offsets 1 to 9, writing rows for 2 (the host) and 4 (the dummy next hop), then uses two per
/// user-defined network.
///
/// We protect everything from offset 1 to the end of the subnet. Nodes never have addresses in this
/// range, so none of its rows can be ours, and OVN-Kubernetes would keep recreating any that we
/// deleted.
///
/// The defaults are always included because old rows remain after the subnet is reconfigured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Masquerade {
    subnets: Vec<Prefix>,
}

impl Masquerade {
    /// Creates a set covering `subnets` and the defaults.
    #[must_use]
    pub fn new(subnets: impl IntoIterator<Item = Prefix>) -> Self {
        let mut subnets: Vec<Prefix> = DEFAULTS
            .iter()
            .filter_map(|text| text.parse().ok())
            .chain(subnets)
            .collect();
        subnets.sort();
        subnets.dedup();
        Self { subnets }
    }

    /// Returns a copy that also covers `subnets`.
    #[must_use]
    pub fn with(&self, subnets: impl IntoIterator<Item = Prefix>) -> Self {
        Self::new(self.subnets.iter().copied().chain(subnets))
    }

    /// Returns the prefix if this looks like the OVN-Kubernetes masquerade route: a non-default
    /// route with its next hop at offset 4 in the prefix.
    #[must_use]
    pub fn subnet_from_route(prefix: &str, next_hop: &str) -> Option<Prefix> {
        let subnet: Prefix = prefix.parse().ok()?;
        let next_hop: IpAddr = next_hop.parse().ok()?;
        if next_hop == address_at(subnet, DUMMY_HOP_OFFSET)? && subnet.length > 0 {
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

    fn is_protected(subnets: &[&str], ip: &str) -> bool {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap());
        Masquerade::new(subnets).contains(ip.parse().unwrap())
    }

    #[test]
    fn default_subnets_are_always_protected() {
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
            assert!(
                is_protected(&[], ip) && is_protected(&["100.64.0.0/17"], ip),
                "{ip}"
            );
        }
        for ip in [
            "169.254.169.8",
            "172.18.0.4",
            "169.254.128.2",
            "100.64.0.2",
            "fd00::2",
            "fd69:0:0:1::2",
        ] {
            assert!(!is_protected(&[], ip), "{ip}");
        }
    }

    #[test]
    fn masquerade_route_is_detected_by_dummy_next_hop() {
        for (prefix, next_hop, is_masquerade) in [
            ("100.254.0.0/17", "100.254.0.4", true),
            ("fd99::/112", "fd99::4", true),
            ("0.0.0.0/0", "172.18.0.4", false),
            ("172.18.0.0/16", "172.18.0.1", false),
            ("10.0.0.0/8", "discard", false),
        ] {
            let subnet = Masquerade::subnet_from_route(prefix, next_hop);
            assert_eq!(subnet.is_some(), is_masquerade, "{prefix}");
        }
    }

    #[test]
    fn range_starts_after_configured_address() {
        let subnets = ["100.64.3.8/17", "fd99::10/112"];
        for ip in [
            "100.64.3.10",
            "100.64.3.12",
            "100.64.127.1",
            "fd99::12",
            "fd99::14",
        ] {
            assert!(is_protected(&subnets, ip), "{ip}");
        }
        for ip in [
            "100.64.3.8",
            "100.64.3.2",
            "100.64.128.1",
            "fd99::2",
            "::ffff:100.64.3.10",
        ] {
            assert!(!is_protected(&subnets, ip), "{ip}");
        }
    }
}
