//! Keeps a read-only copy of the routers' MAC bindings or static bindings. It never takes a lock or
//! sends a transaction.
//!
//! This uses a separate connection, because the agent's writers control these tables' monitor
//! conditions on the main ones.
//!
//! If the rows of all routers do not fit, only some routers are monitored. Healing must see the
//! others too, so it can *watch* a few addresses, whose rows are then read for all routers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_diagnosis::evidence::{BindingTable, StaticTable};
use neighsteer_ovn::{
    base::time::Millis,
    mirroring::{
        mirror::{self, BindingRow},
        statics::{self, StaticRow},
    },
    model::{rows::monitored::Database, topology::BridgeGroup},
};
use neighsteer_ovsdb::{
    client::{Client, Monitor},
    options::Options,
    pending::Event,
    remote::Remote,
    tls::TlsFiles,
    value::{Row, Uuid},
    wire::monitor::{MonitorCondition, MonitorRequest, TableRequest},
};
use tokio::task::JoinSet;

use crate::agent::{db::conditions::CoveredPorts, process::watchdog};

/// Maximum number of cached rows. If this is exceeded, fewer routers are monitored.
const MAX_ROWS: usize = 20_000;
/// How long to wait before monitoring more routers after exceeding `MAX_ROWS`. This matches the
/// time it takes for rows to age out.
const BACKOFF_MS: u64 = 300_000;
/// How much the number of monitored routers may grow in one step.
const MAX_GROWTH_FACTOR: usize = 8;
/// Maximum number of watched addresses.
const MAX_WATCHED: usize = 256;
/// Maximum number of rows that watching may add to [`MAX_ROWS`]. If this is exceeded, as in a
/// database with the routers of many nodes, nothing is watched for [`BACKOFF_MS`].
const MAX_WATCHED_ROWS: usize = MAX_WATCHED * 512;

/// The copy of a table whose rows have a `logical_port` and an `ip`.
pub(super) trait PortRows: Default {
    const DATABASE: Database;
    const TABLE: &str;
    const COLUMNS: &[&str];

    /// Stores a row, or removes it if it is `None` or cannot be read.
    fn set(&mut self, uuid: Uuid, row: Option<&Row>);
    fn rows(&self) -> usize;
    fn addresses(&self) -> usize;
    fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize>;
    /// Records which ports have all their rows in the copy.
    fn set_ports(&mut self, _ports: &BTreeSet<Arc<str>>) {}
}

impl PortRows for BindingTable {
    const DATABASE: Database = Database::Southbound;
    const TABLE: &str = mirror::TABLE;
    const COLUMNS: &[&str] = &mirror::COLUMNS;

    fn set(&mut self, uuid: Uuid, row: Option<&Row>) {
        match row.and_then(|row| BindingRow::parse(uuid, row).ok()) {
            Some(row) => self.upsert(row),
            None => self.remove(uuid),
        }
    }

    fn rows(&self) -> usize {
        self.rows()
    }

    fn addresses(&self) -> usize {
        self.addresses()
    }

    fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
        self.rows_by_port()
    }

    fn set_ports(&mut self, ports: &BTreeSet<Arc<str>>) {
        self.ports.clone_from(ports);
    }
}

impl PortRows for StaticTable {
    const DATABASE: Database = Database::Northbound;
    const TABLE: &str = statics::TABLE;
    const COLUMNS: &[&str] = &statics::COLUMNS;

    fn set(&mut self, uuid: Uuid, row: Option<&Row>) {
        match row.and_then(|row| StaticRow::parse(uuid, row).ok()) {
            Some(row) => self.upsert(row),
            None => self.remove(uuid),
        }
    }

    fn rows(&self) -> usize {
        self.size().0
    }

    fn addresses(&self) -> usize {
        self.size().1
    }

    fn rows_by_port(&self) -> BTreeMap<Arc<str>, usize> {
        self.rows_by_port()
    }
}

/// Reads the `MAC_Binding` rows of the bridges without a mirror.
pub(super) type Southbound = RowReader<BindingTable>;

/// A database connection, and the rows that it has received.
#[derive(Debug)]
pub(super) struct RowReader<T> {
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
    table: T,
    /// The ports whose rows have all arrived.
    loaded_ports: BTreeSet<Arc<str>>,
    rows_at_overflow: BTreeMap<Arc<str>, usize>,
    is_connected: bool,
    watched: Watched,
}

/// The addresses whose rows are read for all routers.
#[derive(Debug, Default)]
struct Watched {
    /// The addresses that healing has asked for.
    wanted: BTreeSet<IpAddr>,
    /// The addresses whose rows have arrived.
    loaded: BTreeSet<IpAddr>,
    /// How many rows were in the table only because of their address, at the last count.
    rows: usize,
    /// Nothing is watched before this time.
    paused_until: Millis,
}

impl<T: PortRows> RowReader<T> {
    pub(super) fn connect(remotes: &[Remote], tls: Option<&TlsFiles>) -> Self {
        // Match no rows until `set_groups` selects the routers.
        let table = TableRequest::new(T::TABLE, T::COLUMNS.iter().copied())
            .filter(MonitorCondition::AnyOf(Vec::new()));
        let request = MonitorRequest {
            tables: vec![table],
        };
        let (client, monitor, driver) = Client::connect(Options {
            tls: tls.cloned(),
            leader_only: false,
            ..Options::new(remotes.to_vec(), T::DATABASE.name(), request)
        });
        let mut task = JoinSet::new();
        task.spawn(watchdog::task("reading MAC bindings", driver.run()));
        Self {
            client,
            monitor,
            _task: task,
            remotes: remotes.to_vec(),
            covered_ports: CoveredPorts::new(T::TABLE),
            candidate_ports: Vec::new(),
            requested_ports: BTreeSet::new(),
            budget: RouterBudget::default(),
            table: T::default(),
            loaded_ports: BTreeSet::new(),
            rows_at_overflow: BTreeMap::new(),
            is_connected: false,
            watched: Watched::default(),
        }
    }

    /// Replaces the watched addresses. This costs nothing while all routers are monitored.
    pub(super) fn watch_addresses(&mut self, mut addresses: BTreeSet<IpAddr>, now: Millis) {
        while addresses.len() > MAX_WATCHED {
            addresses.pop_last();
        }
        if addresses != self.watched.wanted {
            self.watched.wanted = addresses;
            if self.is_capped() {
                self.update_condition(now);
            }
        }
    }

    /// Whether `ip` is watched, and the rows of all routers for it have arrived.
    pub(super) fn has_watched_rows(&self, ip: IpAddr) -> bool {
        self.watched.loaded.contains(&ip)
    }

    const fn is_capped(&self) -> bool {
        self.budget.routers < self.candidate_ports.len()
    }

    /// Returns the cached rows, which may not cover every router, or `None` while disconnected.
    pub(super) fn table(&self) -> Option<&T> {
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
            // The agent's main connection already logs the reason.
            self.is_connected = false;
            return;
        };
        self.is_connected = true;
        for change in &batch.changes {
            self.table.set(change.uuid, change.new.as_ref());
        }
        let requested_rows_arrived = self.covered_ports.on_batch_applied(batch.conditions);
        if requested_rows_arrived {
            self.loaded_ports.clone_from(&self.requested_ports);
            self.table.set_ports(&self.loaded_ports);
            self.watched.loaded = self.covered_ports.addresses().clone();
        }
        if requested_rows_arrived || self.table.rows() > MAX_ROWS + self.watched.rows {
            self.update_condition(now);
        }
    }

    /// Recomputes how many routers fit within `MAX_ROWS` and updates the monitor condition. Does
    /// nothing while an earlier update is pending.
    fn update_condition(&mut self, now: Millis) {
        if !self.covered_ports.has_all_rows() {
            return;
        }
        // The rows of watched addresses must not take the place of routers.
        let rows = if self.watched.loaded.is_empty() {
            self.table.rows()
        } else {
            self.rows_of_monitored_ports().values().sum()
        };
        self.watched.rows = self.table.rows() - rows;
        if self.watched.rows > MAX_WATCHED_ROWS {
            self.watched.paused_until = now.after(BACKOFF_MS);
        }
        if rows > MAX_ROWS {
            self.rows_at_overflow = self.rows_of_monitored_ports();
        } else if now >= self.budget.frozen_until {
            self.rows_at_overflow.clear();
        }
        let router_count = self.loaded_ports.len();
        self.budget
            .adjust(router_count, rows, self.table.addresses(), now);
        let ports: BTreeSet<_> = self
            .candidate_ports
            .iter()
            .take(self.budget.routers)
            .cloned()
            .collect();
        self.loaded_ports.retain(|port| ports.contains(port));
        self.table.set_ports(&self.loaded_ports);
        self.requested_ports.clone_from(&ports);
        let addresses = if self.is_capped() && now >= self.watched.paused_until {
            self.watched.wanted.clone()
        } else {
            BTreeSet::new()
        };
        self.watched.loaded.retain(|ip| addresses.contains(ip));
        let covered = &mut self.covered_ports;
        if let Err(error) = covered.cover_with_addresses(&self.client, ports, addresses) {
            tracing::error!(%error, "cannot monitor the MAC bindings");
        }
    }

    /// The number of rows of each port whose rows are all monitored. This scans every row.
    fn rows_of_monitored_ports(&self) -> BTreeMap<Arc<str>, usize> {
        let mut rows = self.table.rows_by_port();
        rows.retain(|port, _| self.loaded_ports.contains(port));
        rows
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
    use neighsteer_common::ids::Mac;
    use neighsteer_ovsdb::pending::Batch;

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

    const NOW: Millis = Millis(1);

    /// A connection to a server that does not exist, with room for `monitored` of 500 routers.
    fn southbound_with_room_for(monitored: usize, directory: &std::path::Path) -> Southbound {
        let remotes = [Remote::Unix(directory.join("sb.sock"))];
        let mut southbound = Southbound::connect(&remotes, None);
        southbound.candidate_ports = (0..ALL_ROUTERS)
            .map(|router| format!("rtoe-{router}").into())
            .collect();
        southbound.budget = RouterBudget {
            routers: monitored,
            frozen_until: NOW.after(BACKOFF_MS),
        };
        southbound.update_condition(NOW);
        confirm_condition(&mut southbound);
        southbound
    }

    /// Plays the server's answer to the latest condition.
    fn confirm_condition(southbound: &mut Southbound) {
        let batch = Batch {
            changes: Vec::new(),
            conditions: u64::MAX,
        };
        southbound.apply(Event::Changes(batch), NOW);
    }

    #[tokio::test]
    async fn watched_addresses_are_read_for_all_routers_without_displacing_any() {
        let directory = tempfile::tempdir().unwrap();
        let mut southbound = southbound_with_room_for(20, directory.path());
        let addresses: BTreeSet<_> = (1..=50).map(|n| IpAddr::from([10, 0, 0, n])).collect();
        let first = *addresses.first().unwrap();
        southbound.watch_addresses(addresses.clone(), NOW);
        assert_eq!(*southbound.covered_ports.addresses(), addresses);
        assert!(!southbound.has_watched_rows(first));

        let ports = southbound.candidate_ports.clone();
        let rows = ports
            .iter()
            .flat_map(|port| addresses.iter().map(move |ip| (port, *ip)));
        for (number, (port, ip)) in rows.enumerate() {
            let uuid: Uuid = format!("00000000-0000-0000-0000-{number:012}")
                .parse()
                .unwrap();
            southbound.table.upsert(BindingRow {
                uuid,
                port: Arc::clone(port),
                datapath: Uuid::NIL,
                ip,
                ip_text: ip.to_string().into(),
                mac: Some(Mac([2, 0, 0, 0, 0, 1])),
                timestamp: 0,
            });
        }
        confirm_condition(&mut southbound);
        assert!(southbound.has_watched_rows(first));
        assert!(southbound.table.rows() > MAX_ROWS);
        assert_eq!(southbound.table.ports.len(), 20);
        assert!(southbound.rows_at_overflow().is_empty());

        // An unchanged set asks the server for nothing.
        southbound.watch_addresses(addresses, NOW);
        assert!(southbound.covered_ports.has_all_rows());

        southbound.watch_addresses(BTreeSet::new(), NOW);
        assert!(!southbound.has_watched_rows(first));
        assert!(southbound.covered_ports.addresses().is_empty());
    }

    #[tokio::test]
    async fn watching_changes_no_condition_while_all_routers_are_monitored() {
        let directory = tempfile::tempdir().unwrap();
        let mut southbound = southbound_with_room_for(ALL_ROUTERS, directory.path());
        southbound.watch_addresses([IpAddr::from([10, 0, 0, 1])].into(), NOW);
        southbound.update_condition(NOW);
        assert!(southbound.covered_ports.has_all_rows());
        assert!(southbound.covered_ports.addresses().is_empty());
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
