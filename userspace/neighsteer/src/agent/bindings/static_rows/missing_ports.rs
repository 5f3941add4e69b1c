//! Finds the ports that static bindings name and no router has. It only reads.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::constants::is_external_port;

use crate::{
    agent::{
        config::Connection,
        db::{connect::STATIC_MAC_BINDING, oneshot},
    },
    ovsdb::{MonitorRequest, SnapshotError, TableRequest},
    rows::Table,
};

/// External ports of gateway routers that northbound static bindings name, but that no router has. Such a row is of no use,
/// and stops an ovn-northd older than 25.03.
///
/// # Errors
/// If the northbound database does not answer.
pub async fn orphaned_ports(connection: &Connection) -> Result<BTreeSet<Arc<str>>, SnapshotError> {
    let request = MonitorRequest::new()
        .table(TableRequest::new(STATIC_MAC_BINDING, ["logical_port"]))
        .table(TableRequest::new(Table::LogicalRouterPort.name(), ["name"]));
    let snapshot = oneshot::read(connection, request).await?;
    let texts = |table, column| {
        let rows = snapshot.rows(table);
        rows.filter_map(move |(_, row)| row.string(column).ok())
    };
    let ports: BTreeSet<Arc<str>> = texts(Table::LogicalRouterPort.name(), "name").collect();
    let named = texts(STATIC_MAC_BINDING, "logical_port");
    let orphaned = named.filter(|port| is_external_port(port) && !ports.contains(port));
    Ok(orphaned.collect())
}
