//! Recognises the row changes that a pod's start or end causes. They cannot change the topology, and rebuilding it takes
//! time in proportion to networks × nodes.

use super::build::is_mapped;
use crate::{
    model::{
        constants::DEFAULT_INTEGRATION_BRIDGE,
        rows::{Applied, Bridge, LogicalSwitch, Rows, Table},
    },
    ovsdb::{Row, Uuid},
};

/// Like [`Rows::apply`], but returns `Unchanged` if the change only concerns unmonitored ports of a logical switch, or
/// ports of the integration bridge other than patch ports. The row is stored in any case.
///
/// The order of rows does not matter: of a row and the reference to it, the later one counts as a change.
#[doc(hidden)]
pub fn apply_row(rows: &mut Rows, table: Table, uuid: Uuid, row: Option<&Row>) -> Applied {
    let before = relevant(rows, table, uuid);
    match rows.apply(table, uuid, row) {
        Applied::Changed if before != Relevant::All && before == relevant(rows, table, uuid) => {
            Applied::Unchanged
        }
        applied => applied,
    }
}

/// The part of a row that the topology may depend on.
#[derive(PartialEq)]
enum Relevant {
    All,
    Nothing,
    /// A logical switch with only its monitored ports.
    Switch(LogicalSwitch),
    /// The integration bridge with only its patch ports.
    Bridge(Bridge),
}

fn relevant(rows: &Rows, table: Table, uuid: Uuid) -> Relevant {
    let other_bridges_ports = || {
        let bridges = rows.bridges.values();
        let bridges = bridges.filter(|bridge| !is_integration_bridge(rows, bridge));
        bridges.flat_map(|bridge| &bridge.ports)
    };
    // An uplink that is a patch port has its peer looked up on all bridges.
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
    match table {
        _ if rows.unreadable.contains_key(&(table, uuid)) => Relevant::All,
        Table::LogicalSwitch if let Some(switch) = rows.switches.get(&uuid) => {
            let mut switch = switch.clone();
            switch
                .ports
                .retain(|port| rows.switch_ports.contains_key(port));
            Relevant::Switch(switch)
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
            Relevant::Bridge(bridge)
        }
        Table::Port if !is_patch_port(&uuid) && other_bridges_ports().all(|port| *port != uuid) => {
            Relevant::Nothing
        }
        Table::Interface
            if !is_patch(&uuid)
                && other_bridges_ports().all(|port| !interfaces(port).contains(&uuid)) =>
        {
            Relevant::Nothing
        }
        _ => Relevant::All,
    }
}

fn is_integration_bridge(rows: &Rows, bridge: &Bridge) -> bool {
    let mut roots = rows.open_vswitch.values();
    let named = roots.find_map(|row| row.external_ids.get("ovn-bridge"));
    let name = named.map_or(DEFAULT_INTEGRATION_BRIDGE, |name| name);
    *bridge.name == *name && !is_mapped(rows, name)
}
