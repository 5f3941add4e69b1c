//! State shared between the driver and its handles. The driver queues events here, coalesced to one
//! change per row, and the handles record which conditions, locks and servers they want.
//!
//! A condition is a filter on a table's monitored rows. Every change of conditions gets a new
//! generation number, which shows the consumer (the caller of `Monitor::next`) when it has taken
//! effect.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::{Notify, watch};

use super::{
    cache::Change,
    error::SessionError,
    lock_state::{LockState, WantedLocks},
    remote::Remote,
    replica::Conditions,
    value::Uuid,
    wire::monitor::MonitorCondition,
};

/// An event returned by `Monitor::next`.
#[derive(Clone, Debug)]
pub enum Event {
    /// The client has connected and received all monitored rows. Until the first such event, a
    /// row's absence doesn't imply that it doesn't exist. The batch, which may be empty, brings the
    /// consumer's previous view up to date.
    Synced(Batch),
    /// Rows have changed. Never emitted before the first [`Event::Synced`].
    Changes(Batch),
    /// The connection was lost or could not be established. The client keeps its cached rows and
    /// continues to retry. Every failed attempt emits this event, but only the latest unread one is
    /// kept.
    Disconnected {
        /// Why the connection failed.
        error: Arc<SessionError>,
    },
}

/// Changes from one or more complete transactions, with one entry per row.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The changes, in the order in which rows first changed.
    pub changes: Vec<Change>,
    /// The generation of the conditions that selected these rows, as returned by
    /// [`Client::set_condition`].
    ///
    /// [`Client::set_condition`]: crate::client::Client::set_condition
    pub conditions: u64,
}

/// State that the `Driver` shares with `Client`, `Monitor` and `Lock`. The mutex is never held
/// across an await.
#[derive(Debug)]
pub(crate) struct SharedState {
    state: Mutex<State>,
    /// Wakes `Monitor::next` when an event may be ready or the `Driver` has exited.
    wake_consumer: Notify,
    /// Wakes the `Driver` when the wanted conditions, locks or servers may have changed.
    wake_driver: Notify,
}

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    /// The monitor conditions that the handles have set.
    wanted_conditions: Conditions,
    locks: WantedLocks,
    /// The servers that the driver may connect to.
    remotes: Arc<[Remote]>,
    /// The most recently connected server.
    last_remote: Option<Remote>,
    /// Whether the driver has exited.
    closed: bool,
    /// The `Monitor` was dropped, so changes are no longer queued.
    monitor_dropped: bool,
}

/// The events that `Monitor::next` has not returned yet, merged to one change per row.
#[derive(Debug, Default)]
struct Queue {
    changes: Vec<Change>,
    /// Each row's index in `changes`. Built only when a second update must be merged.
    indexes: HashMap<(Arc<str>, Uuid), usize>,
    /// New conditions have taken effect, so a batch must be delivered even if it is empty.
    conditions_changed: bool,
    /// A `Synced` event for the latest connection is waiting to be delivered.
    is_synced_pending: bool,
    /// At least one `Synced` event has been delivered.
    has_synced_once: bool,
    /// `changes` holds part of a failed snapshot, and is withheld until the next `Synced`.
    has_partial_snapshot: bool,
    disconnected: Option<Arc<SessionError>>,
    /// The generation of the active conditions.
    generation: u64,
}

/// Returns the table and UUID of the changed row.
fn key(change: &Change) -> (Arc<str>, Uuid) {
    (Arc::clone(&change.table), change.uuid)
}

impl Queue {
    fn add(&mut self, changes: Vec<Change>) {
        if self.changes.is_empty() {
            // The usual case: the consumer keeps up, and there is nothing to merge.
            self.changes = changes;
            return;
        }
        if self.indexes.is_empty() {
            self.indexes = self
                .changes
                .iter()
                .enumerate()
                .map(|(index, change)| (key(change), index))
                .collect();
        }
        for change in changes {
            // A row that isn't queued yet gets the index just past the end, and is pushed below.
            let index = *self
                .indexes
                .entry(key(&change))
                .or_insert(self.changes.len());
            match self.changes.get_mut(index) {
                Some(queued) => queued.new = change.new,
                None => self.changes.push(change),
            }
        }
    }

    /// Returns the next event: `Synced` first, then changes, then a disconnect.
    fn pop_event(&mut self) -> Option<Event> {
        if self.is_synced_pending {
            self.is_synced_pending = false;
            self.has_synced_once = true;
            return Some(Event::Synced(self.take_batch()));
        }
        let may_deliver = self.has_synced_once && !self.has_partial_snapshot;
        let has_batch = self.conditions_changed || !self.changes.is_empty();
        if may_deliver && has_batch {
            let conditions_changed = self.conditions_changed;
            let batch = self.take_batch();
            // The batch may be empty after all, if its changes cancelled each other out.
            if conditions_changed || !batch.changes.is_empty() {
                return Some(Event::Changes(batch));
            }
        }
        self.disconnected
            .take()
            .map(|error| Event::Disconnected { error })
    }

    fn take_batch(&mut self) -> Batch {
        self.conditions_changed = false;
        self.indexes = HashMap::new();
        let mut changes = std::mem::take(&mut self.changes);
        // Drop changes that cancelled each other out.
        changes.retain(|change| change.old != change.new);
        Batch {
            changes,
            conditions: self.generation,
        }
    }
}

impl SharedState {
    pub(crate) fn new(conditions: Vec<MonitorCondition>) -> Self {
        Self {
            state: Mutex::new(State {
                wanted_conditions: Conditions {
                    tables: conditions,
                    generation: 0,
                },
                ..State::default()
            }),
            wake_consumer: Notify::new(),
            wake_driver: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No critical section leaves the state half-updated, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues `Synced` once a new connection has received all its rows. `generation` identifies
    /// the conditions that selected them.
    pub(crate) fn on_synced(&self, changes: Vec<Change>, generation: u64) {
        let mut state = self.state();
        if !state.monitor_dropped {
            state.queue.add(changes);
            state.queue.is_synced_pending = true;
            state.queue.has_partial_snapshot = false;
            state.queue.disconnected = None;
            state.queue.generation = generation;
        }
        drop(state);
        self.wake_consumer.notify_one();
    }

    /// Queues the changes of a monitor update.
    pub(crate) fn on_changes(&self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let mut state = self.state();
        if !state.monitor_dropped {
            state.queue.add(changes);
        }
        drop(state);
        self.wake_consumer.notify_one();
    }

    /// Queues changes from a partially applied snapshot, to be delivered with the next `Synced`.
    pub(crate) fn on_partial_snapshot(&self, changes: Vec<Change>) {
        let mut state = self.state();
        if !state.monitor_dropped && !changes.is_empty() {
            state.queue.add(changes);
            state.queue.has_partial_snapshot = true;
        }
    }

    /// Records that this generation of conditions has taken effect, and queues a batch to report
    /// it. Any newly matching rows must already be queued.
    pub(crate) fn on_conditions_applied(&self, generation: u64) {
        let mut state = self.state();
        state.queue.generation = generation;
        state.queue.conditions_changed = true;
        drop(state);
        self.wake_consumer.notify_one();
    }

    /// Queues `Disconnected`, and resets all locks to `Unknown`.
    pub(crate) fn on_disconnected(&self, error: Arc<SessionError>) {
        let mut state = self.state();
        if !state.queue.has_synced_once {
            // If the first `Synced` is still unread, retract it. Its changes will be delivered
            // after the next connection syncs.
            state.queue.is_synced_pending = false;
        }
        state.queue.disconnected = Some(error);
        state.locks.reset_states();
        drop(state);
        self.wake_consumer.notify_one();
    }

    pub(crate) fn on_connected(&self, remote: Remote) {
        self.state().last_remote = Some(remote);
    }

    pub(crate) fn last_remote(&self) -> Option<Remote> {
        self.state().last_remote.clone()
    }

    /// Marks the driver as stopped, so that `next` returns `None` once the queue is drained.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        state.locks.reset_states();
        drop(state);
        self.wake_consumer.notify_one();
    }

    /// Records that the `Monitor` was dropped, and discards the queued events.
    pub(crate) fn detach_monitor(&self) {
        let mut state = self.state();
        state.monitor_dropped = true;
        state.queue = Queue::default();
    }

    /// Waits for the next event, or returns `None` once the driver has exited. Cancel-safe.
    pub(crate) async fn next(&self) -> Option<Event> {
        loop {
            {
                let mut state = self.state();
                if let Some(event) = state.queue.pop_event() {
                    return Some(event);
                }
                if state.closed {
                    return None;
                }
            }
            self.wake_consumer.notified().await;
        }
    }

    /// Sets the wanted condition for the table at index `table` and returns the resulting
    /// generation.
    pub(crate) fn set_condition(&self, table: usize, condition: MonitorCondition) -> u64 {
        let mut state = self.state();
        let wanted = &mut state.wanted_conditions;
        if let Some(slot) = wanted.tables.get_mut(table)
            && *slot != condition
        {
            *slot = condition;
            wanted.generation += 1;
        }
        let generation = wanted.generation;
        drop(state);
        self.wake_driver.notify_one();
        generation
    }

    pub(crate) fn wanted_conditions(&self) -> Conditions {
        self.state().wanted_conditions.clone()
    }

    pub(crate) fn wanted_generation(&self) -> u64 {
        self.state().wanted_conditions.generation
    }

    /// Registers a lock handle and subscribes to the lock's state.
    pub(crate) fn register_lock(&self, name: &Arc<str>) -> watch::Receiver<LockState> {
        let state = self.state().locks.add(name);
        self.wake_driver.notify_one();
        state
    }

    /// Unregisters a lock handle and wakes the driver, which releases the lock if no handles
    /// remain.
    pub(crate) fn unregister_lock(&self, name: &str) {
        self.state().locks.remove(name);
        self.wake_driver.notify_one();
    }

    pub(crate) fn wanted_locks(&self) -> Vec<Arc<str>> {
        self.state().locks.names()
    }

    /// Publishes a lock's state to its handles.
    pub(crate) fn set_lock_state(&self, name: &str, state: LockState) {
        self.state().locks.set_state(name, state);
    }

    /// Replaces the list of servers, and wakes the driver.
    pub(crate) fn set_remotes(&self, remotes: Vec<Remote>) {
        self.state().remotes = remotes.into();
        self.wake_driver.notify_one();
    }

    pub(crate) fn wanted_remotes(&self) -> Arc<[Remote]> {
        Arc::clone(&self.state().remotes)
    }

    /// Waits until the wanted servers differ from `current`.
    pub(crate) async fn remotes_changed(&self, current: &[Remote]) {
        while *self.wanted_remotes() == *current {
            self.wait_until_wanted_state_changes().await;
        }
    }

    /// Waits until the wanted conditions, locks or servers may have changed.
    pub(crate) async fn wait_until_wanted_state_changes(&self) {
        self.wake_driver.notified().await;
    }
}

#[cfg(test)]
mod tests;
