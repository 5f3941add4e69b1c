//! Bookkeeping for OVSDB locks. Tracks which locks the caller wants and which have been requested
//! on the current connection, and reconciles the two.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{sync::watch, time::Instant};

/// Whether this client holds an OVSDB lock, according to the server's last reply or notification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockState {
    /// The client is disconnected, or the request is pending or has failed. The lock is requested
    /// again after every reconnect.
    #[default]
    Unknown,
    /// Another client holds the lock; we get it when that client unlocks or disconnects.
    Waiting,
    /// This client holds the lock.
    Held,
    /// Another client stole the lock; we get it back when that client unlocks or disconnects.
    Stolen,
}

/// The locks for which a `Lock` handle exists.
#[derive(Debug, Default)]
pub(crate) struct WantedLocks {
    by_name: BTreeMap<Arc<str>, WantedLock>,
}

#[derive(Debug)]
struct WantedLock {
    handles: usize,
    state: watch::Sender<LockState>,
}

impl WantedLocks {
    /// Registers a new handle for the lock and subscribes to its state.
    pub(crate) fn add(&mut self, name: &Arc<str>) -> watch::Receiver<LockState> {
        let wanted = self
            .by_name
            .entry(Arc::clone(name))
            .or_insert_with(|| WantedLock {
                handles: 0,
                state: watch::Sender::new(LockState::Unknown),
            });
        wanted.handles += 1;
        wanted.state.subscribe()
    }

    /// Unregisters a handle, removing the lock if this was the last one.
    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(wanted) = self.by_name.get_mut(name) {
            wanted.handles -= 1;
            if wanted.handles == 0 {
                self.by_name.remove(name);
            }
        }
    }

    pub(crate) fn names(&self) -> Vec<Arc<str>> {
        self.by_name.keys().map(Arc::clone).collect()
    }

    pub(crate) fn set_state(&self, name: &str, state: LockState) {
        if let Some(wanted) = self.by_name.get(name) {
            // Wake the handles only if the state differs from the previous one.
            wanted.state.send_if_modified(|current| {
                let has_changed = *current != state;
                *current = state;
                has_changed
            });
        }
    }

    pub(crate) fn reset_states(&self) {
        for name in self.by_name.keys() {
            self.set_state(name, LockState::Unknown);
        }
    }
}

/// The OVSDB locks requested on a connection, whether granted or not.
#[derive(Debug, Default)]
pub(crate) struct RequestedLocks {
    by_name: BTreeMap<Arc<str>, LockRequest>,
}

#[derive(Clone, Copy, Debug)]
struct LockRequest {
    id: u64,
    sent_at: Instant,
    is_answered: bool,
}

impl RequestedLocks {
    /// Sends `lock` for each newly wanted lock and `unlock` for each that is no longer wanted.
    /// `request(method, name)` sends a request and returns its ID.
    pub(crate) fn reconcile(
        &mut self,
        wanted: &[Arc<str>],
        mut request: impl FnMut(&'static str, &str) -> u64,
    ) {
        self.by_name.retain(|name, _| {
            let keep = wanted.contains(name);
            if !keep {
                request("unlock", name);
            }
            keep
        });
        for name in wanted {
            if !self.by_name.contains_key(name) {
                let id = request("lock", name);
                self.by_name.insert(
                    Arc::clone(name),
                    LockRequest {
                        id,
                        sent_at: Instant::now(),
                        is_answered: false,
                    },
                );
            }
        }
    }

    /// Marks the lock request with this ID as answered, and returns the lock's name.
    pub(crate) fn mark_answered(&mut self, id: u64) -> Option<Arc<str>> {
        let (name, request) = self
            .by_name
            .iter_mut()
            .find(|(_, request)| !request.is_answered && request.id == id)?;
        request.is_answered = true;
        Some(Arc::clone(name))
    }

    /// Returns the send time of each pending lock request.
    pub(crate) fn pending_send_times(&self) -> impl Iterator<Item = Instant> {
        self.by_name
            .values()
            .filter(|request| !request.is_answered)
            .map(|request| request.sent_at)
    }

    /// Returns `true` if the server has replied to the current request for this lock. Until then,
    /// any `locked` or `stolen` notification refers to an earlier request.
    pub(crate) fn is_answered(&self, name: &str) -> bool {
        self.by_name
            .get(name)
            .is_some_and(|request| request.is_answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relocking_ignores_reply_to_earlier_request() {
        let mut requested_locks = RequestedLocks::default();
        let mut sent = Vec::new();
        let mut reconcile = |requested_locks: &mut RequestedLocks, wanted: &[&str]| {
            let wanted: Vec<Arc<str>> = wanted.iter().map(|name| Arc::from(*name)).collect();
            requested_locks.reconcile(&wanted, |method, name| {
                sent.push(format!("{method} {name}"));
                sent.len() as u64
            });
        };
        reconcile(&mut requested_locks, &["a", "b"]);
        reconcile(&mut requested_locks, &["a", "b"]);
        reconcile(&mut requested_locks, &["b"]);
        reconcile(&mut requested_locks, &["a", "b"]);
        assert_eq!(sent, ["lock a", "lock b", "unlock a", "lock a"]);

        // Requests are numbered from 1, so `a` was requested with IDs 1 and 4.
        assert_eq!(requested_locks.mark_answered(1), None);
        assert!(!requested_locks.is_answered("a"));
        assert_eq!(requested_locks.mark_answered(4).as_deref(), Some("a"));
        assert!(requested_locks.is_answered("a"));
        assert_eq!(requested_locks.mark_answered(4), None);
    }

    #[test]
    fn lock_is_wanted_until_its_last_handle_is_dropped() {
        let mut wanted = WantedLocks::default();
        let name: Arc<str> = "a".into();
        let first = wanted.add(&name);
        let second = wanted.add(&name);
        wanted.set_state("a", LockState::Held);
        assert_eq!(*first.borrow(), LockState::Held);
        assert_eq!(*second.borrow(), LockState::Held);
        wanted.remove("a");
        assert_eq!(wanted.names(), [name]);
        wanted.reset_states();
        assert_eq!(*second.borrow(), LockState::Unknown);
        wanted.remove("a");
        assert!(wanted.names().is_empty());
    }
}
