//! Runs one mirror for each bridge. All mirrors share one southbound connection.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use super::obstacle::WriteHealth;
use crate::{
    agent::{
        clock::Clock,
        db::transact::{self, Writing},
        errors::chain,
    },
    ids::Mac,
    mirror::{
        BindingRow, GroupMembers, Mirror, MirrorSet, Mode, NextHopMoved, Reason, RowWrite,
        Settings, Status, TABLE,
    },
    ovsdb::{Change, Client, ErrorKind, Lock, LockState, TransactError},
    time::Now,
    writer::FailureKind,
};

/// A finished transaction of a bridge's mirror, or a change of the southbound lock.
pub type Done = transact::Done<Arc<str>, RowWrite, Reason>;

/// The mirrors of all groups.
#[derive(Debug)]
pub struct Mirrors {
    writing: Writing<Arc<str>, RowWrite, Reason>,
    clock: Clock,
    set: MirrorSet,
    /// How often a row arrived with an unreadable port, IP or MAC since the agent's start.
    pub(crate) bad_rows: u64,
    wanted: BTreeMap<Arc<str>, GroupMembers>,
    /// The input from which a mirror chooses which followers get rows, by bridge. Without an entry,
    /// `GroupMembers::recipients` applies.
    modes: BTreeMap<Arc<str>, Mode>,
    connected: bool,
    grouped: bool,
    /// Whether IPv6 is left alone, as on a DPU: rows of such addresses are neither copied nor compared.
    pub(crate) ipv4_only: bool,
    /// The server's error if it could not store a transaction, until it stores a row or restarts.
    pub(crate) storage_error: Option<String>,
    pub(crate) health: WriteHealth,
}

impl Mirrors {
    /// Starts without mirrors. If `lock` is given, they write only while it is held, because
    /// another agent may mirror for the same chassis.
    #[must_use]
    pub fn new(client: Client, lock: Option<Lock>, clock: Clock, settings: Settings) -> Self {
        Self {
            writing: Writing::new(client, lock, TABLE),
            clock,
            set: MirrorSet::new(settings),
            bad_rows: 0,
            wanted: BTreeMap::new(),
            modes: BTreeMap::new(),
            connected: true,
            grouped: false,
            ipv4_only: false,
            storage_error: None,
            health: WriteHealth::default(),
        }
    }

    /// The current time on the mirrors' clock.
    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    /// Whether the source of any bridge has a row for a neighbour.
    #[must_use]
    pub fn source_knows(&self, ip: IpAddr) -> bool {
        let mut mirrors = self.set.mirrors.values();
        mirrors.any(|mirror| mirror.source_learnt(ip).is_some())
    }

    /// The mirror of a bridge.
    #[must_use]
    pub fn of_bridge(&self, bridge: &str) -> Option<&Mirror> {
        self.set.mirrors.get(bridge)
    }

    pub(crate) fn of_bridge_mut(&mut self, bridge: &str) -> Option<&mut Mirror> {
        self.set.mirrors.get_mut(bridge)
    }

    /// The state of the southbound lock; `None` if no lock is used.
    #[must_use]
    pub fn lock_state(&self) -> Option<LockState> {
        self.writing.lock_state()
    }

    /// Whether the southbound connection is up, and the lock is held or no lock is used.
    pub(crate) fn can_write(&self) -> bool {
        self.connected && self.writing.may_write()
    }

    /// Passes the state of the connection and of the lock to `health`.
    pub(crate) fn update_health(&mut self) {
        self.health
            .set_connection(self.connected, self.writing.may_write());
    }

    /// A transaction that shows whether the server still works for this agent. The inactivity probe would take two
    /// minutes to find that out.
    pub(crate) fn heartbeat(&self) -> impl Future<Output = transact::Heartbeat> + use<> {
        self.writing.heartbeat(TABLE)
    }

    /// Sets the groups to mirror, by bridge. They take effect once their ports' `MAC_Binding` rows have arrived.
    pub fn regroup(&mut self, wanted: BTreeMap<Arc<str>, GroupMembers>) {
        if wanted == self.wanted && self.grouped {
            return;
        }
        self.wanted = wanted;
        self.set.announce_groups(&self.wanted);
        self.apply_modes();
        let ports = self.wanted.values().flat_map(GroupMembers::ports);
        if self.writing.cover(ports.cloned().collect()) {
            self.apply_groups();
        }
    }

    /// Sets, by bridge, the value of `--mirror` and whether packet-ins work.
    #[doc(hidden)]
    pub fn set_modes(&mut self, modes: BTreeMap<Arc<str>, Mode>) {
        self.modes = modes;
        self.apply_modes();
    }

    fn apply_modes(&mut self) {
        for (bridge, mirror) in &mut self.set.mirrors {
            if let Some(mode) = self.modes.get(bridge) {
                mirror.set_mode(mode.clone());
            }
        }
    }

    /// The neighbours that sources have learnt since the last call while followers wait for them, with their bridges.
    pub(crate) fn take_resolved(&mut self) -> Vec<(Arc<str>, IpAddr, Mac)> {
        let mut resolved = Vec::new();
        for (bridge, mirror) in &mut self.set.mirrors {
            for (ip, mac) in mirror.take_resolved() {
                resolved.push((Arc::clone(bridge), ip, mac));
            }
        }
        resolved
    }

    /// The mirrors, each with its bridge.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Arc<str>, &mut Mirror)> {
        self.set.mirrors.iter_mut()
    }

    /// Sets the bridges whose followers use the shared lookup, and the pairs that need a row.
    #[doc(hidden)]
    pub fn set_shared_lookup(&mut self, active: &BTreeSet<Arc<str>>, used: &[(Arc<str>, IpAddr)]) {
        for (bridge, mirror) in &mut self.set.mirrors {
            let pairs = if active.contains(bridge) {
                Some(used)
            } else {
                None
            };
            mirror.set_shared_lookup(pairs, self.clock.now());
        }
    }

    fn apply_groups(&mut self) {
        let now = self.clock.now();
        self.set.set_groups(&self.wanted, now);
        if self.connected {
            for mirror in self.set.mirrors.values_mut() {
                mirror.synced(now);
            }
        }
        self.grouped = true;
    }

    /// Applies changes of `MAC_Binding` rows. `conditions` is the batch's generation of OVSDB monitor conditions; if it
    /// includes the ports of the last `regroup`, those groups take effect.
    pub fn apply(&mut self, changes: &[Change], conditions: u64) {
        let now = self.clock.now();
        for change in changes.iter().filter(|change| &*change.table == TABLE) {
            self.storage_error = None;
            let new = change.new.as_ref();
            let row = match new.map(|row| BindingRow::parse(change.uuid, row)) {
                Some(Ok(row)) if self.ipv4_only && row.ip.is_ipv6() => continue,
                Some(Ok(row)) => {
                    // A row whose MAC cannot be read still occupies its index entry.
                    self.bad_rows += u64::from(row.mac.is_none());
                    Some(row)
                }
                Some(Err(skip)) => {
                    self.bad_rows += 1;
                    tracing::debug!(uuid = %change.uuid, ?skip, "binding skipped");
                    None
                }
                None => None,
            };
            match &row {
                Some(row) => self.set.upsert(row, now),
                None => self.set.remove(change.uuid, now),
            }
        }
        if self.writing.covered.reached(conditions) {
            self.apply_groups();
        }
    }

    /// Records that the southbound connection is up and its snapshot is applied, so that writing can resume.
    pub fn synced(&mut self) {
        self.connected = true;
        let now = self.clock.now();
        if self.grouped {
            for mirror in self.set.mirrors.values_mut() {
                mirror.synced(now);
            }
        }
    }

    /// Records that the southbound connection is lost. Cached rows stay, and nothing is written until `synced`.
    pub fn disconnected(&mut self) {
        self.storage_error = None;
        self.connected = false;
        for mirror in self.set.mirrors.values_mut() {
            mirror.disconnected();
        }
    }

    /// Logs next hops' MAC changes, and sends every transaction that is due; none while a lock is used but not held.
    pub fn pump(&mut self) {
        let now = self.clock.now();
        for (bridge, mirror) in &mut self.set.mirrors {
            for NextHopMoved { ip, macs } in mirror.take_next_hop_moves() {
                let [from, to] = macs;
                tracing::info!(%bridge, %ip, %from, %to, "a next hop's MAC has changed; updating all gateway routers");
            }
        }
        if !self.can_write() {
            for mirror in self.set.mirrors.values_mut() {
                mirror.purge_while_blocked(now);
            }
            return;
        }
        for (bridge, mirror) in &mut self.set.mirrors {
            while let Some(batch) = mirror.take_batch(now) {
                self.writing.send(Arc::clone(bridge), batch);
            }
        }
    }

    /// When [`Mirrors::pump`] is due again; `None` if nothing is scheduled, or while a lock is used but not held.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.writing.may_write() {
            return None;
        }
        let deadlines = self.set.mirrors.values().filter_map(Mirror::next_deadline);
        Some(self.clock.instant(deadlines.min()?))
    }

    /// Waits until a transaction finishes or the lock changes; forever if neither is expected.
    /// Cancel-safe.
    pub async fn finished(&mut self) -> Done {
        self.writing.finished().await
    }

    /// Passes a transaction's outcome to its mirror, or logs a change of the OVSDB lock.
    pub fn settle(&mut self, done: Done) {
        let now = self.clock.now();
        let (bridge, batch, result) = match done {
            Done::Lock(state) => return self.writing.note_lock(state),
            Done::Batch(finished) => *finished,
        };
        let Some(mirror) = self.set.mirrors.get_mut(&bridge) else {
            return;
        };
        let rows = batch.operations.len();
        match result {
            Ok(results) => {
                let missed = batch.missed(&results);
                mirror.committed(batch.id, &missed, now);
                self.health.committed();
                tracing::debug!(%bridge, rows, missed = missed.len(), "a transaction of MAC bindings was committed");
            }
            Err(error) => {
                if let TransactError::Aborted(aborted) = &error
                    && let Some((_, cause)) = aborted.cause()
                    && matches!(cause.kind, ErrorKind::InputOutput | ErrorKind::NoResources)
                {
                    self.storage_error = Some(cause.to_string());
                }
                tracing::warn!(%bridge, rows, error = %chain(&error), "a transaction of MAC bindings failed");
                let failure = batch.failure(&error);
                if matches!(
                    failure.kind,
                    FailureKind::Refused | FailureKind::Unavailable
                ) {
                    self.health.refused(chain(&error));
                }
                mirror.failed(batch.id, &failure, now);
            }
        }
    }

    /// The mirrors' states by bridge.
    #[must_use]
    pub fn status(&self) -> BTreeMap<String, Status> {
        let now = self.clock.now();
        self.set
            .mirrors
            .iter()
            .map(|(bridge, mirror)| (bridge.to_string(), mirror.status(now)))
            .collect()
    }
}
