//! Writes the static rows for node IPs to the northbound database.

pub mod orphans;

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    chain,
    clock::Clock,
    state::StateFile,
    writing::{self, Writing},
};
use crate::{
    mirror::Millis,
    ovsdb::{Change, Client, Lock, LockState},
    statics::{
        Mode, Reason, RowWrite, Settings, StaticBindings, StaticRow, Status, TABLE, Target,
        WantedBindings,
    },
};

/// How long to write no rows after an error of the state file.
const STATE_FILE_PAUSE: Duration = Duration::from_secs(5);

/// What static rows wait for.
pub type Done = writing::Done<(), RowWrite, Reason>;

/// The static bindings of this node's gateway routers, and the connection that writes them.
#[derive(Debug)]
pub struct StaticRows {
    writing: Writing<(), RowWrite, Reason>,
    clock: Clock,
    machine: StaticBindings,
    state: StateFile,
    wanted: Vec<Target>,
    connected: bool,
    targeted: bool,
    /// The last error of the state file, and when to try again. Until then, only rows of ports that are gone
    /// are deleted.
    blocked: Option<(String, Instant)>,
    /// Ports with rows that are not ours: they are watched only in case they go, and not recorded for later runs.
    pub(super) guarded: BTreeSet<Arc<str>>,
    /// There may be ports to forget.
    may_forget: bool,
    /// Rows seen since the start that name no port.
    pub(super) bad_rows: u64,
}

impl StaticRows {
    /// No rows yet. Nothing is written while `lock` is not held.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Clock,
        settings: Settings,
        lock: Lock,
        state: StateFile,
    ) -> Self {
        Self {
            writing: Writing::new(client, Some(lock), TABLE),
            clock,
            machine: StaticBindings::new(settings),
            state,
            wanted: Vec::new(),
            connected: true,
            targeted: false,
            blocked: None,
            guarded: BTreeSet::new(),
            may_forget: false,
            bad_rows: 0,
        }
    }

    /// The ports to hand to [`targets`](crate::statics::targets()).
    #[must_use]
    pub fn remembered(&self) -> BTreeSet<Arc<str>> {
        if self.targeted {
            self.machine.remembered()
        } else {
            self.state.static_ports()
        }
    }

    /// The ports that are recorded for later runs.
    fn kept(&self) -> BTreeSet<Arc<str>> {
        let mut ports = self.machine.remembered();
        ports.retain(|port| !self.guarded.contains(port));
        ports
    }

    /// Takes the ports that matter, and what they should hold. The machine hears of new ports once the
    /// monitor covers them.
    pub fn plan(&mut self, targets: Vec<Target>, wanted: Option<&WantedBindings>, mode: Mode) {
        let now = self.now();
        self.machine.set_wanted(wanted, now);
        self.machine.set_mode(mode, now);
        if targets == self.wanted && self.targeted {
            return;
        }
        self.wanted = targets;
        let ports = self.wanted.iter().map(|target| Arc::clone(&target.port));
        if self.writing.cover(ports.collect()) {
            self.apply_targets();
        }
    }

    fn now(&self) -> Millis {
        self.clock.now().at
    }

    fn apply_targets(&mut self) {
        let now = self.now();
        self.machine.set_targets(&self.wanted, now);
        self.targeted = true;
        self.may_forget = true;
        if self.connected {
            self.machine.synced(now);
        }
    }

    /// Takes changed rows of `Static_MAC_Binding`; `conditions` as the monitor's batch says them.
    pub fn apply(&mut self, changes: &[Change], conditions: u64) {
        let now = self.now();
        for change in changes.iter().filter(|change| &*change.table == TABLE) {
            let row = change.new.as_ref();
            match row.map(|row| StaticRow::parse(change.uuid, row)) {
                Some(Ok(row)) => self.machine.upsert(&row, now),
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

    /// The connection stands and every row is known.
    pub fn synced(&mut self) {
        self.connected = true;
        if self.targeted {
            self.machine.synced(self.now());
        }
    }

    /// The connection is lost.
    pub fn disconnected(&mut self) {
        self.connected = false;
        self.machine.disconnected();
    }

    /// Whether the lock is held, and the rows of all targets are known.
    fn may_write(&self) -> bool {
        self.writing.may_write() && self.writing.covered.are_known()
    }

    /// Whether rows that are missing will be written soon, by this agent or the one that has the lock.
    #[must_use]
    pub const fn can_write(&self) -> bool {
        self.connected && self.blocked.is_none()
    }

    /// The addresses for which every follower on a bridge has a row.
    #[must_use]
    pub fn written(&self, bridge: &str) -> BTreeSet<IpAddr> {
        self.machine.written(bridge)
    }

    /// Sends every transaction that is due; none without the lock, and none while the rows of all
    /// targets are not known.
    pub fn pump(&mut self) {
        if !self.may_write() {
            return;
        }
        let now = self.now();
        if self.machine.next_deadline().is_none_or(|due| due > now) {
            self.forget();
            return;
        }
        let take = match self.remember() {
            true => StaticBindings::take_batch,
            // On OVN 23.03 such rows stop northd, and their ports were kept when they were written.
            false => StaticBindings::take_urgent_batch,
        };
        while let Some(batch) = take(&mut self.machine, now) {
            self.writing.send((), batch);
        }
    }

    /// Records the ports on disk before rows are written to them. Returns whether that succeeded.
    fn remember(&mut self) -> bool {
        let now = Instant::now();
        if self.blocked.as_ref().is_some_and(|(_, until)| now < *until) {
            return false;
        }
        if let Err(error) = self.state.set_static_ports(self.kept()) {
            let error = chain(&error);
            tracing::warn!(%error, "no static binding is written: its port could not be kept for later runs");
            self.blocked = Some((error, now + STATE_FILE_PAUSE));
            return false;
        }
        self.blocked = None;
        true
    }

    /// Forgets the ports to which nothing of ours is written any more.
    fn forget(&mut self) {
        if !self.may_forget || !self.is_idle() {
            return;
        }
        self.may_forget = false;
        if let Err(error) = self.state.set_static_ports(self.kept()) {
            tracing::warn!(error = %chain(&error), "ports without static bindings are not forgotten for later runs");
        }
    }

    /// When [`StaticRows::pump`] is due again, if nothing happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.may_write() {
            return None;
        }
        let due = self.clock.instant(self.machine.next_deadline()?);
        let blocked = self.blocked.as_ref().map(|(_, until)| *until);
        Some(blocked.map_or(due, |until| due.max(until)))
    }

    /// The next transaction that is done, or news of the lock. Cancel-safe.
    pub async fn finished(&mut self) -> Done {
        self.writing.finished().await
    }

    /// Tells the machine what became of its batch.
    pub fn settle(&mut self, done: Done) {
        let now = self.now();
        let ((), batch, result) = match done {
            Done::Lock(state) => return self.writing.note_lock(state),
            Done::Batch(finished) => *finished,
        };
        self.may_forget = true;
        let rows = batch.operations.len();
        match result {
            Ok(results) => {
                let missed = batch.missed(&results);
                self.machine.committed(batch.id, &missed, now);
                tracing::info!(rows, missed = missed.len(), "static bindings written");
            }
            Err(error) => {
                tracing::warn!(rows, error = %chain(&error), "static bindings not written");
                self.machine.failed(batch.id, &batch.failure(&error), now);
            }
        }
    }

    /// Whether nothing is left to write for now.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.targeted && self.writing.covered.are_known() && self.machine.is_idle()
    }

    /// A summary of the state.
    #[must_use]
    pub fn status(&self) -> Status {
        self.machine.status(self.now())
    }

    /// What is known of the lock.
    #[must_use]
    pub fn lock_state(&self) -> LockState {
        self.writing.lock_state().unwrap_or_default()
    }

    /// The error of the state file, while it keeps rows from being written.
    #[must_use]
    pub fn state_error(&self) -> Option<&str> {
        self.blocked.as_ref().map(|(error, _)| &**error)
    }
}
