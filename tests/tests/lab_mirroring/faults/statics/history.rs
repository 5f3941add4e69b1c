//! Reads an ovsdb-server's transaction log, so that tests can check every commit rather than just
//! the final state.

use std::collections::BTreeMap;

use neighsteer_ovn::mirroring::statics::TABLE as STATIC_MAC_BINDING;
use neighsteer_tests::{database::DatabaseServer, northbound::Gateway};
use serde_json::Value;

/// Every transaction that a server has committed.
pub struct History(Vec<Value>);

/// Reads the server's transaction log.
pub fn history(server: &DatabaseServer) -> History {
    History(server.history().unwrap())
}

/// Returns the UUID and modified columns for each row that changed in `table`. Deleted rows are
/// represented as `null`.
pub fn changes<'a>(
    transaction: &'a Value,
    table: &str,
) -> impl Iterator<Item = (&'a str, &'a Value)> {
    transaction
        .get(table)
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
        .map(|(uuid, row)| (&**uuid, row))
}

impl History {
    /// Returns the transactions that changed static bindings.
    pub fn static_row_transactions(&self) -> Vec<&Value> {
        self.0
            .iter()
            .filter(|transaction| transaction.get(STATIC_MAC_BINDING).is_some())
            .collect()
    }

    /// Counts the static bindings that were ever inserted for `port`.
    pub fn insert_count(&self, port: &str) -> usize {
        self.0
            .iter()
            .flat_map(|transaction| changes(transaction, STATIC_MAC_BINDING))
            .filter(|(_, row)| row["logical_port"] == port)
            .count()
    }

    /// Asserts that rows were only ever inserted for gateway router ports that existed at the time.
    pub fn assert_ports_existed(&self, gateways: &[Gateway]) {
        let mut port_names: BTreeMap<&str, &str> = BTreeMap::new();
        for transaction in &self.0 {
            for (uuid, row) in changes(transaction, "Logical_Router_Port") {
                if let Some(name) = row.get("name").and_then(Value::as_str) {
                    port_names.insert(uuid, name);
                } else if row.is_null() {
                    port_names.remove(uuid);
                }
            }
            for (_, row) in changes(transaction, STATIC_MAC_BINDING) {
                let Some(port) = row.get("logical_port").and_then(Value::as_str) else {
                    continue;
                };
                if gateways.iter().any(|gateway| &*gateway.port == port) {
                    let port_exists = port_names.values().any(|name| *name == port);
                    assert!(port_exists, "row inserted for missing port {port}: {row}");
                }
            }
        }
    }
}
