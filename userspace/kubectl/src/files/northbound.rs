//! Extracts each node's gateway routers, next hops and meter from a northbound database snapshot.
//! This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_contract::need::Setup;
use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_ovn::model::{
    gateway::network_name,
    prefix::Prefix,
    rows::{Rows, monitored::Table},
    topology::external_ports,
};
use neighsteer_ovsdb::{
    snapshot::Snapshot,
    value::Row,
    wire::monitor::{MonitorRequest, TableRequest},
};

use super::names::Interner;

const TABLES: [Table; 5] = [
    Table::LogicalRouter,
    Table::LogicalRouterPort,
    Table::StaticRoute,
    Table::LogicalSwitch,
    Table::LogicalSwitchPort,
];

/// The gateway routers of one node.
#[derive(Clone, Default)]
pub(crate) struct Routers {
    pub(crate) chassis: Arc<str>,
    /// The routers' external ports, by physical network.
    pub(crate) ports: BTreeMap<Arc<str>, Vec<Port>>,
    pub(crate) next_hops: BTreeSet<IpAddr>,
    /// The settings that affect the verdict, such as the gateway mode and the meter's rate.
    pub(crate) setup: Setup,
    /// The subnets of the external ports, each with its VLAN.
    pub(crate) subnets: BTreeSet<(Prefix, Option<u16>)>,
    /// Localnet port counts, keyed by physical network and VLAN.
    pub(crate) localnet_ports: BTreeMap<(Arc<str>, Option<u16>), usize>,
}

impl Routers {
    /// Returns the name of each router's first external port, without the node suffix.
    /// OVN-Kubernetes names that port `rtoe-<router>` ("router to external").
    pub(crate) fn port_prefixes(&self) -> BTreeSet<&str> {
        self.ports
            .values()
            .flatten()
            .map(|port| &*port.name_prefix)
            .filter(|name_prefix| name_prefix.starts_with("rtoe-"))
            .collect()
    }
}

/// A gateway router's external port.
#[derive(Clone)]
pub(crate) struct Port {
    /// The port name without the node suffix.
    pub(crate) name_prefix: Arc<str>,
    /// The network's name in Kubernetes.
    pub(crate) network: Arc<str>,
    pub(crate) vlan: Option<u16>,
}

/// Returns the tables and columns to read from the database file.
pub(super) fn request() -> MonitorRequest {
    let tables = TABLES.map(|table| {
        let request = TableRequest::new(table.name(), table.columns().iter().copied());
        match table {
            Table::LogicalRouter => request.optional_column("copp"),
            Table::StaticRoute => request.optional_column("external_ids"),
            _ => request,
        }
    });
    // Where both requests cover a table, keep the one above, which has more columns.
    let mut request = Meters::request();
    request
        .tables
        .retain(|table| tables.iter().all(|wider| wider.table != table.table));
    tables.into_iter().fold(request, MonitorRequest::table)
}

/// Parses the rows that are needed to find the gateway routers and their next hops.
fn parse_rows(snapshot: &Snapshot) -> Rows {
    let mut rows = Rows::default();
    // In a large zone most ports and routes belong to other nodes, so filter them out early.
    let is_needed = |table, row: &Row| match table {
        Table::LogicalSwitchPort => {
            matches!(row.string("type").as_deref(), Ok("router" | "localnet"))
        }
        Table::StaticRoute => matches!(row.optional_string("output_port"), Ok(Some(_))),
        _ => true,
    };
    for table in TABLES {
        for (uuid, row) in snapshot
            .rows(table.name())
            .filter(|(_, row)| is_needed(table, row))
        {
            rows.apply(table, uuid, Some(row));
        }
    }
    rows
}

/// Groups the gateway routers in `snapshot` by node.
pub(super) fn routers_by_node(
    snapshot: &Snapshot,
    meters: &Meters,
    names: &mut Interner,
) -> BTreeMap<String, Routers> {
    let rows = parse_rows(snapshot);

    // Collect each node's external ports and their subnets.
    let mut nodes = BTreeMap::<String, Routers>::new();
    let mut router_names = BTreeMap::<String, Vec<&str>>::new();
    let cidrs_by_port: BTreeMap<_, _> = rows
        .router_ports
        .values()
        .map(|port| (&port.name, &port.networks))
        .collect();
    for port in external_ports(&rows) {
        let Some((name_prefix, node)) = names.split_port(&port.name) else {
            continue;
        };
        let routers = nodes.entry(node.to_owned()).or_insert_with(|| Routers {
            chassis: port.chassis,
            ..Routers::default()
        });
        let node_router_names = router_names.entry(node.to_owned()).or_default();
        if let Some(router) = rows.routers.get(&port.router) {
            node_router_names.push(&router.name);
        }
        for cidr in cidrs_by_port.get(&port.name).copied().into_iter().flatten() {
            if let Ok(prefix) = cidr.parse::<Prefix>()
                && !is_masquerade(prefix.address)
            {
                routers.subnets.insert((prefix.network(), port.vlan));
            }
        }
        let physical = names.intern(&port.physical);
        routers.ports.entry(physical).or_default().push(Port {
            name_prefix,
            network: names.intern(&network_name(port.network.as_deref())),
            vlan: port.vlan,
        });
    }

    // A route belongs to the node that its output port is named after.
    for route in rows.routes.values() {
        if let Some(port) = route.output_port.as_deref()
            && let Some((_, node)) = names.split_port(port)
            && let Some(routers) = nodes.get_mut(node)
            && let Ok(next_hop) = route.next_hop.parse::<IpAddr>()
        {
            routers.next_hops.insert(next_hop);
        }
    }

    // In a multi-node zone, the database doesn't record which node a localnet network's port is on.
    let is_single_node_zone = nodes.len() == 1;
    // Both maps have the same keys, so their values line up.
    for (routers, router_names) in nodes.values_mut().zip(router_names.into_values()) {
        let addresses: Vec<_> = routers
            .subnets
            .iter()
            .map(|(subnet, _)| subnet.address)
            .collect();
        routers.setup = meters.setup_for_routers(router_names.into_iter(), &addresses);
        if is_single_node_zone {
            routers.localnet_ports = localnet_ports(&rows);
        }
    }
    nodes
}

/// Returns `true` if `address` is in one of the usual masquerade subnets, which are local to each
/// node.
const fn is_masquerade(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => matches!(address.segments(), [0xfd69, 0, 0, 0, ..]),
    }
}

/// Counts the ports on the switches of localnet networks, by physical network and VLAN.
fn localnet_ports(rows: &Rows) -> BTreeMap<(Arc<str>, Option<u16>), usize> {
    let mut ports = BTreeMap::new();
    for switch in rows.switches.values() {
        let topology = switch.external_ids.get("k8s.ovn.org/topology");
        if topology.is_none_or(|topology| &**topology != "localnet") {
            continue;
        }
        for port in switch
            .ports
            .iter()
            .filter_map(|uuid| rows.switch_ports.get(uuid))
        {
            if let Some(physical) = port.options.get("network_name") {
                // Count every port on the switch except the localnet port itself.
                *ports.entry((Arc::clone(physical), port.tag)).or_default() +=
                    switch.ports.len() - 1;
            }
        }
    }
    ports
}
