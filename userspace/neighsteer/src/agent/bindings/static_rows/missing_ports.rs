//! A read-only check for static bindings that refer to nonexistent router ports.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::{
    mirroring::statics::TABLE as STATIC_MAC_BINDING,
    model::{constants::is_external_port, rows::monitored::Table},
};
use neighsteer_ovsdb::{
    snapshot::SnapshotError,
    wire::monitor::{MonitorRequest, TableRequest},
};

use crate::agent::{config::Connection, db::oneshot};

/// Returns the gateway router external ports that are referenced by northbound static bindings but
/// don't exist. Such rows are useless, and they halt ovn-northd versions before 25.03.
///
/// # Errors
/// Fails if the northbound database doesn't respond.
pub(crate) async fn orphaned_ports(
    connection: &Connection,
) -> Result<BTreeSet<Arc<str>>, SnapshotError> {
    let request = MonitorRequest::new()
        .table(TableRequest::new(STATIC_MAC_BINDING, ["logical_port"]))
        .table(TableRequest::new(Table::LogicalRouterPort.name(), ["name"]));
    let snapshot = oneshot::read(connection, request).await?;
    let column_values = |table, column| {
        snapshot
            .rows(table)
            .filter_map(move |(_, row)| row.string(column).ok())
    };
    let ports: BTreeSet<Arc<str>> =
        column_values(Table::LogicalRouterPort.name(), "name").collect();
    let binding_ports = column_values(STATIC_MAC_BINDING, "logical_port");
    let orphans = binding_ports.filter(|port| is_external_port(port) && !ports.contains(port));
    Ok(orphans.collect())
}
