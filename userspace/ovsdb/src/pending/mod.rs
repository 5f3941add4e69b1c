//! The state that the driver shares with the handles: unread events, merged to one change per row,
//! and the wanted conditions, locks and servers.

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

/// What `Monitor::next` returns: the rows are in sync after connecting, rows have changed, or the connection failed.
#[derive(Clone, Debug)]
pub enum Event {
    /// A connection is up and all monitored rows have arrived. Before the first such event, a
    /// missing row means nothing. The batch, which may be empty, leads from the rows that the
    /// consumer knew to the current ones.
    Synced(Batch),
    /// Rows changed. Never comes before the first [`Event::Synced`].
    Changes(Batch),
    /// The connection was lost, or none could be made. The rows stay as they were, and the client
    /// keeps reconnecting. Each failed attempt gives this event, but only the latest unread one is
    /// kept.
    Disconnected {
        /// Why the connection failed.
        error: Arc<SessionError>,
    },
}

/// The changes of one or more whole transactions, with one entry per row.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The changes, in the order in which rows first changed.
    pub changes: Vec<Change>,
    /// The generation of the conditions that selected these rows, as returned by
    /// [`Client::set_condition`].
    ///
    /// [`Client::set_condition`]: super::Client::set_condition
    pub conditions: u64,
}

/// The unread events and the wanted monitor conditions, OVSDB locks and servers, shared by the `Driver` with `Client`,
/// `Monitor` and `Lock`. The mutex is never held across an await.
#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// Signals to `Monitor::next` that an event may be queued, or that the `Driver` has ended.
    consumer: Notify,
    /// Signals to the `Driver` that the wanted monitor conditions, OVSDB locks or servers may have changed.
    driver: Notify,
}

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    /// The monitor conditions that the handles have set.
    wanted: Conditions,
    locks: WantedLocks,
    /// The servers that the driver may connect to.
    remotes: Arc<[Remote]>,
    /// The server of the current or last connection.
    last_remote: Option<Remote>,
    /// The driver has ended.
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
    /// New conditions are in force, so the consumer gets a batch even if it is empty.
    conditions_changed: bool,
    /// The consumer has yet to get `Synced` for the latest connection.
    synced: bool,
    /// The consumer has got `Synced` at least once.
    has_synced_once: bool,
    /// `changes` holds part of a failed snapshot, and is withheld until the next `Synced`.
    partial: bool,
    disconnected: Option<Arc<SessionError>>,
    /// The generation of the conditions in force.
    conditions: u64,
}

/// The table and UUID of the changed row.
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
            let indexes = self.changes.iter().enumerate();
            self.indexes = indexes
                .map(|(index, change)| (key(change), index))
                .collect();
        }
        for change in changes {
            let index = *self
                .indexes
                .entry(key(&change))
                .or_insert(self.changes.len());
            match self.changes.get_mut(index) {
                Some(waiting) => waiting.new = change.new,
                None => self.changes.push(change),
            }
        }
    }

    fn take(&mut self) -> Option<Event> {
        if self.synced {
            self.synced = false;
            self.has_synced_once = true;
            return Some(Event::Synced(self.take_batch()));
        }
        if self.has_synced_once
            && !self.partial
            && (self.conditions_changed || !self.changes.is_empty())
        {
            let conditions_changed = self.conditions_changed;
            let batch = self.take_batch();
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
        // A row that has changed back to what the consumer knows is no change.
        changes.retain(|change| change.old != change.new);
        Batch {
            changes,
            conditions: self.conditions,
        }
    }
}

impl Shared {
    pub(crate) fn new(conditions: Vec<MonitorCondition>) -> Self {
        Self {
            state: Mutex::new(State {
                wanted: Conditions {
                    tables: conditions,
                    generation: 0,
                },
                ..State::default()
            }),
            consumer: Notify::new(),
            driver: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No critical section leaves the state half-updated, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues `Synced`: all rows of a new connection have arrived, selected by the conditions of
    /// generation `conditions`.
    pub(crate) fn synced(&self, changes: Vec<Change>, conditions: u64) {
        let mut state = self.lock();
        if !state.monitor_dropped {
            state.queue.add(changes);
            state.queue.synced = true;
            state.queue.partial = false;
            state.queue.disconnected = None;
            state.queue.conditions = conditions;
        }
        drop(state);
        self.consumer.notify_one();
    }

    /// Queues the changes of a monitor update.
    pub(crate) fn changed(&self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let mut state = self.lock();
        if !state.monitor_dropped {
            state.queue.add(changes);
        }
        drop(state);
        self.consumer.notify_one();
    }

    /// Queues the changes of a snapshot that failed half-way. They are delivered with the next
    /// `Synced`.
    pub(crate) fn changed_unsynced(&self, changes: Vec<Change>) {
        let mut state = self.lock();
        if !state.monitor_dropped && !changes.is_empty() {
            state.queue.add(changes);
            state.queue.partial = true;
        }
    }

    /// Records that this generation of conditions is in force, and queues a batch to report it. The
    /// rows that the conditions add must be queued already.
    pub(crate) fn conditions_in_force(&self, conditions: u64) {
        let mut state = self.lock();
        state.queue.conditions = conditions;
        state.queue.conditions_changed = true;
        drop(state);
        self.consumer.notify_one();
    }

    /// Queues `Disconnected`, and resets all locks to `Unknown`.
    pub(crate) fn disconnected(&self, error: Arc<SessionError>) {
        let mut state = self.lock();
        if !state.queue.has_synced_once {
            // Withdraw an unread first `Synced`: its changes go out with the next connection's.
            state.queue.synced = false;
        }
        state.queue.disconnected = Some(error);
        state.locks.reset_states();
        drop(state);
        self.consumer.notify_one();
    }

    pub(crate) fn connected_to(&self, remote: Remote) {
        self.lock().last_remote = Some(remote);
    }

    pub(crate) fn last_remote(&self) -> Option<Remote> {
        self.lock().last_remote.clone()
    }

    /// Records that the driver has ended, so that `next` returns `None` after the queued events.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.locks.reset_states();
        drop(state);
        self.consumer.notify_one();
    }

    /// Records that the `Monitor` was dropped, and discards the queued events.
    pub(crate) fn detach_monitor(&self) {
        let mut state = self.lock();
        state.monitor_dropped = true;
        state.queue = Queue::default();
    }

    /// The next event; `None` once the driver has ended. Cancel-safe.
    pub(crate) async fn next(&self) -> Option<Event> {
        loop {
            {
                let mut state = self.lock();
                if let Some(event) = state.queue.take() {
                    return Some(event);
                }
                if state.closed {
                    return None;
                }
            }
            self.consumer.notified().await;
        }
    }

    /// Sets the wanted condition of the table with this index, and returns the conditions' generation.
    pub(crate) fn want_condition(&self, table: usize, condition: MonitorCondition) -> u64 {
        let mut state = self.lock();
        let wanted = &mut state.wanted;
        if let Some(slot) = wanted.tables.get_mut(table)
            && *slot != condition
        {
            *slot = condition;
            wanted.generation += 1;
        }
        let generation = wanted.generation;
        drop(state);
        self.driver.notify_one();
        generation
    }

    pub(crate) fn wanted_conditions(&self) -> Conditions {
        self.lock().wanted.clone()
    }

    pub(crate) fn wanted_generation(&self) -> u64 {
        self.lock().wanted.generation
    }

    /// Registers a handle for a lock, and returns a receiver of the lock's state.
    pub(crate) fn want_lock(&self, name: &Arc<str>) -> watch::Receiver<LockState> {
        let state = self.lock().locks.add(name);
        self.driver.notify_one();
        state
    }

    /// Records that one handle of the OVSDB lock `name` was dropped, and wakes the driver. The driver gives up the lock
    /// once no handle is left.
    pub(crate) fn release_lock(&self, name: &str) {
        self.lock().locks.remove(name);
        self.driver.notify_one();
    }

    pub(crate) fn wanted_locks(&self) -> Vec<Arc<str>> {
        self.lock().locks.names()
    }

    /// Publishes a lock's state to its handles.
    pub(crate) fn set_lock(&self, name: &str, state: LockState) {
        self.lock().locks.set(name, state);
    }

    /// Replaces the list of servers, and wakes the driver.
    pub(crate) fn want_remotes(&self, remotes: Vec<Remote>) {
        self.lock().remotes = remotes.into();
        self.driver.notify_one();
    }

    pub(crate) fn wanted_remotes(&self) -> Arc<[Remote]> {
        Arc::clone(&self.lock().remotes)
    }

    /// Waits until the wanted servers differ from `present`.
    pub(crate) async fn remotes_changed(&self, present: &[Remote]) {
        while *self.wanted_remotes() == *present {
            self.wanted_changed().await;
        }
    }

    /// Waits until the wanted conditions, locks or servers may have changed.
    pub(crate) async fn wanted_changed(&self) {
        self.driver.notified().await;
    }
}

#[cfg(test)]
mod tests;
