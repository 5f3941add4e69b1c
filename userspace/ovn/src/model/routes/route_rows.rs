//! Parses the rows of routers, ports, policies, SNAT rules and BFD sessions. A column that the schema or a bundle lacks
//! counts as empty.

use std::{fmt, net::IpAddr, str::FromStr, sync::Arc};

use crate::{
    model::{constants::NETWORK_KEY, prefix::Prefix, rows::StaticRoute, static_route::Route},
    ovsdb::{Row, Uuid},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Router {
    pub(crate) name: Arc<str>,
    pub(crate) network: Option<Arc<str>>,
    /// Whether the pods' switches are attached to this router: the cluster router, or the transit router of a layer-2
    /// network.
    pub(crate) is_cluster_router: bool,
    pub(crate) ports: Vec<Uuid>,
    pub(crate) routes: Vec<Uuid>,
    pub(crate) policies: Vec<Uuid>,
    pub(super) nat: Vec<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouterPort {
    pub(crate) name: Arc<str>,
    pub(crate) networks: Vec<Prefix>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) priority: i64,
    pub(crate) matches: Arc<str>,
    pub(crate) action: Arc<str>,
    /// The next hops of a reroute policy; empty for other actions.
    pub(crate) next_hops: Vec<IpAddr>,
    pub(crate) output_port: Option<Uuid>,
    /// Whether the policy is in a named chain, which packets reach only by a `jump`.
    pub(crate) is_in_chain: bool,
    pub(super) bfd: Vec<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snat {
    pub(crate) inside: Prefix,
    pub(crate) outside: IpAddr,
    pub(crate) has_match: bool,
}

/// A row of the table `BFD`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(super) port: Arc<str>,
    pub(super) peer: IpAddr,
    /// Whether northd leaves out the routes that depend on this session: in any state but `init` and `up`.
    pub(crate) is_down: bool,
}

impl Router {
    pub(super) fn read(row: &Row) -> Self {
        let ids = row.string_map("external_ids").unwrap_or_default();
        Self {
            name: text(row, "name"),
            network: ids.get(NETWORK_KEY).cloned(),
            is_cluster_router: ids.contains_key("k8s-cluster-router"),
            ports: references(row, "ports"),
            routes: references(row, "static_routes"),
            policies: references(row, "policies"),
            nat: references(row, "nat"),
        }
    }
}

impl RouterPort {
    pub(super) fn read(row: &Row) -> Self {
        Self {
            name: text(row, "name"),
            networks: parsed(row, "networks"),
        }
    }

    pub(crate) fn has(&self, ip: IpAddr) -> bool {
        self.networks.iter().any(|network| network.address == ip)
    }
}

impl Route {
    pub(super) fn read(row: &Row) -> Option<Self> {
        let route = Self::of(&StaticRoute {
            prefix: text(row, "ip_prefix"),
            is_by_source: &*text(row, "policy") == "src-ip",
            next_hop: text(row, "nexthop"),
            output_port: Some(text(row, "output_port")).filter(|port| !port.is_empty()),
        })?;
        Some(Self {
            table: text(row, "route_table"),
            bfd: references(row, "bfd").pop(),
            ..route
        })
    }
}

impl Policy {
    pub(super) fn read(row: &Row) -> Self {
        let action = text(row, "action");
        let next_hops = if &*action == "reroute" {
            [parsed(row, "nexthops"), parsed(row, "nexthop")].concat()
        } else {
            Vec::new()
        };
        Self {
            priority: row.integer("priority").unwrap_or_default(),
            matches: text(row, "match"),
            action,
            next_hops,
            output_port: references(row, "output_port").pop(),
            is_in_chain: !text(row, "chain").is_empty(),
            bfd: references(row, "bfd_sessions"),
        }
    }

    /// Whether the policy may match packets of this IP family. The next hops do not show that: OVN can route IPv4
    /// through an IPv6 address, and the reverse.
    pub(crate) fn may_match(&self, is_ipv4: bool) -> bool {
        let (own, other) = if is_ipv4 {
            ("ip4", "ip6")
        } else {
            ("ip6", "ip4")
        };
        self.matches.contains(own) || !self.matches.contains(other)
    }
}

impl Snat {
    pub(super) fn read(row: &Row) -> Option<Self> {
        if &*text(row, "type") == "dnat" {
            return None;
        }
        Some(Self {
            inside: parsed(row, "logical_ip").pop()?,
            outside: parsed(row, "external_ip").pop()?,
            has_match: !text(row, "match").is_empty(),
        })
    }
}

impl Session {
    pub(super) fn read(row: &Row) -> Option<Self> {
        Some(Self {
            port: text(row, "logical_port"),
            peer: parsed(row, "dst_ip").pop()?,
            is_down: !matches!(&*text(row, "status"), "init" | "up"),
        })
    }
}

/// The addresses in an `Address_Set` row, if the row is OVN-Kubernetes' set of all node IPs.
pub(super) fn node_set(row: &Row) -> Option<Vec<IpAddr>> {
    let ids = row.string_map("external_ids").ok()?;
    let has = |(key, value): &(&str, &str)| ids.get(*key).is_some_and(|found| **found == **value);
    let is_node_set = NODE_SETS.iter().any(|wanted| wanted.iter().all(has));
    if !is_node_set {
        return None;
    }
    Some(parsed(row, "addresses"))
}

pub(super) fn tunnel_endpoint(row: &Row) -> Option<Vec<IpAddr>> {
    Some(parsed(row, "ip")).filter(|addresses| !addresses.is_empty())
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = &self.action;
        let matches = &self.matches;
        let priority = self.priority;
        write!(f, "the {action} policy `{matches}` at priority {priority}")
    }
}

fn text(row: &Row, column: &str) -> Arc<str> {
    let text = row.optional_string(column);
    text.ok().flatten().unwrap_or_default()
}

fn references(row: &Row, column: &str) -> Vec<Uuid> {
    row.uuids(column).unwrap_or_default()
}

/// Parses each string in a column, and leaves out the invalid ones.
fn parsed<T: FromStr>(row: &Row, column: &str) -> Vec<T> {
    let texts = row.strings(column).unwrap_or_default();
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

/// The `external_ids` of OVN-Kubernetes' address sets of all node IPs, in newer and in older releases. The name alone
/// would also match the set of a namespace.
pub(crate) const NODE_SETS: [[(&str, &str); 2]; 2] = [
    [(OWNER_TYPE, "ClusterNodeIPs"), NODE_SET_NAME],
    [(OWNER_TYPE, "EgressIP"), NODE_SET_NAME],
];

pub(super) const OWNER_TYPE: &str = "k8s.ovn.org/owner-type";

pub(super) const NODE_SET_NAME: (&str, &str) = ("k8s.ovn.org/name", "node-ips");
