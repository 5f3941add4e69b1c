//! Each bridge's verdict for `status`, and the reads of OVN's meters that it needs.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::{Load, Meter, Need};
use neighsteer_ovn::node_checks::Meters;
use tokio::task::JoinSet;

use crate::{
    agent::{config::Connection, db::oneshot, errors::chain},
    time::Millis,
    topology::BridgeGroup,
};

/// The pause between two reads of the meters, in ms. Their rates almost never change.
const PAUSE_MS: u64 = 30_000;

/// The inputs of the verdicts. The meters are read only while a bridge is not steered.
#[derive(Debug)]
pub(crate) struct Needs {
    connection: Connection,
    /// The load of each bridge at its last check, without the meter.
    pub(super) loads: BTreeMap<Arc<str>, Load>,
    meters: BTreeMap<Arc<str>, Meter>,
    read: JoinSet<Meters>,
    due: Millis,
}

impl Needs {
    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            connection: connection.clone(),
            loads: BTreeMap::new(),
            meters: BTreeMap::new(),
            read: JoinSet::new(),
            due: Millis::default(),
        }
    }

    /// Stores a finished read of the meters, and starts the next if it is due.
    pub(super) fn poll(&mut self, groups: &[BridgeGroup], now: Millis) {
        if let Some(Ok(meters)) = self.read.try_join_next() {
            let of_group = |group: &BridgeGroup| (Arc::clone(&group.bridge), meters.of(group));
            self.meters = groups.iter().map(of_group).collect();
        }
        let is_steered = |group: &BridgeGroup| {
            let load = self.loads.get(&group.bridge);
            load.is_some_and(|load| load.is_steered == Some(true))
        };
        if now >= self.due && self.read.is_empty() && !groups.iter().all(is_steered) {
            self.due = now.after(PAUSE_MS);
            let connection = self.connection.clone();
            self.read.spawn(async move { read(&connection).await });
        }
    }

    pub(crate) fn verdicts(&self) -> BTreeMap<Arc<str>, Need<String>> {
        let verdicts = self.loads.iter().map(|(bridge, load)| {
            let load = Load {
                meter: self.meters.get(bridge).copied().unwrap_or_default(),
                ..load.clone()
            };
            (Arc::clone(bridge), load.need())
        });
        verdicts.collect()
    }
}

/// Reads the meters. After a failure they are empty, and the verdict says that they were not checked.
pub(crate) async fn read(connection: &Connection) -> Meters {
    let mut meters = Meters::default();
    match oneshot::read(connection, Meters::request()).await {
        Ok(snapshot) => {
            for (table, rows) in &snapshot.tables {
                for (uuid, row) in rows {
                    meters.insert(table, *uuid, row);
                }
            }
        }
        Err(error) => tracing::debug!(error = %chain(&error), "OVN's meters not read"),
    }
    meters
}
