//! Parses router, port, policy, SNAT and BFD rows. Columns missing from the schema or from a
//! support bundle are treated as empty.

use std::{fmt, net::IpAddr, str::FromStr, sync::Arc};

use neighsteer_ovsdb::value::{Row, Uuid};

use crate::model::{
    constants::NETWORK_KEY, prefix::Prefix, rows::StaticRoute, static_route::Route,
};

/// A row in the `Logical_Router` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Router {
    pub(crate) name: Arc<str>,
    pub(crate) network: Option<Arc<str>>,
    /// Whether pod switches attach to this router. True for cluster routers and layer-2 transit
    /// routers.
    pub(crate) is_cluster_router: bool,
    pub(crate) ports: Vec<Uuid>,
    pub(crate) routes: Vec<Uuid>,
    pub(crate) policies: Vec<Uuid>,
    pub(super) nat: Vec<Uuid>,
}

/// A row in the `Logical_Router_Port` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouterPort {
    pub(crate) name: Arc<str>,
    pub(crate) networks: Vec<Prefix>,
}

/// A row in the `Logical_Router_Policy` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) priority: i64,
    /// The match expression.
    pub(crate) matches: Arc<str>,
    pub(crate) action: Arc<str>,
    /// The next hops of a reroute policy; empty for other actions.
    pub(crate) next_hops: Vec<IpAddr>,
    pub(crate) output_port: Option<Uuid>,
    /// Whether the policy is in a named chain, and so only reachable through a `jump`.
    pub(crate) is_in_chain: bool,
    pub(super) bfd: Vec<Uuid>,
    /// The packet mark that the policy sets for an EgressIP object, and that object's name.
    pub(crate) egress_ip_mark: Option<(u32, Arc<str>)>,
}

/// A `NAT` row that rewrites source addresses in `logical_prefix` to `external_ip`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snat {
    pub(crate) logical_prefix: Prefix,
    pub(crate) external_ip: IpAddr,
    /// Whether a match expression restricts the rule to some packets.
    pub(crate) has_match: bool,
    /// The name of the EgressIP object that the rule is for.
    pub(crate) egress_ip_object: Option<Arc<str>>,
}

/// A row in the `BFD` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfdSession {
    pub(super) port: Arc<str>,
    pub(super) peer: IpAddr,
    /// Set for any state other than `init` or `up`. northd omits routes whose session is down.
    pub is_down: bool,
}

impl Router {
    pub(super) fn from_row(row: &Row) -> Self {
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
    pub(super) fn from_row(row: &Row) -> Self {
        Self {
            name: text(row, "name"),
            networks: parse_column(row, "networks"),
        }
    }

    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        self.networks.iter().any(|network| network.address == ip)
    }
}

impl Route {
    pub(super) fn from_row(row: &Row) -> Option<Self> {
        let route = Self::parse(&StaticRoute {
            prefix: text(row, "ip_prefix"),
            is_by_source: &*text(row, "policy") == "src-ip",
            next_hop: text(row, "nexthop"),
            output_port: non_empty_text(row, "output_port"),
        })?;
        Some(Self {
            table: text(row, "route_table"),
            bfd: references(row, "bfd").pop(),
            ..route
        })
    }
}

impl Policy {
    pub(super) fn from_row(row: &Row) -> Self {
        let action = text(row, "action");
        let next_hops = if &*action == "reroute" {
            [parse_column(row, "nexthops"), parse_column(row, "nexthop")].concat()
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
            egress_ip_mark: packet_mark(row).zip(egress_ip_object(row)),
        }
    }

    /// Returns `true` if the policy could match this IP family. We can't infer that from the next
    /// hops, since OVN can route IPv4 through an IPv6 address and vice versa.
    pub(crate) fn may_match(&self, is_ipv4: bool) -> bool {
        let (family, other_family) = if is_ipv4 {
            ("ip4", "ip6")
        } else {
            ("ip6", "ip4")
        };
        self.matches.contains(family) || !self.matches.contains(other_family)
    }
}

impl Snat {
    pub(super) fn from_row(row: &Row) -> Option<Self> {
        if &*text(row, "type") == "dnat" {
            return None;
        }
        Some(Self {
            logical_prefix: parse_column(row, "logical_ip").pop()?,
            external_ip: parse_column(row, "external_ip").pop()?,
            has_match: !text(row, "match").is_empty(),
            egress_ip_object: egress_ip_object(row),
        })
    }
}

impl BfdSession {
    pub(super) fn from_row(row: &Row) -> Option<Self> {
        Some(Self {
            port: text(row, "logical_port"),
            peer: parse_column(row, "dst_ip").pop()?,
            is_down: !matches!(&*text(row, "status"), "init" | "up"),
        })
    }
}

fn packet_mark(row: &Row) -> Option<u32> {
    row.string_map("options")
        .ok()?
        .get("pkt_mark")?
        .parse()
        .ok()
}

/// ovnkube names the rows of an EgressIP `OBJECT_NAMESPACE/POD`.
fn egress_ip_object(row: &Row) -> Option<Arc<str>> {
    let ids = row.string_map("external_ids").ok()?;
    let (object, _) = ids.get(NAME)?.split_once('_')?;
    let has_other_owner = ids
        .get(OWNER_TYPE)
        .is_some_and(|owner| &**owner != "EgressIP");
    (!has_other_owner).then(|| object.into())
}

/// Returns the addresses in an `Address_Set` row if it is the OVN-Kubernetes node IP set.
pub(super) fn parse_node_set(row: &Row) -> Option<Vec<IpAddr>> {
    let ids = row.string_map("external_ids").ok()?;
    let has_id =
        |(key, value): &(&str, &str)| ids.get(*key).is_some_and(|found| **found == **value);
    let is_node_set = NODE_SETS
        .iter()
        .any(|required_ids| required_ids.iter().all(has_id));
    if !is_node_set {
        return None;
    }
    Some(parse_column(row, "addresses"))
}

/// Returns the node address in an `Encap` row.
pub(super) fn parse_tunnel_endpoint(row: &Row) -> Option<Vec<IpAddr>> {
    let addresses = parse_column(row, "ip");
    if addresses.is_empty() {
        None
    } else {
        Some(addresses)
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = &self.action;
        let matches = &self.matches;
        let priority = self.priority;
        write!(f, "the {action} policy `{matches}` at priority {priority}")
    }
}

/// Reads a string column, or returns an empty string if it is unset.
fn text(row: &Row, column: &str) -> Arc<str> {
    row.optional_string(column)
        .ok()
        .flatten()
        .unwrap_or_default()
}

/// Reads a string column, or returns `None` if it is unset or empty.
fn non_empty_text(row: &Row, column: &str) -> Option<Arc<str>> {
    let value = text(row, column);
    if value.is_empty() { None } else { Some(value) }
}

fn references(row: &Row, column: &str) -> Vec<Uuid> {
    row.uuids(column).unwrap_or_default()
}

/// Parses each string in a column, skipping invalid values.
fn parse_column<T: FromStr>(row: &Row, column: &str) -> Vec<T> {
    let values = row.strings(column).unwrap_or_default();
    values.iter().filter_map(|text| text.parse().ok()).collect()
}

/// The `external_ids` that identify the node IP address set in newer and older OVN-Kubernetes
/// releases, respectively. The owner type is needed because a namespace's set could have the same
/// name.
pub(crate) const NODE_SETS: [[(&str, &str); 2]; 2] = [
    [(OWNER_TYPE, "ClusterNodeIPs"), NODE_SET_NAME],
    [(OWNER_TYPE, "EgressIP"), NODE_SET_NAME],
];

pub(super) const OWNER_TYPE: &str = "k8s.ovn.org/owner-type";

const NAME: &str = "k8s.ovn.org/name";

pub(super) const NODE_SET_NAME: (&str, &str) = (NAME, "node-ips");
