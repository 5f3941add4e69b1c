//! Filters out row changes caused by pods starting and stopping. These can't affect the topology,
//! and a rebuild costs O(networks × nodes).

use neighsteer_ovsdb::value::{Row, Uuid};

use super::build::is_mapped;
use crate::model::{
    constants::DEFAULT_INTEGRATION_BRIDGE,
    rows::{Applied, Bridge, LogicalSwitch, Rows, monitored::Table},
};

/// Like [`Rows::apply`], but returns `Unchanged` if the update only touches unmonitored logical
/// switch ports or non-patch ports on the integration bridge. The row is stored either way.
///
/// A row and the reference to it may arrive in either order. Whichever arrives second is reported
/// as the change.
pub fn apply_row(rows: &mut Rows, table: Table, uuid: Uuid, row: Option<&Row>) -> Applied {
    let before = relevant_part(rows, table, uuid);
    match rows.apply(table, uuid, row) {
        Applied::Changed
            if before != RelevantPart::All && before == relevant_part(rows, table, uuid) =>
        {
            Applied::Unchanged
        }
        applied => applied,
    }
}

/// The part of a row that the topology may depend on.
#[derive(PartialEq)]
enum RelevantPart {
    All,
    Nothing,
    /// A logical switch with only its monitored ports.
    Switch(LogicalSwitch),
    /// The integration bridge with only its patch ports.
    Bridge(Bridge),
}

fn relevant_part(rows: &Rows, table: Table, uuid: Uuid) -> RelevantPart {
    let non_integration_ports = || {
        rows.bridges
            .values()
            .filter(|bridge| !is_integration_bridge(rows, bridge))
            .flat_map(|bridge| &bridge.ports)
    };
    // Patch ports matter on every bridge, since any of them could be the uplink's peer.
    let is_patch = |uuid: &Uuid| {
        rows.interfaces
            .get(uuid)
            .is_some_and(|row| row.peer.is_some())
    };
    let interfaces = |port: &Uuid| {
        rows.ports
            .get(port)
            .map_or(&[][..], |port| &port.interfaces)
    };
    let is_patch_port = |port: &Uuid| interfaces(port).iter().any(is_patch);
    let is_relevant_port =
        |port: &Uuid| is_patch_port(port) || non_integration_ports().any(|other| other == port);
    let is_relevant_interface = |interface: &Uuid| {
        is_patch(interface)
            || non_integration_ports().any(|port| interfaces(port).contains(interface))
    };
    match table {
        _ if rows.unreadable.contains_key(&(table, uuid)) => RelevantPart::All,
        Table::LogicalSwitch if let Some(switch) = rows.switches.get(&uuid) => {
            let mut switch = switch.clone();
            switch
                .ports
                .retain(|port| rows.switch_ports.contains_key(port));
            RelevantPart::Switch(switch)
        }
        Table::Bridge
            if let Some(bridge) = rows.bridges.get(&uuid)
                && is_integration_bridge(rows, bridge) =>
        {
            let mut bridge = bridge.clone();
            bridge.ports.retain(is_patch_port);
            // ovn-controller records each pod's conntrack zone here.
            bridge
                .external_ids
                .retain(|key, _| !key.starts_with("ct-zone-"));
            RelevantPart::Bridge(bridge)
        }
        Table::Port if !is_relevant_port(&uuid) => RelevantPart::Nothing,
        Table::Interface if !is_relevant_interface(&uuid) => RelevantPart::Nothing,
        _ => RelevantPart::All,
    }
}

fn is_integration_bridge(rows: &Rows, bridge: &Bridge) -> bool {
    let name = rows
        .open_vswitch
        .values()
        .find_map(|row| row.external_ids.get("ovn-bridge"))
        .map_or(DEFAULT_INTEGRATION_BRIDGE, |name| name);
    *bridge.name == *name && !is_mapped(rows, name)
}
