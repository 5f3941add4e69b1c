//! Which locks are wanted, and which a connection has requested.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{sync::watch, time::Instant};

/// Whether this client holds an OVSDB lock, according to the server's last reply or notification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockState {
    /// There is no connection, no reply yet, or an error reply. The lock is requested again on every connection.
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
pub(crate) struct WantedLocks(BTreeMap<Arc<str>, WantedLock>);

#[derive(Debug)]
struct WantedLock {
    handles: usize,
    state: watch::Sender<LockState>,
}

impl WantedLocks {
    /// Counts a new handle for the lock, and returns a receiver of the lock's state.
    pub(crate) fn add(&mut self, name: &Arc<str>) -> watch::Receiver<LockState> {
        let wanted = self
            .0
            .entry(Arc::clone(name))
            .or_insert_with(|| WantedLock {
                handles: 0,
                state: watch::Sender::new(LockState::Unknown),
            });
        wanted.handles += 1;
        wanted.state.subscribe()
    }

    /// Counts a dropped handle. The lock is no longer wanted after its last one.
    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(wanted) = self.0.get_mut(name) {
            wanted.handles -= 1;
            if wanted.handles == 0 {
                self.0.remove(name);
            }
        }
    }

    pub(crate) fn names(&self) -> Vec<Arc<str>> {
        self.0.keys().map(Arc::clone).collect()
    }

    pub(crate) fn set(&self, name: &str, state: LockState) {
        if let Some(wanted) = self.0.get(name) {
            let replace = |known: &mut LockState| std::mem::replace(known, state) != state;
            wanted.state.send_if_modified(replace);
        }
    }

    pub(crate) fn reset_states(&self) {
        for name in self.0.keys() {
            self.set(name, LockState::Unknown);
        }
    }
}

/// The OVSDB locks requested on one connection, whether granted or not. Until the reply arrives, each has its request's
/// ID and send time.
#[derive(Debug, Default)]
pub(crate) struct RequestedLocks(BTreeMap<Arc<str>, Option<(u64, Instant)>>);

impl RequestedLocks {
    /// Sends `lock` for each newly wanted lock and `unlock` for each that is no longer wanted.
    /// `request(method, name)` sends a request and returns its ID.
    pub(crate) fn reconcile(
        &mut self,
        wanted: &[Arc<str>],
        mut request: impl FnMut(&'static str, &str) -> u64,
    ) {
        self.0.retain(|name, _| {
            let keep = wanted.contains(name);
            if !keep {
                request("unlock", name);
            }
            keep
        });
        for name in wanted {
            if !self.0.contains_key(name) {
                let id = request("lock", name);
                self.0.insert(Arc::clone(name), Some((id, Instant::now())));
            }
        }
    }

    /// Marks the lock request with this ID as answered, and returns the lock's name.
    pub(crate) fn answered(&mut self, id: u64) -> Option<Arc<str>> {
        let mut locks = self.0.iter_mut();
        let (name, request) =
            locks.find(|(_, request)| request.is_some_and(|(sent_id, _)| sent_id == id))?;
        *request = None;
        Some(Arc::clone(name))
    }

    /// The send times of the lock requests that have no reply yet.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = Instant> {
        self.0.values().flatten().map(|(_, sent)| *sent)
    }

    /// Whether the lock was requested and the reply has arrived. Otherwise, a `locked` or `stolen`
    /// notification is about an earlier request.
    pub(crate) fn is_answered(&self, name: &str) -> bool {
        self.0.get(name) == Some(&None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_that_is_wanted_again_ignores_the_reply_to_the_first_request() {
        let mut held = RequestedLocks::default();
        let mut sent = Vec::new();
        let mut reconcile = |held: &mut RequestedLocks, wanted: &[&str]| {
            let wanted: Vec<Arc<str>> = wanted.iter().map(|name| Arc::from(*name)).collect();
            held.reconcile(&wanted, |method, name| {
                sent.push(format!("{method} {name}"));
                sent.len() as u64
            });
        };
        reconcile(&mut held, &["a", "b"]);
        reconcile(&mut held, &["a", "b"]);
        reconcile(&mut held, &["b"]);
        reconcile(&mut held, &["a", "b"]);
        assert_eq!(sent, ["lock a", "lock b", "unlock a", "lock a"]);
        assert_eq!(held.answered(1), None);
        assert!(!held.is_answered("a"));
        assert_eq!(held.answered(4).as_deref(), Some("a"));
        assert!(held.is_answered("a"));
        assert_eq!(held.answered(4), None);
    }

    #[test]
    fn lock_is_wanted_until_its_last_handle_is_dropped() {
        let mut wanted = WantedLocks::default();
        let name: Arc<str> = "a".into();
        let first = wanted.add(&name);
        let second = wanted.add(&name);
        wanted.set("a", LockState::Held);
        assert_eq!(
            (*first.borrow(), *second.borrow()),
            (LockState::Held, LockState::Held)
        );
        wanted.remove("a");
        assert_eq!(wanted.names(), [name]);
        wanted.reset_states();
        assert_eq!(*second.borrow(), LockState::Unknown);
        wanted.remove("a");
        assert!(wanted.names().is_empty());
    }
}
