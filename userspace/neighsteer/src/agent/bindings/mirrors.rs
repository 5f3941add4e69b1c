//! Drives the per-bridge mirrors, which copy the source's MAC bindings to its followers. All
//! mirrors share one southbound connection.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Now,
    mirroring::{
        mirror::{
            BindingRow, GroupMembers, Mirror, MirrorSet, Mode, NextHopMoved, Reason, RowWrite,
            Settings, Status, TABLE,
        },
        writer::FailureKind,
    },
};
use neighsteer_ovsdb::{
    cache::Change, client::Client, error::TransactError, lock::Lock, lock_state::LockState,
    wire::outcome::ErrorKind,
};

use super::obstacle::WriteHealth;
use crate::agent::{
    clock::Clock,
    db::transact::{self, TableWriter},
    errors::format_error_chain,
};

/// A completed mirror transaction or a change in the southbound lock state.
pub type WriteEvent = transact::WriteEvent<Arc<str>, RowWrite, Reason>;

/// The mirrors for all bridge groups.
#[derive(Debug)]
pub struct Mirrors {
    writer: TableWriter<Arc<str>, RowWrite, Reason>,
    clock: Clock,
    set: MirrorSet,
    /// Number of rows received with an invalid port, IP or MAC since startup.
    pub(crate) bad_rows: u64,
    /// The groups from the last `set_groups`, which may still be waiting for their rows.
    desired_groups: BTreeMap<Arc<str>, GroupMembers>,
    /// Per-bridge settings that determine which followers receive rows. Bridges without an entry
    /// use `GroupMembers::recipients`.
    modes: BTreeMap<Arc<str>, Mode>,
    connected: bool,
    /// Whether the mirrors have received their first set of groups.
    has_groups: bool,
    /// If set (on a DPU, for example), IPv6 rows are neither copied nor compared.
    pub(crate) ipv4_only: bool,
    /// The error from a transaction the server failed to persist. Cleared when the server stores a
    /// row or restarts.
    pub(crate) storage_error: Option<String>,
    pub(crate) health: WriteHealth,
}

impl Mirrors {
    /// Creates an empty set of mirrors. If `lock` is provided, writes only happen while it is held,
    /// since another agent may be mirroring for the same chassis.
    #[must_use]
    pub fn new(client: Client, lock: Option<Lock>, clock: Clock, settings: Settings) -> Self {
        Self {
            writer: TableWriter::new(client, lock, TABLE),
            clock,
            set: MirrorSet::new(settings),
            bad_rows: 0,
            desired_groups: BTreeMap::new(),
            modes: BTreeMap::new(),
            connected: true,
            has_groups: false,
            ipv4_only: false,
            storage_error: None,
            health: WriteHealth::default(),
        }
    }

    /// The current time on the mirrors' clock.
    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns `true` if the source on any bridge has a row for `ip`.
    #[must_use]
    pub(crate) fn source_has_binding(&self, ip: IpAddr) -> bool {
        self.set
            .mirrors
            .values()
            .any(|mirror| mirror.source_row_timestamp(ip).is_some())
    }

    /// Returns the mirror for `bridge`.
    #[must_use]
    pub fn for_bridge(&self, bridge: &str) -> Option<&Mirror> {
        self.set.mirrors.get(bridge)
    }

    /// Like [`for_bridge`](Self::for_bridge), to pass the mirror decisions and requests.
    pub fn for_bridge_mut(&mut self, bridge: &str) -> Option<&mut Mirror> {
        self.set.mirrors.get_mut(bridge)
    }

    /// Returns the southbound lock state, or `None` if locking is not used.
    #[must_use]
    pub fn lock_state(&self) -> Option<LockState> {
        self.writer.lock_state()
    }

    /// Returns `true` if the southbound database is connected and the lock, if any, is held.
    pub(crate) fn can_write(&self) -> bool {
        self.connected && self.writer.may_write()
    }

    /// Updates `health` with the current connection and lock state.
    pub(crate) fn update_health(&mut self) {
        self.health
            .set_connection(self.connected, self.writer.may_write());
    }

    /// Runs a transaction to check that the server is still serving this agent. The inactivity
    /// probe would take two minutes to detect a failure.
    pub(crate) fn heartbeat(&self) -> impl Future<Output = transact::Heartbeat> + use<> {
        self.writer.heartbeat(TABLE)
    }

    /// Sets the group to mirror on each bridge. The change takes effect once the `MAC_Binding` rows
    /// for its ports have arrived.
    pub fn set_groups(&mut self, desired_groups: BTreeMap<Arc<str>, GroupMembers>) {
        if desired_groups == self.desired_groups && self.has_groups {
            return;
        }
        self.desired_groups = desired_groups;
        // Prepare for the rows of the new ports, which arrive before the groups take effect.
        self.set.announce_groups(&self.desired_groups);
        self.apply_modes();
        let ports = self.desired_groups.values().flat_map(GroupMembers::ports);
        let are_rows_loaded = self.writer.monitor_ports(ports.cloned().collect());
        if are_rows_loaded {
            self.apply_groups();
        }
    }

    /// Sets the `--mirror` value and packet-in availability for each bridge.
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

    /// Drains the newly learnt neighbours that followers are waiting for, as `(bridge, IP, MAC)`.
    pub(crate) fn take_resolved(&mut self) -> Vec<(Arc<str>, IpAddr, Mac)> {
        let mut resolved = Vec::new();
        for (bridge, mirror) in &mut self.set.mirrors {
            for (ip, mac) in mirror.take_resolved() {
                resolved.push((Arc::clone(bridge), ip, mac));
            }
        }
        resolved
    }

    /// Iterates over `(bridge, mirror)` pairs.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Arc<str>, &mut Mirror)> {
        self.set.mirrors.iter_mut()
    }

    /// Sets which bridges use the shared lookup and which `(port, neighbour)` pairs need a row.
    pub fn set_shared_lookup(
        &mut self,
        active_bridges: &BTreeSet<Arc<str>>,
        needed_rows: &[(Arc<str>, IpAddr)],
    ) {
        for (bridge, mirror) in &mut self.set.mirrors {
            let pairs = if active_bridges.contains(bridge) {
                Some(needed_rows)
            } else {
                None
            };
            mirror.set_shared_lookup(pairs, self.clock.now());
        }
    }

    fn apply_groups(&mut self) {
        let now = self.clock.now();
        self.set.set_groups(&self.desired_groups, now);
        if self.connected {
            for mirror in self.set.mirrors.values_mut() {
                mirror.on_synced(now);
            }
        }
        self.has_groups = true;
    }

    /// Applies a batch of `MAC_Binding` changes.
    ///
    /// `conditions` is the OVSDB monitor condition generation for the batch. Groups from the last
    /// `set_groups` take effect once it covers their ports.
    pub fn apply(&mut self, changes: &[Change], conditions: u64) {
        let now = self.clock.now();
        for change in changes.iter().filter(|change| &*change.table == TABLE) {
            // Any change shows that the server can store rows again.
            self.storage_error = None;
            let new = change.new.as_ref();
            let row = match new.map(|row| BindingRow::parse(change.uuid, row)) {
                Some(Ok(row)) if self.ipv4_only && row.ip.is_ipv6() => continue,
                Some(Ok(row)) => {
                    // Keep rows with an invalid MAC, since they still occupy an index entry.
                    if row.mac.is_none() {
                        self.bad_rows += 1;
                    }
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
        let have_awaited_rows_arrived = self.writer.covered_ports.on_batch_applied(conditions);
        if have_awaited_rows_arrived {
            self.apply_groups();
        }
    }

    /// Resumes writing once the southbound database is connected and its snapshot has been applied.
    pub fn on_synced(&mut self) {
        self.connected = true;
        let now = self.clock.now();
        if self.has_groups {
            for mirror in self.set.mirrors.values_mut() {
                mirror.on_synced(now);
            }
        }
    }

    /// Handles a southbound disconnect. Cached rows are kept, but nothing is written until
    /// `on_synced` is called.
    pub fn on_disconnected(&mut self) {
        self.storage_error = None;
        self.connected = false;
        for mirror in self.set.mirrors.values_mut() {
            mirror.on_disconnect();
        }
    }

    /// Logs next hop MAC changes and sends any transactions that are due. Nothing is sent while
    /// waiting for the lock.
    pub fn send_due_writes(&mut self) {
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
                self.writer.send(Arc::clone(bridge), batch);
            }
        }
    }

    /// Returns when [`Mirrors::send_due_writes`] should next run, or `None` if nothing is scheduled
    /// or we are waiting for the lock.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.writer.may_write() {
            return None;
        }
        let deadlines = self.set.mirrors.values().filter_map(Mirror::next_deadline);
        Some(self.clock.instant(deadlines.min()?))
    }

    /// Waits for a transaction to finish or the lock state to change. Never completes if neither is
    /// pending. Cancel-safe.
    pub async fn next_write_event(&mut self) -> WriteEvent {
        self.writer.next_event().await
    }

    /// Reports a transaction result to its mirror, or logs an OVSDB lock change.
    pub fn on_write_event(&mut self, event: WriteEvent) {
        let now = self.clock.now();
        let (bridge, batch, result) = match event {
            WriteEvent::Lock(state) => return self.writer.log_lock_state(state),
            WriteEvent::Batch(finished) => *finished,
        };
        let Some(mirror) = self.set.mirrors.get_mut(&bridge) else {
            return;
        };
        let rows = batch.operations.len();
        match result {
            Ok(results) => {
                // Writes that had no effect because their row had changed or disappeared.
                let missed = batch.missed(&results);
                mirror.on_commit(batch.id, &missed, now);
                self.health.on_commit();
                tracing::debug!(%bridge, rows, missed = missed.len(), "a MAC binding transaction was committed");
            }
            Err(error) => {
                if let TransactError::Aborted(aborted) = &error
                    && let Some((_, cause)) = aborted.cause()
                    && matches!(cause.kind, ErrorKind::InputOutput | ErrorKind::NoResources)
                {
                    self.storage_error = Some(cause.to_string());
                }
                tracing::warn!(%bridge, rows, error = %format_error_chain(&error), "a MAC binding transaction failed");
                let failure = batch.failure(&error);
                if matches!(
                    failure.kind,
                    FailureKind::Refused | FailureKind::Unavailable
                ) {
                    self.health.on_refusal(format_error_chain(&error));
                }
                mirror.on_failure(batch.id, &failure, now);
            }
        }
    }

    /// Returns the mirror status for each bridge.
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
