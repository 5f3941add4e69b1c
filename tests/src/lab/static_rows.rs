//! Reads and writes northbound `Static_MAC_Binding` rows.

use serde_json::{Value, json};

use super::{
    Lab,
    daemon::Daemon,
    error::{LabError, Result},
    masquerade::SUBNETS,
    network::Network,
};

const TABLE: &str = "Static_MAC_Binding";

/// A row of the northbound table `Static_MAC_Binding`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StaticBinding {
    /// The router port.
    pub logical_port: String,
    /// The neighbour's IP address.
    pub ip: String,
    /// The neighbour's MAC address.
    pub mac: String,
    /// Whether the row takes precedence over a learned binding.
    pub override_dynamic_mac: bool,
    /// The row's UUID.
    pub uuid: String,
}

impl StaticBinding {
    fn from_row(row: &Value) -> Option<Self> {
        let text = |column: &str| Some(row[column].as_str()?.to_owned());
        Some(Self {
            logical_port: text("logical_port")?,
            ip: text("ip")?,
            mac: text("mac")?,
            override_dynamic_mac: row["override_dynamic_mac"].as_bool()?,
            // OVSDB encodes a UUID as `["uuid", "…"]`.
            uuid: row["_uuid"].get(1)?.as_str()?.to_owned(),
        })
    }
}

impl Lab {
    /// Returns all rows, sorted by port.
    ///
    /// # Errors
    /// If the northbound database is unreachable.
    pub fn static_bindings(&self) -> Result<Vec<StaticBinding>> {
        let columns = ["_uuid", "logical_port", "ip", "mac", "override_dynamic_mac"];
        let rows = self.with_database(Daemon::Northbound, |northbound| {
            northbound.select(TABLE, json!([]), &columns)
        })?;
        let mut bindings = rows
            .iter()
            .map(|row| {
                StaticBinding::from_row(row).ok_or_else(|| LabError::Unexpected {
                    what: "a Static_MAC_Binding row",
                    text: row.to_string(),
                })
            })
            .collect::<Result<Vec<_>>>()?;
        bindings.sort();
        Ok(bindings)
    }

    /// Inserts a row, simulating another database client.
    ///
    /// # Errors
    /// If the port already has a row for the address.
    pub fn insert_static_binding(&self, port: &str, ip: &str, mac: &str) -> Result<()> {
        self.with_database(Daemon::Northbound, |northbound| {
            northbound.transact(vec![insert(port, ip, mac)]).map(drop)
        })
    }

    /// Deletes all rows for `port`.
    ///
    /// # Errors
    /// If the northbound database is unreachable.
    pub fn delete_static_bindings(&self, port: &str) -> Result<()> {
        self.with_database(Daemon::Northbound, |northbound| {
            northbound
                .transact(vec![json!({"op": "delete", "table": TABLE,
                    "where": [["logical_port", "==", port]]})])
                .map(drop)
        })
    }

    /// Returns the rows that OVN-Kubernetes creates for its masquerade addresses, sorted by port.
    ///
    /// # Errors
    /// If the northbound database is unreachable.
    pub fn masquerade_bindings(&self) -> Result<Vec<StaticBinding>> {
        let mut rows = self.static_bindings()?;
        rows.retain(StaticBinding::is_masquerade);
        Ok(rows)
    }
}

impl StaticBinding {
    /// Returns whether this is one of [`Lab::masquerade_bindings`].
    #[must_use]
    pub fn is_masquerade(&self) -> bool {
        // Any UDN will do, since they all have the same rows.
        SUBNETS
            .iter()
            .flat_map(|subnet| subnet.static_bindings(Network(1)))
            .any(|neighbour| neighbour.ip == self.ip)
    }
}

/// Builds the operation that inserts a static binding.
pub(super) fn insert(port: &str, ip: &str, mac: &str) -> Value {
    json!({"op": "insert", "table": TABLE, "row": {
        "logical_port": port, "ip": ip, "mac": mac, "override_dynamic_mac": true,
    }})
}
