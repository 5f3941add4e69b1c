//! Keeps a read-only copy of the MAC bindings for bridges without a mirror. It never takes a lock
//! or sends a transaction.
//!
//! This uses a separate southbound connection because the mirrors control the `MAC_Binding` monitor
//! condition on the main one.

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

/// Maximum number of cached rows. If this is exceeded, fewer routers are monitored.
const MAX_ROWS: usize = 20_000;
/// How long to wait before monitoring more routers after exceeding `MAX_ROWS`. This matches the
/// time it takes for rows to age out.
const BACKOFF_MS: u64 = 300_000;
/// How much the number of monitored routers may grow in one step.
const MAX_GROWTH_FACTOR: usize = 8;

/// A southbound connection and the `MAC_Binding` rows it has received.
#[derive(Debug)]
pub(super) struct Southbound {
    client: Client,
    monitor: Monitor,
    /// Aborts the connection's task when it is dropped.
    _task: JoinSet<()>,
    remotes: Vec<Remote>,
    /// Tracks whether the server has sent the rows for all requested ports.
    covered_ports: CoveredPorts,
    /// The router external ports we would like to monitor, sources first. Only a prefix of this
    /// list is used if the rows would exceed [`MAX_ROWS`].
    candidate_ports: Vec<Arc<str>>,
    /// The ports in the most recently requested monitor condition. Their rows may not have arrived
    /// yet.
    requested_ports: BTreeSet<Arc<str>>,
    budget: RouterBudget,
    table: BindingTable,
    rows_at_overflow: BTreeMap<Arc<str>, usize>,
    is_connected: bool,
}

impl Southbound {
    pub(super) fn connect(remotes: &[Remote], tls: Option<&TlsFiles>) -> Self {
        // Match no rows until `set_groups` selects the routers.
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
            covered_ports: CoveredPorts::new(TABLE),
            candidate_ports: Vec::new(),
            requested_ports: BTreeSet::new(),
            budget: RouterBudget::default(),
            table: BindingTable::default(),
            rows_at_overflow: BTreeMap::new(),
            is_connected: false,
        }
    }

    /// Returns the cached rows, which may not cover every router, or `None` while disconnected.
    pub(super) fn table(&self) -> Option<&BindingTable> {
        if self.is_connected {
            Some(&self.table)
        } else {
            None
        }
    }

    /// The number of rows that each port had when [`MAX_ROWS`] was exceeded; empty after the
    /// backoff.
    pub(super) const fn rows_at_overflow(&self) -> &BTreeMap<Arc<str>, usize> {
        &self.rows_at_overflow
    }

    /// Switches to monitoring the routers in `groups`, up to the `MAX_ROWS` limit.
    pub(super) fn set_groups(&mut self, groups: &[&BridgeGroup], remotes: &[Remote], now: Millis) {
        if remotes != self.remotes {
            self.remotes = remotes.to_vec();
            self.client.set_remotes(remotes.to_vec());
        }
        let routers = groups
            .iter()
            .map(|group| &group.source)
            .chain(groups.iter().flat_map(|group| &group.followers));
        self.candidate_ports = routers
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        self.update_condition(now);
    }

    /// Waits for the next OVSDB event. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        match self.monitor.next().await {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }

    pub(super) fn apply(&mut self, event: Event, now: Millis) {
        let (Event::Synced(batch) | Event::Changes(batch)) = event else {
            // The agent's main southbound connection already logs the reason.
            self.is_connected = false;
            return;
        };
        self.is_connected = true;
        for change in &batch.changes {
            let new_row = change
                .new
                .as_ref()
                .map(|row| BindingRow::parse(change.uuid, row));
            match new_row {
                Some(Ok(row)) => self.table.upsert(row),
                Some(Err(_)) | None => self.table.remove(change.uuid),
            }
        }
        let requested_rows_arrived = self.covered_ports.on_batch_applied(batch.conditions);
        if requested_rows_arrived {
            self.table.ports.clone_from(&self.requested_ports);
        }
        if requested_rows_arrived || self.table.rows() > MAX_ROWS {
            self.update_condition(now);
        }
    }

    /// Recomputes how many routers fit within `MAX_ROWS` and updates the monitor condition. Does
    /// nothing while an earlier update is pending.
    fn update_condition(&mut self, now: Millis) {
        if !self.covered_ports.has_all_rows() {
            return;
        }
        if self.table.rows() > MAX_ROWS {
            self.rows_at_overflow = self.table.rows_by_port();
        } else if now >= self.budget.frozen_until {
            self.rows_at_overflow.clear();
        }
        let router_count = self.table.ports.len();
        self.budget
            .adjust(router_count, self.table.rows(), self.table.addresses(), now);
        let ports: BTreeSet<_> = self
            .candidate_ports
            .iter()
            .take(self.budget.routers)
            .cloned()
            .collect();
        self.table.ports.retain(|port| ports.contains(port));
        self.requested_ports.clone_from(&ports);
        if let Err(error) = self.covered_ports.cover(&self.client, ports) {
            tracing::error!(%error, "cannot monitor the MAC bindings");
        }
    }
}

/// The number of routers whose rows fit into [`MAX_ROWS`].
#[derive(Debug, Default)]
struct RouterBudget {
    routers: usize,
    /// `routers` may not grow before this time.
    frozen_until: Millis,
}

impl RouterBudget {
    /// Adjusts the router limit based on the current router, row and address counts. If `MAX_ROWS`
    /// is exceeded, the number of routers is at least halved and cannot grow again for
    /// `BACKOFF_MS`.
    fn adjust(&mut self, router_count: usize, rows: usize, addresses: usize, now: Millis) {
        // Assume that every router has a row for every address, and reserve half the capacity for
        // new neighbours.
        let max_routers = MAX_ROWS / 2 / addresses.max(1);
        if rows > MAX_ROWS {
            self.routers = max_routers.min(router_count / 2);
            self.frozen_until = now.after(BACKOFF_MS);
        } else if now >= self.frozen_until {
            // Grow gradually, since additional followers may have rows for addresses we have not
            // seen yet.
            let target = max_routers.min(router_count * MAX_GROWTH_FACTOR).max(1);
            self.routers = self.routers.max(target);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_ROUTERS: usize = 500;
    const ROUNDS_TO_SETTLE: usize = 10;

    /// Simulates 500 routers with `addresses` rows each, and returns how many are monitored once
    /// the budget settles.
    fn settled_router_count(budget: &mut RouterBudget, addresses: usize, now: Millis) -> usize {
        for _ in 0..ROUNDS_TO_SETTLE {
            let router_count = budget.routers.min(ALL_ROUTERS);
            budget.adjust(
                router_count,
                router_count * addresses,
                if router_count == 0 { 0 } else { addresses },
                now,
            );
        }
        let router_count = budget.routers.min(ALL_ROUTERS);
        assert!(router_count * addresses <= MAX_ROWS);
        router_count
    }

    #[test]
    fn budget_limits_routers_to_row_capacity() {
        let mut budget = RouterBudget::default();
        let start = Millis(1);
        assert_eq!(settled_router_count(&mut budget, 10, start), ALL_ROUTERS);
        // With 500 addresses only 20 routers fit, and the limit stays there during the backoff.
        assert_eq!(settled_router_count(&mut budget, 500, start), 20);
        assert_eq!(settled_router_count(&mut budget, 10, start), 20);

        let after_backoff = Millis(1 + BACKOFF_MS);
        assert_eq!(
            settled_router_count(&mut budget, 10, after_backoff),
            ALL_ROUTERS
        );
        // Not even one router's rows fit.
        assert_eq!(settled_router_count(&mut budget, 100_000, after_backoff), 0);

        // A new budget grows to the same limit that the first one shrank to.
        assert_eq!(
            settled_router_count(&mut RouterBudget::default(), 500, start),
            20
        );
    }
}
