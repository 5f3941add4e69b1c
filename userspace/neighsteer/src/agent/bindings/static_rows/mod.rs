//! Writes the static bindings for node IPs to the northbound database.

pub mod missing_ports;
pub(crate) mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

#[cfg(not(without_released))]
pub use crate::released::static_rows::*;

use self::survey::Survey;
use crate::{
    agent::{
        clock::Clock,
        db::transact::{self, Writing},
        errors::chain,
        state::StateFile,
    },
    ids::Mac,
    ovsdb::{Change, Client, Lock, LockState, Uuid},
    statics::{
        Confirmations, Failovers, InTheWay, Mode, Owner, Reason, RowWrite, Settings,
        StaticBindings, StaticRow, Status, TABLE, Target, WantedBindings,
    },
    time::Millis,
};

/// The most conflicting rows of other programs that the log and `status` list.
const MAX_LISTED_ROWS: usize = 10;

/// A finished transaction of static bindings, or a change of the northbound lock.
pub type Done = transact::Done<(), RowWrite, Reason>;

/// The rows of earlier runs that the northbound database had at the agent's start, or at a later
/// survey.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    /// The ports with rows of ours. Emptied once the state machine has got its targets.
    pub(crate) ports: BTreeSet<Arc<str>>,
    /// The static bindings that an earlier release wrote without our mark in their UUID, with their MACs.
    pub(crate) earlier: BTreeMap<Uuid, Option<Mac>>,
    /// Whether an earlier release's port list in the state file can be emptied once the rows in `earlier` are gone.
    pub(crate) ends_record: bool,
    /// The bridges on which the state of OVN-Kubernetes' own steering was not known; `None` if no
    /// survey has succeeded.
    pub(crate) unknown_gates: Option<BTreeSet<Arc<str>>>,
}

impl From<Survey> for Inherited {
    fn from(survey: Survey) -> Self {
        let earlier = survey.rows.iter().filter(|row| row.owner == Owner::Earlier);
        Self {
            ports: survey.ports(),
            earlier: earlier.map(|row| (row.uuid, row.mac)).collect(),
            ends_record: survey.is_conclusive(),
            unknown_gates: Some(survey::unknown(&survey.gates)),
        }
    }
}

/// The static bindings of this node's gateway routers, and the connection that writes them.
#[derive(Debug)]
pub struct StaticRows {
    writing: Writing<(), RowWrite, Reason>,
    clock: Clock,
    machine: StaticBindings,
    state: StateFile,
    wanted: Vec<Target>,
    connected: bool,
    has_targets: bool,
    /// The name of the lock, until it is requested. That happens only once a transaction may be
    /// needed, so an agent that only observes requests none.
    lock_to_request: Option<String>,
    pub(crate) inherited: Inherited,
    /// The first conflicting rows of other programs, as they were last logged.
    in_the_way: Vec<InTheWay>,
    /// Whether the rows or the plan have changed since the last check for conflicting and inherited
    /// rows.
    is_changed: bool,
    /// How often a row arrived with an unreadable `logical_port` column since the agent's start.
    pub(crate) bad_rows: u64,
}

impl StaticRows {
    /// Starts without known rows. Nothing is written while `lock` is not held.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Clock,
        settings: Settings,
        lock: Lock,
        state: StateFile,
    ) -> Self {
        let writing = Writing::new(client, Some(lock), TABLE);
        Self::from_writer(writing, clock, settings, state)
    }

    /// Like [`new`](Self::new), for the agent: it starts with the `inherited` rows, and requests
    /// the lock only once it may have to write.
    pub(crate) fn of_agent(
        client: Client,
        clock: Clock,
        settings: Settings,
        lock: String,
        state: StateFile,
        inherited: Inherited,
    ) -> Self {
        Self {
            lock_to_request: Some(lock),
            inherited,
            ..Self::from_writer(Writing::new(client, None, TABLE), clock, settings, state)
        }
    }

    fn from_writer(
        writing: Writing<(), RowWrite, Reason>,
        clock: Clock,
        settings: Settings,
        state: StateFile,
    ) -> Self {
        Self {
            writing,
            clock,
            machine: StaticBindings::new(settings),
            state,
            wanted: Vec::new(),
            connected: true,
            has_targets: false,
            lock_to_request: None,
            inherited: Inherited::default(),
            in_the_way: Vec::new(),
            is_changed: false,
            bad_rows: 0,
        }
    }

    /// The ports that have rows of ours or may get some, as input for [`targets`](crate::statics::targets()).
    #[must_use]
    pub fn remembered(&self) -> BTreeSet<Arc<str>> {
        &self.machine.remembered() | &self.inherited.ports
    }

    /// Merges the result of a later survey. Plan again afterwards: it may have found further ports.
    pub(crate) fn inherit(&mut self, mut found: Inherited) {
        for (row, mac) in &found.earlier {
            self.machine.adopt(*row, *mac);
        }
        found.ports.append(&mut self.inherited.ports);
        found.earlier.append(&mut self.inherited.earlier);
        // Another program may have written a row since the survey read it.
        found
            .earlier
            .retain(|row, _| self.machine.owner(*row) != Some(Owner::Foreign));
        self.inherited = found;
        self.is_changed = true;
    }

    /// Sets the router ports, their wanted bindings, and whether rows are written, retained or deleted. New `targets`
    /// take effect once the OVSDB monitor has delivered their rows.
    pub fn plan(&mut self, targets: Vec<Target>, wanted: Option<&WantedBindings>, mode: Mode) {
        let now = self.now();
        self.machine.set_wanted(wanted, now);
        self.machine.set_mode(mode, now);
        self.is_changed = true;
        if targets == self.wanted && self.has_targets {
            return;
        }
        self.wanted = targets;
        let ports = self.wanted.iter().map(|target| Arc::clone(&target.port));
        if self.writing.cover(ports.collect()) {
            self.apply_targets();
        }
    }

    /// Whether any gateway router of this node has a static binding for `ip`, ours or another program's.
    pub(crate) fn has_row(&self, ip: IpAddr) -> bool {
        self.machine.has_row(ip)
    }

    /// Makes the next transaction include the rows of `ip`, without waiting to gather further changes.
    pub(crate) fn expedite(&mut self, ip: IpAddr) {
        self.machine.expedite(ip);
    }

    /// Lets `confirmations` and `failovers` adopt the addresses and MACs of an earlier run's static bindings, if the rows
    /// of all target ports have arrived. Returns whether to plan again.
    pub(crate) fn pass_macs_to(
        &self,
        confirmations: &mut Confirmations,
        failovers: &mut Failovers,
    ) -> bool {
        let are_known = self.connected && self.has_targets && self.writing.covered.are_known();
        let other_mac = |bridge: &str, ip, mac| self.machine.other_mac(bridge, ip, mac);
        are_known && (confirmations.inherit(&self.machine) | failovers.inherit(other_mac))
    }

    fn now(&self) -> Millis {
        self.clock.now().at
    }

    fn apply_targets(&mut self) {
        let now = self.now();
        self.machine.set_targets(&self.wanted, now);
        self.has_targets = true;
        self.inherited.ports.clear();
        self.is_changed = true;
        if self.connected {
            self.machine.synced(now);
        }
    }

    /// Applies changes of `Static_MAC_Binding` rows. `conditions` is the batch's generation of OVSDB monitor
    /// conditions; if it includes the ports of the last `plan`, those targets take effect.
    pub fn apply(&mut self, changes: &[Change], conditions: u64) {
        let now = self.now();
        for change in changes.iter().filter(|change| &*change.table == TABLE) {
            self.is_changed = true;
            if change.old.is_some() {
                // Another program has changed the row, or the row was deleted.
                self.inherited.earlier.remove(&change.uuid);
            }
            let row = change.new.as_ref();
            match row.map(|row| StaticRow::parse(change.uuid, row)) {
                Some(Ok(mut row)) => {
                    if self.inherited.earlier.get(&row.uuid) == Some(&row.mac) {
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
        if self.writing.covered.reached(conditions) {
            self.apply_targets();
        }
    }

    /// Records that the northbound connection is up and its snapshot is applied, so that writing can resume.
    pub fn synced(&mut self) {
        self.connected = true;
        if self.has_targets {
            self.machine.synced(self.now());
        }
    }

    /// Records that the northbound connection is lost. Cached rows stay, and nothing is written until `synced`.
    pub fn disconnected(&mut self) {
        self.connected = false;
        self.machine.disconnected();
    }

    /// Whether the rows of all targets are known, and the lock is held or has not been requested yet.
    fn may_write(&self) -> bool {
        self.writing.may_write() && self.writing.covered.are_known()
    }

    /// Whether the northbound connection is up. The lock does not count: whichever agent holds it writes the rows.
    #[must_use]
    pub const fn can_write(&self) -> bool {
        self.connected
    }

    /// The addresses for which every follower on a bridge has a row.
    #[must_use]
    pub fn written(&self, bridge: &str) -> BTreeSet<IpAddr> {
        self.machine.written(bridge)
    }

    /// Requests the lock when first needed, and sends the due transactions once it is held and all rows are known. When
    /// idle, logs conflicting rows, and clears an obsolete port list in the state file.
    pub fn pump(&mut self) {
        if let Some(lock) = &self.lock_to_request
            && self.machine.may_transact()
        {
            if let Err(error) = self.writing.request_lock(lock) {
                return tracing::error!(%error, "cannot request the northbound lock; no static binding is written");
            }
            self.lock_to_request = None;
        }
        if !self.may_write() {
            return;
        }
        let now = self.now();
        if self.machine.next_deadline().is_some_and(|due| due <= now) {
            while let Some(batch) = self.machine.take_batch(now) {
                self.writing.send((), batch);
            }
        }
        if self.is_changed && self.is_idle() {
            self.is_changed = false;
            self.log_conflicting_rows();
            self.clear_recorded_ports();
        }
    }

    fn log_conflicting_rows(&mut self) {
        let rows = self.in_the_way();
        for row in rows.iter().filter(|row| !self.in_the_way.contains(row)) {
            tracing::warn!(%row, "another program's static binding is in the way");
        }
        self.in_the_way = rows;
    }

    /// The first rows of other programs that keep a follower from getting a node's MAC.
    #[must_use]
    pub fn in_the_way(&self) -> Vec<InTheWay> {
        self.machine.in_the_way().take(MAX_LISTED_ROWS).collect()
    }

    /// Empties an earlier release's port list in the state file once none of its rows is left, so
    /// that later rows are not taken for that release's.
    fn clear_recorded_ports(&mut self) {
        let mut earlier = self.inherited.earlier.keys();
        if !self.inherited.ends_record || earlier.any(|row| self.machine.owner(*row).is_some()) {
            return;
        }
        match self.state.set_static_ports(BTreeSet::new()) {
            Ok(()) => self.inherited.ends_record = false,
            Err(error) => {
                tracing::warn!(error = %chain(&error), "cannot remove the ports of an earlier release from the state file");
            }
        }
    }

    /// When [`StaticRows::pump`] is due again; `None` if nothing is scheduled, or while waiting for the lock or rows.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.may_write() {
            return None;
        }
        Some(self.clock.instant(self.machine.next_deadline()?))
    }

    /// Waits until a transaction finishes or the lock changes. Cancel-safe.
    pub async fn finished(&mut self) -> Done {
        self.writing.finished().await
    }

    /// Passes a transaction's outcome to the state machine, or logs a change of the OVSDB lock.
    pub fn settle(&mut self, done: Done) {
        let now = self.now();
        let ((), batch, result) = match done {
            Done::Lock(state) => return self.writing.note_lock(state),
            Done::Batch(finished) => *finished,
        };
        self.is_changed = true;
        let rows = batch.operations.len();
        match result {
            Ok(results) => {
                let missed = batch.missed(&results);
                self.machine.committed(batch.id, &missed, now);
                let writes = batch.operations.iter().map(|operation| operation.write);
                let deletes = writes
                    .filter(|write| matches!(write, RowWrite::Delete { .. }))
                    .count();
                let inserts = rows - deletes;
                let missed = missed.len();
                tracing::info!(
                    rows,
                    inserts,
                    deletes,
                    missed,
                    "a transaction of static bindings was committed"
                );
            }
            Err(error) => {
                tracing::warn!(rows, error = %chain(&error), "a transaction of static bindings failed");
                self.machine.failed(batch.id, &batch.failure(&error), now);
            }
        }
    }

    /// Whether the rows of all targets are known, and nothing is left to write for now.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.has_targets && self.writing.covered.are_known() && self.machine.is_idle()
    }

    /// The mode, and the counts of target ports, static bindings and transactions, for `neighsteer status`.
    #[must_use]
    pub fn status(&self) -> Status {
        self.machine.status(self.now())
    }

    /// The state of the northbound lock; `Unknown` until the lock is requested.
    #[must_use]
    pub fn lock_state(&self) -> LockState {
        self.writing.lock_state().unwrap_or_default()
    }

    /// Always `None`: rows are written whether or not the state file can be.
    #[must_use]
    #[deprecated(note = "static bindings no longer depend on the state file")]
    pub const fn state_error(&self) -> Option<&str> {
        None
    }
}
