//! Writes the static bindings for node IPs to the northbound database.
//!
//! [`StaticBindings`] is the state machine that decides what to write, and this module does its
//! I/O. A target is a router port whose rows it manages. A foreign row is one that another program
//! wrote. A legacy row ([`Owner::Earlier`]) was written by an earlier release, and is found by a
//! survey, a one-off read of the table.

pub(crate) mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    mirroring::statics::{
        Confirmations, ConflictingRow, Mode, NodeMacs, Owner, Reason, RowWrite, Settings,
        StaticBindings, StaticRow, Status, TABLE, Target, WantedBindings,
    },
};
use neighsteer_ovsdb::{
    cache::Change, client::Client, lock::Lock, lock_state::LockState, value::Uuid,
};

use self::survey::Survey;
use crate::agent::{
    clock::Clock,
    db::transact::{self, TableWriter},
    errors::format_error_chain,
    state::StateFile,
};

/// Maximum number of conflicting foreign rows to show in the log and in `status`.
const MAX_LISTED_ROWS: usize = 10;

/// A completed static binding transaction or a change in the northbound lock state.
/// The first type parameter identifies the state machine that produced the transaction. It is `()`
/// because one state machine serves all bridges.
pub type WriteEvent = transact::WriteEvent<(), RowWrite, Reason>;

/// Rows left in the northbound database by previous runs, found at startup or by a later survey.
#[derive(Debug, Default)]
pub(crate) struct InheritedRows {
    /// Ports where we own rows. Cleared once the state machine has received its targets.
    pub(crate) ports: BTreeSet<Arc<str>>,
    /// Static bindings written by an earlier release without our ownership mark, mapped to their
    /// MACs.
    pub(crate) legacy_rows: BTreeMap<Uuid, Option<Mac>>,
    /// Whether the ports that an earlier release recorded in the state file can be cleared once
    /// the rows in `legacy_rows` are gone.
    pub(crate) may_clear_recorded_ports: bool,
    /// Bridges where we couldn't determine whether OVN-Kubernetes was steering. `None` until a
    /// survey succeeds.
    pub(crate) inconclusive_bridges: Option<BTreeSet<Arc<str>>>,
}

impl From<Survey> for InheritedRows {
    fn from(survey: Survey) -> Self {
        let legacy_rows = survey.rows.iter().filter(|row| row.owner == Owner::Earlier);
        Self {
            ports: survey.ports(),
            legacy_rows: legacy_rows.map(|row| (row.uuid, row.mac)).collect(),
            may_clear_recorded_ports: survey.is_conclusive(),
            inconclusive_bridges: Some(survey::inconclusive_bridges(&survey.ovnkube_feature_gates)),
        }
    }
}

/// Manages the static bindings on this node's gateway routers, along with the connection used to
/// write them.
#[derive(Debug)]
pub struct StaticRows {
    writer: TableWriter<(), RowWrite, Reason>,
    clock: Clock,
    machine: StaticBindings,
    state: StateFile,
    wanted_targets: Vec<Target>,
    connected: bool,
    /// Whether the state machine has received its first set of targets.
    has_targets: bool,
    /// The lock name, if it hasn't been requested yet. The request is deferred until a transaction
    /// may be needed, so an observe-only agent never takes the lock.
    lock_to_request: Option<String>,
    pub(crate) inherited: InheritedRows,
    /// The conflicting foreign rows that were last logged.
    logged_conflicts: Vec<ConflictingRow>,
    /// Whether the rows or the plan have changed since the last check for conflicting and inherited
    /// rows.
    is_dirty: bool,
    /// Number of rows received with an invalid `logical_port` since startup.
    pub(crate) bad_rows: u64,
}

impl StaticRows {
    /// Creates an instance with no known rows. Writes only happen while `lock` is held.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Clock,
        settings: Settings,
        lock: Lock,
        state: StateFile,
    ) -> Self {
        let writer = TableWriter::new(client, Some(lock), TABLE);
        Self::from_writer(writer, clock, settings, state)
    }

    /// Like [`new`](Self::new), but starts from the `inherited` rows and defers requesting the lock
    /// until a write may be needed. Used by the agent.
    pub(crate) fn for_agent(
        client: Client,
        clock: Clock,
        settings: Settings,
        lock: String,
        state: StateFile,
        inherited: InheritedRows,
    ) -> Self {
        let no_lock_yet = None;
        Self {
            lock_to_request: Some(lock),
            inherited,
            ..Self::from_writer(
                TableWriter::new(client, no_lock_yet, TABLE),
                clock,
                settings,
                state,
            )
        }
    }

    fn from_writer(
        writer: TableWriter<(), RowWrite, Reason>,
        clock: Clock,
        settings: Settings,
        state: StateFile,
    ) -> Self {
        Self {
            writer,
            clock,
            machine: StaticBindings::new(settings),
            state,
            wanted_targets: Vec::new(),
            connected: true,
            has_targets: false,
            lock_to_request: None,
            inherited: InheritedRows::default(),
            logged_conflicts: Vec::new(),
            is_dirty: false,
            bad_rows: 0,
        }
    }

    /// Returns the ports where we own or may write rows, for use with
    /// [`targets`](neighsteer_ovn::mirroring::statics::targets()).
    #[must_use]
    pub fn remembered_ports(&self) -> BTreeSet<Arc<str>> {
        &self.machine.remembered_ports() | &self.inherited.ports
    }

    /// Merges in the result of a later survey. The caller should replan afterwards, as new ports
    /// may have been found.
    pub(crate) fn merge_inherited_rows(&mut self, mut surveyed: InheritedRows) {
        for (row, mac) in &surveyed.legacy_rows {
            self.machine.adopt(*row, *mac);
        }
        surveyed.ports.append(&mut self.inherited.ports);
        surveyed.legacy_rows.append(&mut self.inherited.legacy_rows);
        // Another program may have written a row since the survey read it.
        surveyed
            .legacy_rows
            .retain(|row, _| self.machine.owner(*row) != Some(Owner::Foreign));
        self.inherited = surveyed;
        self.is_dirty = true;
    }

    /// Sets the router ports, their wanted bindings, and whether rows are written, retained or
    /// deleted. New `targets` take effect once the OVSDB monitor has delivered their rows.
    pub fn plan(&mut self, targets: Vec<Target>, wanted: Option<&WantedBindings>, mode: Mode) {
        let now = self.now();
        self.machine.set_wanted(wanted, now);
        self.machine.set_mode(mode, now);
        self.is_dirty = true;
        if targets == self.wanted_targets && self.has_targets {
            return;
        }
        self.wanted_targets = targets;
        let ports = self
            .wanted_targets
            .iter()
            .map(|target| Arc::clone(&target.port));
        let are_rows_loaded = self.writer.monitor_ports(ports.collect());
        if are_rows_loaded {
            self.apply_targets();
        }
    }

    /// Returns `true` if any local gateway router has a static binding for `ip`, regardless of who
    /// wrote it.
    pub(crate) fn has_row(&self, ip: IpAddr) -> bool {
        self.machine.has_row(ip)
    }

    /// Whether the rows are current, and none of ours on `bridge` binds `ip` to another MAC.
    pub(crate) fn all_have(&self, bridge: &str, ip: IpAddr, mac: Mac) -> bool {
        self.connected && self.machine.other_mac(bridge, ip, mac).is_none()
    }

    /// Includes the rows for `ip` in the next transaction, skipping the batching delay.
    pub(crate) fn expedite(&mut self, ip: IpAddr) {
        self.machine.expedite(ip);
    }

    /// Seeds `confirmations` and `failovers` with addresses and MACs from a previous run's static
    /// bindings, once the rows for all target ports have arrived. Returns `true` if a replan is
    /// needed.
    pub(crate) fn seed_inherited_macs(
        &self,
        confirmations: &mut Confirmations,
        failovers: &mut NodeMacs,
    ) -> bool {
        let has_all_rows =
            self.connected && self.has_targets && self.writer.covered_ports.has_all_rows();
        if !has_all_rows {
            return false;
        }

        let confirmations_changed = confirmations.inherit(&self.machine);
        // Finds a MAC in our rows that differs from `mac`, which indicates an earlier failover.
        let other_mac = |bridge: &str, ip, mac| self.machine.other_mac(bridge, ip, mac);
        let failovers_changed = failovers.inherit(other_mac);
        confirmations_changed || failovers_changed
    }

    fn now(&self) -> Millis {
        self.clock.now().at
    }

    fn apply_targets(&mut self) {
        let now = self.now();
        self.machine.set_targets(&self.wanted_targets, now);
        self.has_targets = true;
        self.inherited.ports.clear();
        self.is_dirty = true;
        if self.connected {
            self.machine.on_synced(now);
        }
    }

    /// Applies a batch of `Static_MAC_Binding` changes.
    ///
    /// `condition_number` identifies the OVSDB monitor condition under which the server sent the
    /// batch. The last `plan` takes effect once that condition includes all of the plan's ports.
    pub fn apply(&mut self, changes: &[Change], condition_number: u64) {
        let now = self.now();
        for change in changes.iter().filter(|change| &*change.table == TABLE) {
            self.is_dirty = true;
            if change.old.is_some() {
                // Another program has changed the row, or the row was deleted.
                self.inherited.legacy_rows.remove(&change.uuid);
            }
            let row = change.new.as_ref();
            match row.map(|row| StaticRow::parse(change.uuid, row)) {
                Some(Ok(mut row)) => {
                    if self.inherited.legacy_rows.get(&row.uuid) == Some(&row.mac) {
                        row.owner = Owner::Earlier;
                    }
                    self.machine.upsert(&row, now);
                }
                Some(Err(skip)) => {
                    self.bad_rows += 1;
                    tracing::debug!(uuid = %change.uuid, ?skip, "static binding skipped");
                    self.machine.remove(change.uuid, now);
                }
                None => self.machine.remove(change.uuid, now),
            }
        }
        let have_awaited_rows_arrived =
            self.writer.covered_ports.on_batch_applied(condition_number);
        if have_awaited_rows_arrived {
            self.apply_targets();
        }
    }

    /// Resumes writing once the northbound database is connected and its snapshot has been applied.
    pub fn on_synced(&mut self) {
        self.connected = true;
        if self.has_targets {
            self.machine.on_synced(self.now());
        }
    }

    /// Handles a northbound disconnect. Cached rows are kept, but nothing is written until
    /// `on_synced` is called.
    pub fn on_disconnected(&mut self) {
        self.connected = false;
        self.machine.on_disconnect();
    }

    /// Returns `true` if all target rows are loaded and the lock is either held or not yet
    /// requested.
    fn is_ready_to_write(&self) -> bool {
        self.writer.may_write() && self.writer.covered_ports.has_all_rows()
    }

    /// Returns `true` if the northbound database is connected. The lock is ignored, since whichever
    /// agent holds it will write the rows.
    #[must_use]
    pub(crate) const fn can_write(&self) -> bool {
        self.connected
    }

    /// Returns the addresses that have a row on every follower on `bridge`.
    #[must_use]
    pub(crate) fn written_addresses(&self, bridge: &str) -> BTreeSet<IpAddr> {
        self.machine.fully_bound_addresses(bridge)
    }

    /// Requests the lock when it is first needed, then sends any due transactions once it is held
    /// and all rows are loaded.
    ///
    /// When idle, also logs conflicting rows and clears the obsolete port list from the state file.
    pub fn send_due_writes(&mut self) {
        if let Some(lock) = &self.lock_to_request
            && self.machine.may_transact()
        {
            if let Err(error) = self.writer.request_lock(lock) {
                tracing::error!(%error, "cannot request the northbound lock; static bindings cannot be written");
                return;
            }
            self.lock_to_request = None;
        }
        if !self.is_ready_to_write() {
            return;
        }
        let now = self.now();
        if self.machine.next_deadline().is_some_and(|due| due <= now) {
            while let Some(batch) = self.machine.take_batch(now) {
                self.writer.send((), batch);
            }
        }
        if self.is_dirty && self.is_idle() {
            self.is_dirty = false;
            self.log_conflicting_rows();
            self.clear_recorded_ports();
        }
    }

    fn log_conflicting_rows(&mut self) {
        let rows = self.conflicting_rows();
        for row in rows
            .iter()
            .filter(|row| !self.logged_conflicts.contains(row))
        {
            tracing::warn!(%row, "another program's static binding conflicts with ours");
        }
        self.logged_conflicts = rows;
    }

    /// Returns the first few foreign rows that prevent a follower from using a node's MAC.
    #[must_use]
    pub(crate) fn conflicting_rows(&self) -> Vec<ConflictingRow> {
        self.machine
            .conflicting_rows()
            .take(MAX_LISTED_ROWS)
            .collect()
    }

    /// Clears an earlier release's port list from the state file once all its rows are gone, so
    /// that future rows aren't attributed to that release.
    fn clear_recorded_ports(&mut self) {
        if !self.inherited.may_clear_recorded_ports {
            return;
        }
        let still_exists = |row: &Uuid| self.machine.owner(*row).is_some();
        if self.inherited.legacy_rows.keys().any(still_exists) {
            return;
        }
        match self.state.set_static_ports(BTreeSet::new()) {
            Ok(()) => self.inherited.may_clear_recorded_ports = false,
            Err(error) => {
                tracing::warn!(error = %format_error_chain(&error), "cannot remove the ports of an earlier release from the state file");
            }
        }
    }

    /// Returns when [`StaticRows::send_due_writes`] should next run, or `None` if nothing is
    /// scheduled or we are waiting for the lock or rows.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.is_ready_to_write() {
            return None;
        }
        Some(self.clock.instant(self.machine.next_deadline()?))
    }

    /// Waits until a transaction finishes or the lock changes. Cancel-safe.
    pub async fn next_write_event(&mut self) -> WriteEvent {
        self.writer.next_event().await
    }

    /// Reports a transaction result to the state machine, or logs an OVSDB lock change.
    pub fn on_write_event(&mut self, event: WriteEvent) {
        let now = self.now();
        let ((), batch, result) = match event {
            WriteEvent::Lock(state) => return self.writer.log_lock_state(state),
            WriteEvent::Batch(finished) => *finished,
        };
        self.is_dirty = true;
        let rows = batch.operations.len();
        match result {
            Ok(results) => {
                // Operations that matched no row.
                let missed = batch.missed(&results);
                self.machine.on_commit(batch.id, &missed, now);
                let deletes = batch
                    .operations
                    .iter()
                    .map(|operation| operation.write)
                    .filter(|write| matches!(write, RowWrite::Delete { .. }))
                    .count();
                let inserts = rows - deletes;
                let missed = missed.len();
                tracing::info!(
                    rows,
                    inserts,
                    deletes,
                    missed,
                    "a static binding transaction was committed"
                );
            }
            Err(error) => {
                tracing::warn!(rows, error = %format_error_chain(&error), "a static binding transaction failed");
                self.machine
                    .on_failure(batch.id, &batch.failure(&error), now);
            }
        }
    }

    /// Returns `true` if all target rows are loaded and no writes are pending.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.has_targets && self.writer.covered_ports.has_all_rows() && self.machine.is_idle()
    }

    /// Returns the mode and the port, binding and transaction counts shown by `neighsteer status`.
    #[must_use]
    pub fn status(&self) -> Status {
        self.machine.status(self.now())
    }

    /// Returns the northbound lock state, which is `Unknown` until the lock is requested.
    #[must_use]
    pub fn lock_state(&self) -> LockState {
        self.writer.lock_state().unwrap_or_default()
    }
}
