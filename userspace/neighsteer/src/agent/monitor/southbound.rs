//! Reads the MAC bindings of bridges that have no mirror. It takes no lock and sends no transaction.
//!
//! This needs a second connection, because the mirrors own the `MAC_Binding` condition of the agent's main one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::task::JoinSet;

use crate::{
    agent::{db::conditions::CoveredPorts, process::watchdog},
    diagnosis::incidents::BindingTable,
    mirror::{BindingRow, COLUMNS, TABLE},
    ovsdb::{
        Client, Event, Monitor, MonitorCondition, MonitorRequest, Options, Remote, TableRequest,
        TlsFiles,
    },
    rows::Database,
    time::Millis,
    topology::BridgeGroup,
};

/// Maximum number of stored rows. Beyond it, the rows of fewer routers are read.
const MAX_ROWS: usize = 20_000;
/// How long no further router's rows are monitored after `MAX_ROWS` was exceeded, in ms: the time until rows age out.
const BACKOFF_MS: u64 = 300_000;

/// A southbound connection with a read-only copy of the `MAC_Binding` rows of routers on bridges that have no mirror.
#[derive(Debug)]
pub(super) struct Southbound {
    client: Client,
    monitor: Monitor,
    /// Aborts the connection's task when it is dropped.
    _task: JoinSet<()>,
    remotes: Vec<Remote>,
    covered: CoveredPorts,
    /// The external ports of all routers whose rows are wanted, the sources' ports first. If the rows of all ports do
    /// not fit into [`MAX_ROWS`], only the first ports are monitored.
    ports: Vec<Arc<str>>,
    /// The external ports in the OVSDB monitor condition that was last requested. Their rows may not have arrived yet.
    requested: BTreeSet<Arc<str>>,
    budget: Budget,
    table: BindingTable,
    overflow: BTreeMap<Arc<str>, usize>,
    is_connected: bool,
}

impl Southbound {
    pub(super) fn connect(remotes: &[Remote], tls: Option<&TlsFiles>) -> Self {
        let table = TableRequest::new(TABLE, COLUMNS).filter(MonitorCondition::AnyOf(Vec::new()));
        let request = MonitorRequest {
            tables: vec![table],
        };
        let (client, monitor, driver) = Client::connect(Options {
            tls: tls.cloned(),
            leader_only: false,
            ..Options::new(remotes.to_vec(), Database::Southbound.name(), request)
        });
        let mut task = JoinSet::new();
        task.spawn(watchdog::task("reading MAC bindings", driver.run()));
        Self {
            client,
            monitor,
            _task: task,
            remotes: remotes.to_vec(),
            covered: CoveredPorts::of(TABLE),
            ports: Vec::new(),
            requested: BTreeSet::new(),
            budget: Budget::default(),
            table: BindingTable::default(),
            overflow: BTreeMap::new(),
            is_connected: false,
        }
    }

    /// The rows of the monitored routers, which may not be all; `None` while the database is disconnected.
    pub(super) fn table(&self) -> Option<&BindingTable> {
        if self.is_connected {
            Some(&self.table)
        } else {
            None
        }
    }

    /// The number of rows that each port had when [`MAX_ROWS`] was exceeded; empty after the backoff.
    pub(super) const fn overflow(&self) -> &BTreeMap<Arc<str>, usize> {
        &self.overflow
    }

    /// Monitors the rows of these groups' routers instead of the former ones, as far as they fit into `MAX_ROWS`.
    pub(super) fn follow(&mut self, groups: &[&BridgeGroup], remotes: &[Remote], now: Millis) {
        if remotes != self.remotes {
            self.remotes = remotes.to_vec();
            self.client.set_remotes(remotes.to_vec());
        }
        let routers = groups
            .iter()
            .map(|group| &group.source)
            .chain(groups.iter().flat_map(|group| &group.followers));
        self.ports = routers
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        self.cover(now);
    }

    /// The next event of the connection. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        match self.monitor.next().await {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }

    pub(super) fn apply(&mut self, event: Event, now: Millis) {
        let (Event::Synced(batch) | Event::Changes(batch)) = event else {
            // The agent's own connection to this database reports the reason.
            self.is_connected = false;
            return;
        };
        self.is_connected = true;
        for change in &batch.changes {
            match change
                .new
                .as_ref()
                .map(|row| BindingRow::parse(change.uuid, row))
            {
                Some(Ok(row)) => self.table.upsert(row),
                _ => self.table.remove(change.uuid),
            }
        }
        if self.covered.reached(batch.conditions) {
            self.table.ports.clone_from(&self.requested);
        } else if self.table.rows() <= MAX_ROWS {
            return;
        }
        self.cover(now);
    }

    /// Recomputes how many routers' rows fit into `MAX_ROWS`, and sets the OVSDB monitor condition to their ports. Does
    /// nothing while a change of the condition is pending.
    fn cover(&mut self, now: Millis) {
        if !self.covered.are_known() {
            return;
        }
        if self.table.rows() > MAX_ROWS {
            self.overflow = self.table.rows_by_port();
        } else if now >= self.budget.frozen_until {
            self.overflow.clear();
        }
        let read = self.table.ports.len();
        self.budget
            .adjust(read, self.table.rows(), self.table.addresses(), now);
        let wanted: BTreeSet<_> = self
            .ports
            .iter()
            .take(self.budget.routers)
            .cloned()
            .collect();
        self.table.ports.retain(|port| wanted.contains(port));
        self.requested.clone_from(&wanted);
        if let Err(error) = self.covered.cover(&self.client, wanted) {
            tracing::error!(%error, "MAC bindings are not monitored");
        }
    }
}

/// The number of routers whose rows fit into [`MAX_ROWS`].
#[derive(Debug, Default)]
struct Budget {
    routers: usize,
    frozen_until: Millis,
}

impl Budget {
    /// Recomputes how many routers to monitor, given that `read` routers have `rows` rows for `addresses` addresses.
    /// Above `MAX_ROWS`, that is at most half of `read`, and does not grow for `BACKOFF_MS`.
    fn adjust(&mut self, read: usize, rows: usize, addresses: usize, now: Millis) {
        // Each further router may have a row for each address. Half of the room is left for new neighbours.
        let fitting = MAX_ROWS / 2 / addresses.max(1);
        if rows > MAX_ROWS {
            self.routers = fitting.min(read / 2);
            self.frozen_until = now.after(BACKOFF_MS);
        } else if now >= self.frozen_until {
            // Step by step: followers may have rows that the routers before them lack.
            self.routers = self.routers.max(fitting.min(read * 8).max(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of routers, out of 500, that are read in the end if each has rows for `addresses` addresses.
    fn settle(budget: &mut Budget, addresses: usize, now: Millis) -> usize {
        for _ in 0..10 {
            let read = budget.routers.min(500);
            budget.adjust(read, read * addresses, addresses * read.min(1), now);
        }
        let read = budget.routers.min(500);
        assert!(read * addresses <= MAX_ROWS);
        read
    }

    #[test]
    fn as_many_of_500_routers_are_read_as_have_room_for_their_rows() {
        let mut budget = Budget::default();
        let read = [10, 500, 10].map(|addresses| settle(&mut budget, addresses, Millis(1)));
        assert_eq!(read, [500, 20, 20]);
        assert_eq!(settle(&mut budget, 10, Millis(1 + BACKOFF_MS)), 500);
        assert_eq!(settle(&mut budget, 100_000, Millis(1 + BACKOFF_MS)), 0);
        assert_eq!(settle(&mut Budget::default(), 500, Millis(1)), 20);
    }
}
