//! An in-memory cache of the monitored tables. It parses each update and reports whether anything
//! relevant changed.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::{Row, RowError, Uuid};

use super::{
    Bridge, DatapathBinding, Interface, LogicalRouter, LogicalRouterPort, LogicalSwitch,
    LogicalSwitchPort, NbGlobal, OpenVSwitch, Port, PortBinding, StaticRoute, typed_rows,
};
use crate::model::rows::monitored::Table;

/// The effect of [`Rows::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A row was added or removed, or a value that the agent reads has changed.
    Changed,
    /// The update didn't affect any value that the agent reads.
    Unchanged,
    /// The row failed to parse and was skipped. Any previous version has been removed.
    Skipped(RowError),
}

/// Parsed rows from every monitored table, keyed by UUID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    /// The `Open_vSwitch` table.
    pub open_vswitch: BTreeMap<Uuid, OpenVSwitch>,
    /// The `Bridge` table.
    pub bridges: BTreeMap<Uuid, Bridge>,
    /// The `Port` table.
    pub ports: BTreeMap<Uuid, Port>,
    /// The `Interface` table.
    pub interfaces: BTreeMap<Uuid, Interface>,
    /// The `NB_Global` table.
    pub nb_global: BTreeMap<Uuid, NbGlobal>,
    /// The `Logical_Router` table.
    pub routers: BTreeMap<Uuid, LogicalRouter>,
    /// The `Logical_Router_Port` table.
    pub router_ports: BTreeMap<Uuid, LogicalRouterPort>,
    /// The `Logical_Router_Static_Route` table.
    pub routes: BTreeMap<Uuid, StaticRoute>,
    /// The `Logical_Switch` table.
    pub switches: BTreeMap<Uuid, LogicalSwitch>,
    /// The `Logical_Switch_Port` table.
    pub switch_ports: BTreeMap<Uuid, LogicalSwitchPort>,
    /// The `Port_Binding` table.
    pub port_bindings: BTreeMap<Uuid, PortBinding>,
    /// The MAC and IP pairs that OVN announces for each router, from `Port_Binding.nat_addresses`.
    /// Empty lists are omitted.
    pub nat_addresses: BTreeMap<Uuid, Vec<(Mac, IpAddr)>>,
    /// The `Datapath_Binding` rows referenced by `port_bindings`.
    pub datapath_bindings: BTreeMap<Uuid, DatapathBinding>,
    /// Errors for rows that failed to parse.
    pub unreadable: BTreeMap<(Table, Uuid), RowError>,
}

impl Rows {
    /// Stores a new or changed row, or removes it if `row` is `None`.
    pub fn apply(&mut self, table: Table, uuid: Uuid, row: Option<&Row>) -> Applied {
        let result = match table {
            Table::OpenVSwitch => put(
                &mut self.open_vswitch,
                uuid,
                row,
                typed_rows::parse_open_vswitch,
            ),
            Table::Bridge => put(&mut self.bridges, uuid, row, typed_rows::parse_bridge),
            Table::Port => put(&mut self.ports, uuid, row, typed_rows::parse_port),
            Table::Interface => put(&mut self.interfaces, uuid, row, typed_rows::parse_interface),
            Table::NbGlobal => put(&mut self.nb_global, uuid, row, typed_rows::parse_nb_global),
            Table::LogicalRouter => put(&mut self.routers, uuid, row, typed_rows::parse_router),
            Table::LogicalRouterPort => put(
                &mut self.router_ports,
                uuid,
                row,
                typed_rows::parse_router_port,
            ),
            Table::StaticRoute => put(&mut self.routes, uuid, row, typed_rows::parse_route),
            Table::LogicalSwitch => put(&mut self.switches, uuid, row, typed_rows::parse_switch),
            Table::LogicalSwitchPort => put(
                &mut self.switch_ports,
                uuid,
                row,
                typed_rows::parse_switch_port,
            ),
            Table::PortBinding => {
                let addresses = row.map(typed_rows::parse_nat_addresses).unwrap_or_default();
                let previous = self.nat_addresses.remove(&uuid).unwrap_or_default();
                let nat_changed = previous != addresses;
                if !addresses.is_empty() {
                    self.nat_addresses.insert(uuid, addresses);
                }
                put(
                    &mut self.port_bindings,
                    uuid,
                    row,
                    typed_rows::parse_port_binding,
                )
                .map(|changed| changed || nat_changed)
            }
            Table::DatapathBinding => put(
                &mut self.datapath_bindings,
                uuid,
                row,
                typed_rows::parse_datapath_binding,
            ),
        };
        match result {
            Ok(changed) => {
                let was_unreadable = self.unreadable.remove(&(table, uuid)).is_some();
                if changed || was_unreadable {
                    Applied::Changed
                } else {
                    Applied::Unchanged
                }
            }
            Err(error) => {
                self.unreadable.insert((table, uuid), error.clone());
                Applied::Skipped(error)
            }
        }
    }
}

/// Stores or removes a row. Returns whether `rows` has changed. A row that cannot be parsed is
/// removed.
fn put<T: PartialEq>(
    rows: &mut BTreeMap<Uuid, T>,
    uuid: Uuid,
    row: Option<&Row>,
    parse: fn(&Row) -> Result<T, RowError>,
) -> Result<bool, RowError> {
    let Some(row) = row else {
        return Ok(rows.remove(&uuid).is_some());
    };
    match parse(row) {
        Ok(new) if rows.get(&uuid) == Some(&new) => Ok(false),
        Ok(new) => {
            rows.insert(uuid, new);
            Ok(true)
        }
        Err(error) => {
            rows.remove(&uuid);
            Err(error)
        }
    }
}
