//! Checks the references between the rows of one file. Each file is one snapshot of a database,
//! whose server keeps these references intact even on a faulty node.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

const SWITCH_DATABASE: &str = "rows/open-vswitch.jsonl";
const NORTHBOUND: &str = "rows/northbound.jsonl";
pub(crate) const ROUTING: &str = "rows/routing.jsonl";
pub(crate) const METERS: &str = "rows/meters.jsonl";

const ROUTER: &str = "Logical_Router";
const ROUTER_PORT: &str = "Logical_Router_Port";
const SWITCH: &str = "Logical_Switch";
const SWITCH_PORT: &str = "Logical_Switch_Port";

/// Columns whose targets are all in the same file, as `(file, table, column)`.
const REFERENCES: [(&str, &str, &str); 8] = [
    (SWITCH_DATABASE, "Bridge", "ports"),
    (SWITCH_DATABASE, "Port", "interfaces"),
    (NORTHBOUND, ROUTER, "ports"),
    (ROUTING, ROUTER, "ports"),
    (ROUTING, ROUTER, "static_routes"),
    (ROUTING, ROUTER, "nat"),
    (METERS, ROUTER, "copp"),
    (METERS, "Meter", "bands"),
];

/// Tables whose rows exist only while a row of the same file refers to them, as
/// `(file, table, owning table, column)`.
const OWNERS: [(&str, &str, &str, &str); 6] = [
    (SWITCH_DATABASE, "Port", "Bridge", "ports"),
    (SWITCH_DATABASE, "Interface", "Port", "interfaces"),
    (NORTHBOUND, ROUTER_PORT, ROUTER, "ports"),
    (NORTHBOUND, SWITCH_PORT, SWITCH, "ports"),
    (ROUTING, ROUTER_PORT, ROUTER, "ports"),
    (METERS, "Meter_Band", "Meter", "bands"),
];

#[derive(Deserialize)]
struct Row {
    table: String,
    uuid: String,
    #[serde(rename = "row")]
    columns: BTreeMap<String, Value>,
}

impl Row {
    /// The strings or UUIDs in a column.
    fn values(&self, column: &str) -> Vec<&str> {
        let Some(datum) = self.columns.get(column) else {
            return Vec::new();
        };
        let items = datum.get(1).and_then(Value::as_array);
        let items = items.map_or(std::slice::from_ref(datum), Vec::as_slice);
        items
            .iter()
            .filter_map(|item| item.get(1).unwrap_or(item).as_str())
            .collect()
    }
}

/// The rows of one file.
pub(crate) struct RowFile(Vec<Row>);

impl RowFile {
    pub(crate) fn parse(content: &[u8]) -> serde_json::Result<Self> {
        let mut rows = Vec::new();
        for row in serde_json::Deserializer::from_slice(content).into_iter::<Row>() {
            let mut row = row?;
            row.columns.retain(|name, _| {
                name == "name" || REFERENCES.iter().any(|(.., column)| column == name)
            });
            rows.push(row);
        }
        Ok(Self(rows))
    }

    pub(crate) fn has_routers(&self) -> bool {
        !self.lacks(ROUTER)
    }

    fn rows(&self, table: &'static str) -> impl Iterator<Item = &Row> {
        self.0.iter().filter(move |row| row.table == table)
    }

    fn lacks(&self, table: &'static str) -> bool {
        self.rows(table).next().is_none()
    }

    fn values(&self, table: &'static str, column: &str) -> BTreeSet<&str> {
        self.rows(table)
            .flat_map(|row| row.values(column))
            .collect()
    }

    /// Whether the rows of the file `name` prove that it had further rows.
    pub(crate) fn contradicts_itself(&self, name: &str) -> bool {
        let uuids: BTreeSet<_> = self.0.iter().map(|row| &*row.uuid).collect();
        let lacks_target = REFERENCES.into_iter().any(|(file, table, column)| {
            file == name && !self.values(table, column).is_subset(&uuids)
        });
        let lacks_owner = OWNERS.into_iter().filter(|(file, ..)| *file == name).any(
            |(_, table, owner, column)| {
                let owned = self.values(owner, column);
                self.rows(table).any(|row| !owned.contains(&*row.uuid))
            },
        );
        // The file has only router and localnet ports, which are those of an external switch.
        let lacks_external_ports = |switch: &Row| {
            let ports = switch.values("ports");
            switch.values("name").concat().starts_with("ext_")
                && !ports.is_empty()
                && !ports.iter().any(|port| uuids.contains(port))
        };
        let lacks_required_row = match name {
            SWITCH_DATABASE => self.lacks("Open_vSwitch"),
            NORTHBOUND => self.lacks("NB_Global") || self.rows(SWITCH).any(lacks_external_ports),
            _ => false,
        };
        lacks_target || lacks_owner || lacks_required_row
    }
}
