//! Computes the writes from nothing but the rows. This serves a dry run, and checks the state machine.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    InTheWay, Mode, RowOperation, Settings, StaticBindings, StaticRow, Target, WantedBindings,
    keep_or_delete::{Known, decide, rule, wanted_for},
};
use crate::{base::time::Millis, model::masquerade::Masquerade};

/// The operations that would make the rows of all targets what they should be, in order of ports and
/// addresses.
#[must_use]
pub fn recompute<'a>(
    rows: impl IntoIterator<Item = &'a StaticRow>,
    targets: &[Target],
    wanted: Option<&WantedBindings>,
    mode: Mode,
    masquerade: &Masquerade,
) -> Vec<RowOperation> {
    let mut known: BTreeMap<&str, BTreeMap<IpAddr, Vec<Known>>> = BTreeMap::new();
    for row in rows {
        if let Some(ip) = row.ip {
            let rows = known.entry(&*row.port).or_default().entry(ip).or_default();
            rows.push(row.into());
        }
    }
    let mut operations = Vec::new();
    for target in targets {
        let mut rows = known.remove(&*target.port).unwrap_or_default();
        let bridge = target.bridge.as_ref();
        let bindings = wanted
            .zip(bridge)
            .and_then(|(wanted, bridge)| wanted.bridges.get(bridge));
        for ip in bindings
            .into_iter()
            .flat_map(|bridge| bridge.bindings.keys())
        {
            rows.entry(*ip).or_default();
        }
        for (ip, mut rows) in rows {
            if masquerade.contains(ip) {
                continue;
            }
            rows.sort();
            let node = wanted_for(bindings, ip);
            let rule = rule(target.treatment, mode, node, wanted.is_some());
            for (write, reason) in decide(rule, rows.iter()) {
                operations.push(RowOperation::new(&target.port, ip, write, reason));
            }
        }
    }
    operations.sort();
    operations
}

/// The rows of other programs among these that would keep a follower from getting a node's MAC.
#[must_use]
pub fn in_the_way(
    rows: &[StaticRow],
    targets: &[Target],
    wanted: Option<&WantedBindings>,
    mode: Mode,
) -> Vec<InTheWay> {
    let mut machine = StaticBindings::new(Settings::default());
    let now = Millis::default();
    machine.set_targets(targets, now);
    machine.set_wanted(wanted, now);
    machine.set_mode(mode, now);
    for row in rows {
        machine.upsert(row, now);
    }
    machine.in_the_way().collect()
}
