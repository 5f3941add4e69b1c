//! Which next hops a gateway router takes to an address.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    rows::{Rows, StaticRoute},
    topology::{GatewayRouter, Prefix},
};

/// The next hops of the router's routes with the longest prefix that contains the address. Those of routes by source
/// are among them, since it is not known which pod sends.
#[must_use]
pub fn next_hops(rows: &Rows, router: &GatewayRouter, address: IpAddr) -> Vec<IpAddr> {
    let routes = rows.routes.values();
    let routes = routes.filter(|it| it.output_port.as_deref() == Some(&*router.external_port));
    let (by_source, others): (Vec<_>, Vec<_>) = routes.partition(|route| route.is_by_source);
    let longest = others.iter().filter_map(|it| matched(it, address)).max();
    let others = others.into_iter();
    let others = others.filter(|it| longest.is_some() && matched(it, address) == longest);
    let hops = others.chain(by_source);
    let hops = hops.filter_map(|route| route.next_hop.parse::<IpAddr>().ok());
    let hops = hops.filter(|hop| hop.is_ipv4() == address.is_ipv4());
    BTreeSet::from_iter(hops).into_iter().collect()
}

/// The length of the route's prefix, if it contains the address.
fn matched(route: &StaticRoute, address: IpAddr) -> Option<u8> {
    if route.prefix.parse() == Ok(address) {
        return Some(if address.is_ipv4() { 32 } else { 128 });
    }
    let prefix: Prefix = route.prefix.parse().ok()?;
    prefix.contains(address).then_some(prefix.length)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixtures::{Recorded, uuid};

    /// The next hops of a recorded UDN's router, with further routes: prefix, next hop, whether by source.
    fn hops(address: &str, more: &[(&str, &str, bool)]) -> String {
        let node = Recorded::WITHOUT_AGENT;
        let (mut rows, topology) = (node.rows(), node.topology());
        let router = &topology.groups[0].followers[0];
        for (number, &(prefix, next_hop, is_by_source)) in (10_000..).zip(more) {
            let route = StaticRoute {
                prefix: prefix.into(),
                is_by_source,
                next_hop: next_hop.into(),
                output_port: Some(Arc::clone(&router.external_port)),
            };
            rows.routes.insert(uuid(number), route);
        }
        format!("{:?}", next_hops(&rows, router, address.parse().unwrap()))
    }

    #[test]
    fn the_masquerade_next_hop_is_for_the_masquerade_subnet_only() {
        assert_eq!(hops("192.0.2.1", &[]), "[172.18.0.1]");
        assert_eq!(hops("2001:db8::1", &[]), "[fd00:172:18::1]");
        assert_eq!(hops("169.254.0.77", &[]), "[169.254.0.4]");
    }

    #[test]
    fn all_routes_with_the_longest_prefix_count_and_those_by_source() {
        let more = [
            ("192.0.2.0/24", "172.18.0.7", false),
            ("192.0.2.0/24", "172.18.0.8", false),
            ("192.0.2.9", "172.18.0.9", false),
        ];
        assert_eq!(hops("192.0.2.1", &more), "[172.18.0.7, 172.18.0.8]");
        assert_eq!(hops("192.0.2.9", &more), "[172.18.0.9]");
        let of_pod = [("10.22.0.5/32", "172.18.0.6", true)];
        assert_eq!(hops("192.0.2.1", &of_pod), "[172.18.0.1, 172.18.0.6]");
    }
}
