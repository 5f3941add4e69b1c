//! Loads the northbound rows needed to compute a pod's path. Pods, Services and address sets change
//! often, so commands take a one-off snapshot rather than having the agent monitor them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use neighsteer_ovsdb::{
    value::{Row, Uuid},
    wire::monitor::{MonitorRequest, TableRequest},
};

use crate::model::{
    constants::NETWORK_KEY,
    prefix::Prefix,
    routes::{self, Routes},
    rows::{StringMap, monitored::Table},
};

const SWITCH_PORT: &str = Table::LogicalSwitchPort.name();
const LOAD_BALANCER: &str = "Load_Balancer";

/// Tables to read, each with a space-separated list of columns. A table's first column must exist
/// in the server's schema; its other columns are optional.
const TABLES: [(&str, &str); 9] = [
    (
        routes::ROUTER,
        "name external_ids ports static_routes policies nat",
    ),
    (routes::PORT, "name networks"),
    (
        routes::ROUTE,
        "ip_prefix nexthop output_port policy route_table bfd",
    ),
    (
        routes::POLICY,
        "priority match action nexthop nexthops chain output_port bfd_sessions",
    ),
    (routes::NAT, "type logical_ip external_ip match"),
    (routes::BFD, "logical_port dst_ip status"),
    (routes::ADDRESS_SET, "name addresses"),
    (SWITCH_PORT, "name addresses external_ids"),
    (LOAD_BALANCER, "name vips external_ids"),
];

/// A snapshot of a zone's northbound database: routers, routes, policies, pods and Services.
#[derive(Clone, Debug, Default)]
pub struct Northbound {
    pub routes: Routes,
    /// Management port addresses, keyed by port name without the `k8s-` prefix.
    pub(super) management: BTreeMap<String, Vec<IpAddr>>,
    /// Service names (`namespace/name`), keyed by address and then network.
    services: BTreeMap<IpAddr, BTreeMap<Network, Arc<str>>>,
    pub(super) address_sets: BTreeMap<Arc<str>, Vec<Prefix>>,
    pods: Vec<Pod>,
}

/// A network's name in OVN, `None` for the default network.
type Network = Option<Arc<str>>;

/// A pod's port on one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// The port name: `NAMESPACE_POD`, with an extra prefix on non-default networks.
    port: Arc<str>,
    /// The network's name in OVN, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The pod's addresses on this network.
    pub addresses: Vec<IpAddr>,
}

impl Northbound {
    /// Builds a request for the data that [`insert`](Self::insert) needs. Columns missing from
    /// older schemas are treated as empty.
    #[must_use]
    pub fn request() -> MonitorRequest {
        let tables = TABLES.into_iter().map(|(table, columns)| {
            let mut columns = columns.split(' ');
            let required_column = columns.next();
            let request = TableRequest::new(table, required_column);
            columns.fold(request, TableRequest::optional_column)
        });
        tables.fold(MonitorRequest::new(), MonitorRequest::table)
    }

    /// Adds a northbound row. Like northd, this ignores invalid addresses.
    pub fn insert(&mut self, table: &str, uuid: Uuid, row: &Row) {
        self.routes.apply(table, uuid, Some(row));
        let column_strings = |column| row.strings(column).unwrap_or_default();
        let external_ids: StringMap = row.string_map("external_ids").unwrap_or_default();
        let name = column_strings("name").pop().unwrap_or_default();
        match table {
            SWITCH_PORT => {
                // Each entry is a MAC followed by IP addresses. Only the IPs are kept.
                let entries = column_strings("addresses").join(" ");
                let addresses = entries
                    .split(' ')
                    .filter_map(|word| word.parse().ok())
                    .collect();
                // A pod whose namespace starts with `k8s-` is not a management port.
                if let Some(suffix) = name.strip_prefix("k8s-")
                    && !external_ids.contains_key("pod")
                {
                    self.management.insert(suffix.to_owned(), addresses);
                } else {
                    self.pods.push(Pod {
                        port: name,
                        network: external_ids.get(NETWORK_KEY).cloned(),
                        addresses,
                    });
                }
            }
            LOAD_BALANCER => {
                let service = external_ids.get("k8s.ovn.org/owner").unwrap_or(&name);
                let network = external_ids
                    .get(NETWORK_KEY)
                    .filter(|network| network.as_ref() != "default");
                for vip in row.string_map("vips").unwrap_or_default().keys() {
                    // A VIP is either `IP:PORT` or a bare IP address.
                    let socket_ip = vip.parse().map(|socket: SocketAddr| socket.ip());
                    if let Ok(ip) = socket_ip.or_else(|_| vip.parse()) {
                        let services = self.services.entry(ip).or_default();
                        services.insert(network.cloned(), Arc::clone(service));
                    }
                }
            }
            routes::ADDRESS_SET => {
                let addresses = column_strings("addresses");
                let prefixes = addresses.iter().filter_map(|text| text.parse().ok());
                self.address_sets.insert(name, prefixes.collect());
            }
            _ => {}
        }
    }

    /// Iterates over pods, meaning all non-management switch ports that have an IP address.
    pub fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !pod.addresses.is_empty())
    }

    /// Looks up a Service by address and returns its network and name. Prefers a match in
    /// `network`.
    pub fn service(&self, address: IpAddr, network: &Network) -> Option<(&Network, &Arc<str>)> {
        let services = self.services.get(&address)?;
        services
            .get_key_value(network)
            .or_else(|| services.first_key_value())
    }
}

impl Pod {
    /// Parses the pod's namespace and name from its port name. Returns `None` if the format isn't
    /// recognised.
    #[must_use]
    pub fn name(&self) -> Option<(&str, &str)> {
        let mut parts = self.port.rsplit('_');
        let name = parts.next()?;
        let namespace = parts.next()?;
        Some((namespace, name))
    }
}
