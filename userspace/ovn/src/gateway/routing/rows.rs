//! The northbound rows that a pod's path depends on. They change with every pod, so commands read them once, and the
//! agent does not monitor them.

use std::{collections::BTreeMap, fmt, net::IpAddr, net::SocketAddr, sync::Arc};

use crate::{
    ovsdb::{MonitorRequest, Row, TableRequest, Uuid},
    rows::StringMap,
    topology::Prefix,
};

const NETWORK: &str = "k8s.ovn.org/network";

/// The tables and their columns.
const TABLES: [(&str, &str); 8] = [
    (
        "Logical_Router",
        "name external_ids ports static_routes policies nat",
    ),
    ("Logical_Router_Port", "name networks"),
    (
        "Logical_Router_Static_Route",
        "ip_prefix nexthop output_port policy route_table",
    ),
    (
        "Logical_Router_Policy",
        "priority match action nexthop nexthops chain",
    ),
    ("NAT", "type logical_ip external_ip match"),
    ("Logical_Switch_Port", "name addresses external_ids"),
    ("Load_Balancer", "name vips external_ids"),
    ("Address_Set", "name addresses"),
];

/// The logical networks of a zone.
#[derive(Clone, Debug, Default)]
pub struct Northbound {
    pub(super) routers: Vec<Router>,
    pub(super) ports: BTreeMap<Uuid, RouterPort>,
    pub(super) routes: BTreeMap<Uuid, Route>,
    pub(super) policies: BTreeMap<Uuid, Policy>,
    /// Unconditional SNAT rules: the inside prefix and the outside address.
    pub(super) snat: BTreeMap<Uuid, (Prefix, IpAddr)>,
    /// The addresses of management ports, by their names without `k8s-`.
    pub(super) management: BTreeMap<String, Vec<IpAddr>>,
    pub(super) services: BTreeMap<IpAddr, Arc<str>>,
    pub(super) address_sets: BTreeMap<Arc<str>, Vec<Prefix>>,
    pods: Vec<Pod>,
}

/// A pod's port on one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// The port's name: `NAMESPACE_POD`, with a prefix on other networks than the default one.
    port: Arc<str>,
    /// The network's name in OVN, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// Its addresses there.
    pub addresses: Vec<IpAddr>,
}

#[derive(Clone, Debug)]
pub(super) struct Router {
    pub(super) name: Arc<str>,
    pub(super) network: Option<Arc<str>>,
    /// Whether pods' switches are attached to it: the cluster router, or the transit router of a layer-2 network.
    pub(super) is_cluster_router: bool,
    pub(super) ports: Vec<Uuid>,
    pub(super) routes: Vec<Uuid>,
    pub(super) policies: Vec<Uuid>,
    pub(super) nat: Vec<Uuid>,
}

#[derive(Clone, Debug)]
pub(super) struct RouterPort {
    pub(super) name: Arc<str>,
    pub(super) networks: Vec<Prefix>,
}

#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) prefix: Prefix,
    pub(super) is_by_source: bool,
    pub(super) discards: bool,
    pub(super) next_hop: Option<IpAddr>,
    pub(super) output_port: Option<Arc<str>>,
}

#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub(super) priority: i64,
    pub(super) matches: Arc<str>,
    pub(super) action: Arc<str>,
    pub(super) next_hops: Vec<IpAddr>,
}

impl Northbound {
    /// What to read. Columns that an older schema lacks count as empty.
    #[must_use]
    pub fn request() -> MonitorRequest {
        let tables = TABLES.into_iter().map(|(table, columns)| {
            let mut columns = columns.split(' ');
            let request = TableRequest::new(table, columns.next());
            columns.fold(request, TableRequest::optional_column)
        });
        tables.fold(MonitorRequest::new(), MonitorRequest::table)
    }

    /// Adds a row. One with an address that cannot be read is ignored, as northd ignores it.
    pub fn insert(&mut self, table: &str, uuid: Uuid, row: &Row) {
        let text = |column| {
            row.optional_string(column)
                .ok()
                .flatten()
                .unwrap_or_default()
        };
        let texts = |column| row.strings(column).unwrap_or_default();
        let references = |column| row.uuids(column).unwrap_or_default();
        let prefixes = |column| {
            texts(column)
                .iter()
                .filter_map(|it| it.parse().ok())
                .collect()
        };
        let ids: StringMap = row.string_map("external_ids").unwrap_or_default();
        let name = text("name");
        match table {
            "Logical_Router" => self.routers.push(Router {
                name,
                network: ids.get(NETWORK).cloned(),
                is_cluster_router: ids.contains_key("k8s-cluster-router"),
                ports: references("ports"),
                routes: references("static_routes"),
                policies: references("policies"),
                nat: references("nat"),
            }),
            "Logical_Router_Port" => {
                let networks = prefixes("networks");
                self.ports.insert(uuid, RouterPort { name, networks });
            }
            "Logical_Router_Static_Route" if text("route_table").is_empty() => {
                let route = text("ip_prefix").parse().ok().map(|prefix| Route {
                    prefix,
                    is_by_source: &*text("policy") == "src-ip",
                    discards: &*text("nexthop") == "discard",
                    next_hop: text("nexthop").parse().ok(),
                    output_port: Some(text("output_port")).filter(|it| !it.is_empty()),
                });
                self.routes.extend(route.map(|route| (uuid, route)));
            }
            "Logical_Router_Policy" if text("chain").is_empty() => {
                let hops = texts("nexthops").into_iter().chain([text("nexthop")]);
                let policy = Policy {
                    priority: row.integer("priority").unwrap_or_default(),
                    matches: text("match"),
                    action: text("action"),
                    next_hops: hops.filter_map(|it| it.parse().ok()).collect(),
                };
                self.policies.insert(uuid, policy);
            }
            "NAT" if &*text("type") != "dnat" && text("match").is_empty() => {
                let rule = (text("logical_ip").parse().ok()).zip(text("external_ip").parse().ok());
                self.snat.extend(rule.map(|rule| (uuid, rule)));
            }
            "Logical_Switch_Port" => {
                let words = texts("addresses").join(" ");
                let addresses = words.split(' ').filter_map(|it| it.parse().ok()).collect();
                match name
                    .strip_prefix("k8s-")
                    .filter(|_| !ids.contains_key("pod"))
                {
                    Some(suffix) => drop(self.management.insert(suffix.to_owned(), addresses)),
                    None => self.pods.push(Pod {
                        port: name,
                        network: ids.get(NETWORK).cloned(),
                        addresses,
                    }),
                }
            }
            "Load_Balancer" => {
                let service = ids.get("k8s.ovn.org/owner").unwrap_or(&name);
                for vip in row.string_map("vips").unwrap_or_default().keys() {
                    let with_port = vip.parse().map(|it: SocketAddr| it.ip());
                    let ip = with_port.or_else(|_| vip.parse());
                    self.services.extend(ip.map(|ip| (ip, Arc::clone(service))));
                }
            }
            "Address_Set" => drop(self.address_sets.insert(name, prefixes("addresses"))),
            _ => {}
        }
    }

    /// The ports that have addresses, and so belong to pods.
    pub fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !pod.addresses.is_empty())
    }
}

impl Pod {
    /// Its namespace and name. Neither can have an underscore.
    #[must_use]
    pub fn name(&self) -> Option<(&str, &str)> {
        let mut parts = self.port.rsplit('_');
        let name = parts.next()?;
        Some((parts.next()?, name))
    }
}

impl RouterPort {
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.networks.iter().any(|it| it.address == ip)
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, priority) = (&self.action, self.priority);
        write!(
            f,
            "the {action} policy `{}` at priority {priority}",
            self.matches
        )
    }
}
