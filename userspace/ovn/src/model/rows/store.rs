//! The current rows of the monitored tables.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    Bridge, DatapathBinding, Interface, LogicalRouter, LogicalRouterPort, LogicalSwitch,
    LogicalSwitchPort, NbGlobal, OpenVSwitch, Port, PortBinding, StaticRoute, Table, typed_rows,
};
use crate::{
    ids::Mac,
    ovsdb::{Row, RowError, Uuid},
};

/// The effect of [`Rows::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A row was added or removed, or a value that the agent reads has changed.
    Changed,
    /// No value that the agent reads has changed.
    Unchanged,
    /// The row cannot be parsed. It is left out, and its former version is removed.
    Skipped(RowError),
}

/// The rows of every table that the agent reads, by UUID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    /// Open_vSwitch.
    pub open_vswitch: BTreeMap<Uuid, OpenVSwitch>,
    /// Bridge.
    pub bridges: BTreeMap<Uuid, Bridge>,
    /// Port.
    pub ports: BTreeMap<Uuid, Port>,
    /// Interface.
    pub interfaces: BTreeMap<Uuid, Interface>,
    /// NB_Global.
    pub nb_global: BTreeMap<Uuid, NbGlobal>,
    /// Logical_Router.
    pub routers: BTreeMap<Uuid, LogicalRouter>,
    /// Logical_Router_Port.
    pub router_ports: BTreeMap<Uuid, LogicalRouterPort>,
    /// Logical_Router_Static_Route.
    pub routes: BTreeMap<Uuid, StaticRoute>,
    /// Logical_Switch.
    pub switches: BTreeMap<Uuid, LogicalSwitch>,
    /// Logical_Switch_Port.
    pub switch_ports: BTreeMap<Uuid, LogicalSwitchPort>,
    /// Port_Binding.
    pub port_bindings: BTreeMap<Uuid, PortBinding>,
    /// `nat_addresses` of the Port_Binding rows that have some: what OVN announces for a router, with its MAC.
    pub nat_addresses: BTreeMap<Uuid, Vec<(Mac, IpAddr)>>,
    /// Datapath_Binding, only of the datapaths that `port_bindings` refer to.
    pub datapath_bindings: BTreeMap<Uuid, DatapathBinding>,
    /// The rows that exist but cannot be parsed, each with its error.
    pub unreadable: BTreeMap<(Table, Uuid), RowError>,
}

impl Rows {
    /// Stores a new or changed row, or removes it if `row` is `None`.
    pub fn apply(&mut self, table: Table, uuid: Uuid, row: Option<&Row>) -> Applied {
        let result = match table {
            Table::OpenVSwitch => put(&mut self.open_vswitch, uuid, row, typed_rows::open_vswitch),
            Table::Bridge => put(&mut self.bridges, uuid, row, typed_rows::bridge),
            Table::Port => put(&mut self.ports, uuid, row, typed_rows::port),
            Table::Interface => put(&mut self.interfaces, uuid, row, typed_rows::interface),
            Table::NbGlobal => put(&mut self.nb_global, uuid, row, typed_rows::nb_global),
            Table::LogicalRouter => put(&mut self.routers, uuid, row, typed_rows::router),
            Table::LogicalRouterPort => {
                put(&mut self.router_ports, uuid, row, typed_rows::router_port)
            }
            Table::StaticRoute => put(&mut self.routes, uuid, row, typed_rows::route),
            Table::LogicalSwitch => put(&mut self.switches, uuid, row, typed_rows::switch),
            Table::LogicalSwitchPort => {
                put(&mut self.switch_ports, uuid, row, typed_rows::switch_port)
            }
            Table::PortBinding => {
                let addresses = row.map(typed_rows::nat_addresses).unwrap_or_default();
                let former = self.nat_addresses.remove(&uuid).unwrap_or_default();
                let nat_changed = former != addresses;
                if !addresses.is_empty() {
                    self.nat_addresses.insert(uuid, addresses);
                }
                put(&mut self.port_bindings, uuid, row, typed_rows::port_binding)
                    .map(|changed| changed || nat_changed)
            }
            Table::DatapathBinding => put(
                &mut self.datapath_bindings,
                uuid,
                row,
                typed_rows::datapath_binding,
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
    read: fn(&Row) -> Result<T, RowError>,
) -> Result<bool, RowError> {
    let Some(row) = row else {
        return Ok(rows.remove(&uuid).is_some());
    };
    match read(row) {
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
