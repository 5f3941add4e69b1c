//! Extracts bridge names from a southbound database snapshot and finds the addresses for which
//! routers have conflicting MACs ("disputes"). This module does no I/O.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_ovn::{
    mirroring::statics::{self, StaticRow},
    model::constants::is_external_port,
};
use neighsteer_ovsdb::{
    snapshot::Snapshot,
    value::Row,
    wire::monitor::{MonitorRequest, TableRequest},
};

use super::{
    names::Interner,
    northbound::{Port, Routers},
};

/// Maximum number of disputed addresses to keep per node.
const MAX_DISPUTES: usize = 32;
/// The physical network name that OVN-Kubernetes uses for the default network.
const DEFAULT_PHYSICAL_NETWORK: &str = "physnet";
/// Maximum number of undisputed addresses to keep per node.
const MAX_UNDISPUTED: usize = 256;

/// The MAC bindings of one node.
#[derive(Default)]
pub(crate) struct Bindings {
    /// Addresses bound to more than one MAC, sorted by descending row count. This puts next hops
    /// first, because most routers have a row for them.
    pub(crate) disputes: Vec<(IpAddr, Vec<Binding>)>,
    /// Number of addresses omitted from `disputes`.
    pub(crate) omitted_disputes: usize,
    /// Addresses bound to a single MAC, sorted the same way.
    pub(crate) undisputed_macs: Vec<(IpAddr, Mac)>,
    /// `ovn-bridge-mappings`, by chassis.
    pub(crate) mappings_by_chassis: Arc<BTreeMap<Arc<str>, Arc<str>>>,
    /// Partial router information from this database, used if the northbound database is missing.
    pub(crate) routers: Routers,
}

impl Bindings {
    /// Splits `addresses` into disputed and undisputed ones, and keeps a limited number of each.
    fn store_addresses(&mut self, addresses: Vec<(IpAddr, Vec<Binding>)>) {
        let (mut disputes, undisputed): (Vec<_>, Vec<_>) = addresses
            .into_iter()
            .partition(|(_, rows)| has_conflicting_macs(rows));
        let undisputed = undisputed
            .iter()
            .filter_map(|(address, rows)| Some((*address, rows.first()?.mac)));
        self.undisputed_macs = undisputed.take(MAX_UNDISPUTED).collect();
        self.omitted_disputes = disputes.len().saturating_sub(MAX_DISPUTES);
        self.disputes = disputes.drain(..).take(MAX_DISPUTES).collect();
    }
}

/// One router's `MAC_Binding` row.
pub(crate) struct Binding {
    /// The router port name without the node suffix.
    pub(crate) name_prefix: Arc<str>,
    pub(crate) mac: Mac,
    /// When OVN last wrote the row, in ms since the epoch, or 0 if unknown.
    pub(crate) written_at_ms: i64,
}

/// Returns the tables and columns to read from the database file.
pub(super) fn request() -> MonitorRequest {
    let dynamic = TableRequest::new("MAC_Binding", ["logical_port", "ip", "mac"]);
    MonitorRequest::new()
        .table(TableRequest::new("Chassis", ["name", "other_config"]))
        .table(TableRequest::new("Datapath_Binding", ["external_ids"]))
        .table(TableRequest::new(statics::TABLE, statics::COLUMNS))
        .table(dynamic.optional_column("timestamp"))
}

/// Groups the MAC bindings in `snapshot` by node.
pub(super) fn bindings_by_node(
    snapshot: &Snapshot,
    names: &mut Interner,
) -> BTreeMap<String, Bindings> {
    let rows = |table| snapshot.rows(table).map(|(_, row)| row);
    let map_value = |row: &Row, column, key| row.string_map(column).ok()?.remove(key);
    let mut nodes = BTreeMap::<String, Bindings>::new();

    // Derive each gateway router's external port from the name of its datapath. The port is named
    // `rtoe-GR_<network>_<node>`, or `rtoe-GR_<node>` on the default network.
    for router in rows("Datapath_Binding").filter_map(|row| map_value(row, "external_ids", "name"))
    {
        let port = format!("rtoe-{router}");
        if is_external_port(&port)
            && let Some((name_prefix, node)) = names.split_port(&port)
        {
            let network = names.intern(name_prefix.strip_prefix("rtoe-GR_").unwrap_or("default"));
            let routers = &mut nodes.entry(node.to_owned()).or_default().routers;
            let ports = routers
                .ports
                .entry(DEFAULT_PHYSICAL_NETWORK.into())
                .or_default();
            ports.push(Port {
                name_prefix,
                network,
                vlan: None,
            });
        }
    }

    let mappings = rows("Chassis").filter_map(|row| {
        let chassis = row.string("name").ok();
        let bridge_mappings = map_value(row, "other_config", "ovn-bridge-mappings")?;
        Some((chassis?, bridge_mappings))
    });
    let mappings = Arc::new(mappings.collect::<BTreeMap<_, _>>());
    let mut addresses_by_node = bindings_by_address(snapshot, names);
    for node in addresses_by_node.keys() {
        // Bundles don't include named router datapaths, so the node may not have an entry yet.
        nodes.entry(node.clone()).or_default();
    }

    // The meter is configured in the northbound database, so assume the default one here.
    let mut meters = Meters::default();
    meters.are_assumed = true;
    for (node, bindings) in &mut nodes {
        let mut addresses = addresses_by_node.remove(node).unwrap_or_default();
        addresses.sort_by_key(|(_, rows)| Reverse(rows.len()));
        let ips: Vec<_> = addresses.iter().map(|(address, _)| *address).collect();
        let no_known_routers = std::iter::empty();
        bindings.routers.setup = meters.setup_for_routers(no_known_routers, &ips);

        bindings.store_addresses(addresses);
        bindings.mappings_by_chassis = Arc::clone(&mappings);
    }
    nodes
}

fn has_conflicting_macs(rows: &[Binding]) -> bool {
    rows.first()
        .is_some_and(|first| rows.iter().any(|row| row.mac != first.mac))
}

/// Groups the MACs that the routers use by node and address. An address that no router of a node
/// has learnt is left out.
fn bindings_by_address(
    snapshot: &Snapshot,
    names: &mut Interner,
) -> BTreeMap<String, Vec<(IpAddr, Vec<Binding>)>> {
    let rows = |table| snapshot.rows(table).map(|(_, row)| row);
    let port_and_address = |row: &Row| -> Option<(Arc<str>, IpAddr)> {
        let port = row.string("logical_port").ok();
        let address = row.string("ip").ok()?.parse().ok()?;
        Some((port?, address))
    };
    let mut learnt = BTreeMap::new();
    for row in rows("MAC_Binding") {
        let mac = row.string("mac").ok().and_then(|mac| mac.parse().ok());
        if let Some((key, mac)) = port_and_address(row).zip(mac) {
            learnt.insert(key, (mac, row.integer("timestamp").unwrap_or(0)));
        }
    }
    let mut in_use = learnt.clone();
    for (uuid, row) in snapshot.rows(statics::TABLE) {
        if let Ok(row) = StaticRow::parse(uuid, row)
            && let Some(key) = row.ip.map(|ip| (Arc::clone(&row.port), ip))
            && let Some(mac) = row.mac_in_use(learnt.get(&key).map(|(mac, _)| *mac))
        {
            in_use.insert(key, (mac, 0));
        }
    }

    let mut addresses = BTreeMap::<_, (bool, Vec<_>)>::new();
    for (key, (mac, written_at_ms)) in in_use {
        let (port, address) = &key;
        if port.contains("rtoe-GR_")
            && let Some((name_prefix, node)) = names.split_port(port)
        {
            let (is_learnt, bindings) =
                addresses.entry((names.intern(node), *address)).or_default();
            *is_learnt |= learnt.contains_key(&key);
            bindings.push(Binding {
                name_prefix,
                mac,
                written_at_ms,
            });
        }
    }
    addresses.retain(|_, (is_learnt, _)| *is_learnt);

    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for ((node, address), (_, bindings)) in addresses {
        nodes
            .entry(node.to_string())
            .or_default()
            .push((address, bindings));
    }
    nodes
}
