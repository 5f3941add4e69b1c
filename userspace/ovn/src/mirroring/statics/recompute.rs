//! Computes the required static binding writes from scratch. Used for dry runs and as a cross-check
//! for the state machine.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    ConflictingRow, Mode, RowOperation, Settings, StaticBindings, StaticRow, Target,
    WantedBindings,
    keep_or_delete::{StoredRow, choose_rule, wanted_on_bridge, writes_for_rule},
};
use crate::{base::time::Millis, model::masquerade::Masquerade};

/// Returns the operations that bring every target to its desired state, sorted by port and address.
#[must_use]
pub fn recompute<'a>(
    rows: impl IntoIterator<Item = &'a StaticRow>,
    targets: &[Target],
    wanted: Option<&WantedBindings>,
    mode: Mode,
    masquerade: &Masquerade,
) -> Vec<RowOperation> {
    let mut rows_by_port: BTreeMap<&str, BTreeMap<IpAddr, Vec<StoredRow>>> = BTreeMap::new();
    for row in rows {
        if let Some(ip) = row.ip {
            rows_by_port
                .entry(&*row.port)
                .or_default()
                .entry(ip)
                .or_default()
                .push(row.into());
        }
    }

    let nodes_known = wanted.is_some();
    let mut operations = Vec::new();
    for target in targets {
        let mut rows_by_ip = rows_by_port.remove(&*target.port).unwrap_or_default();
        let bridge = target.bridge.as_ref();
        let bindings = wanted
            .zip(bridge)
            .and_then(|(wanted, bridge)| wanted.bridges.get(bridge));
        // Also visit the wanted addresses that have no row yet.
        for ip in bindings
            .into_iter()
            .flat_map(|bridge| bridge.bindings.keys())
        {
            rows_by_ip.entry(*ip).or_default();
        }

        for (ip, mut rows) in rows_by_ip {
            if masquerade.contains(ip) {
                continue;
            }
            rows.sort();
            let wanted_binding = wanted_on_bridge(bindings, ip);
            let rule = choose_rule(target.treatment, mode, wanted_binding, nodes_known);
            for (write, reason) in writes_for_rule(rule, rows.iter()) {
                operations.push(RowOperation::new(&target.port, ip, write, reason));
            }
        }
    }

    operations.sort();
    operations
}

/// Returns the foreign rows that would prevent a follower from using a node's MAC.
#[must_use]
pub fn conflicting_rows(
    rows: &[StaticRow],
    targets: &[Target],
    wanted: Option<&WantedBindings>,
    mode: Mode,
) -> Vec<ConflictingRow> {
    let mut machine = StaticBindings::new(Settings::default());
    let now = Millis::default();
    machine.set_targets(targets, now);
    machine.set_wanted(wanted, now);
    machine.set_mode(mode, now);
    for row in rows {
        machine.upsert(row, now);
    }
    machine.conflicting_rows().collect()
}
