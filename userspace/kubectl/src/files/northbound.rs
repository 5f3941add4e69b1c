//! What a verdict needs of a northbound database: each node's gateway routers, next hops and meter. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_contract::need::Meter;
use neighsteer_ovn::{
    gateway::network_name,
    rows::{Rows, Table},
    topology::external_ports,
};
use neighsteer_ovsdb::{MonitorRequest, Row, Snapshot, TableRequest, Uuid};

use super::names::Names;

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
    pub(crate) meter: Meter,
}

/// A gateway router's external port.
#[derive(Clone)]
pub(crate) struct Port {
    /// The port's name without the node.
    pub(crate) stem: Arc<str>,
    /// The network's name in Kubernetes.
    pub(crate) network: Arc<str>,
    pub(crate) vlan: Option<u16>,
}

pub(super) fn request() -> MonitorRequest {
    let tables = TABLES.map(|table| {
        let request = TableRequest::new(table.name(), table.columns().iter().copied());
        match table {
            Table::LogicalRouter => request.optional_column("copp"),
            _ => request,
        }
    });
    let request = tables.into_iter().fold(meters(), MonitorRequest::table);
    request.table(TableRequest::new("Copp", ["meters"]))
}

/// The tables of meters, which are alike in both databases.
pub(super) fn meters() -> MonitorRequest {
    MonitorRequest::new()
        .table(TableRequest::new("Meter", ["name", "unit", "bands"]))
        .table(TableRequest::new("Meter_Band", ["rate", "burst_size"]))
}

/// The gateway routers by node. `meters` has the rows that lead from a router to its meter, which a bundle keeps apart.
pub(super) fn by_node(
    snapshot: &Snapshot,
    meters: &Snapshot,
    names: &mut Names,
) -> BTreeMap<String, Routers> {
    let mut rows = Rows::default();
    // Most ports and routes of a large zone are those of other nodes.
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
    let mut nodes = BTreeMap::<String, Routers>::new();
    for port in external_ports(&rows) {
        let Some((stem, node)) = names.split(&port.name) else {
            continue;
        };
        let routers = nodes.entry(node.to_owned()).or_insert_with(|| Routers {
            chassis: port.chassis,
            meter: meter_of(meters, port.router),
            ..Routers::default()
        });
        let physical = names.share(&port.physical);
        routers.ports.entry(physical).or_default().push(Port {
            stem,
            network: names.share(&network_name(port.network.as_deref())),
            vlan: port.vlan,
        });
    }
    for route in rows.routes.values() {
        let port = route.output_port.as_deref();
        let node = port.and_then(|port| nodes.get_mut(names.split(port)?.1));
        if let Some(routers) = node {
            routers.next_hops.extend(route.next_hop.parse::<IpAddr>());
        }
    }
    nodes
}

fn find<'a>(snapshot: &'a Snapshot, table: &str, wanted: Uuid) -> Option<&'a Row> {
    (snapshot.rows(table)).find_map(|(uuid, row)| (uuid == wanted).then_some(row))
}

/// The meter for ARP in a router's `Copp` row. OVN-Kubernetes gives all routers the same row.
fn meter_of(snapshot: &Snapshot, router: Uuid) -> Meter {
    let router = find(snapshot, Table::LogicalRouter.name(), router);
    let Some(Ok(copp)) = router.map(|router| router.uuids("copp")) else {
        return Meter::NotRead;
    };
    let copp = copp.first().and_then(|copp| find(snapshot, "Copp", *copp));
    let name = copp.and_then(|copp| copp.string_map("meters").ok()?.remove("arp"));
    (name.and_then(|name| named_meter(snapshot, &name))).unwrap_or(Meter::Unlimited)
}

/// The meter with this name, if it exists. It counts as not read unless its unit is packets.
pub(super) fn named_meter(snapshot: &Snapshot, name: &str) -> Option<Meter> {
    let has = |row: &Row, column, text: &str| row.string(column).is_ok_and(|found| *found == *text);
    let (_, meter) = (snapshot.rows("Meter")).find(|(_, row)| has(row, "name", name))?;
    let bands = meter.uuids("bands").unwrap_or_default().into_iter();
    let bands = bands
        .filter(|_| has(meter, "unit", "pktps"))
        .filter_map(|band| {
            let band = find(snapshot, "Meter_Band", band)?;
            let number = |column| band.integer(column).ok()?.try_into().ok();
            Some(Meter::Packets {
                rate: number("rate")?,
                burst: number("burst_size")?,
            })
        });
    Some(bands.min_by_key(|band| band.capacity()).unwrap_or_default())
}
