//! Which locks are wanted, and which a connection has requested.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{sync::watch, time::Instant};

/// What is known of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockState {
    /// Not connected, or not answered yet; it is requested again on every connection.
    #[default]
    Unknown,
    /// Another client has it; it is ours when that one gives it up or goes.
    Waiting,
    /// It is ours.
    Held,
    /// It was ours until another client took it; it is ours again when that one gives it up or goes.
    Stolen,
}

/// The locks that handles exist for.
#[derive(Debug, Default)]
pub(crate) struct WantedLocks(BTreeMap<Arc<str>, WantedLock>);

#[derive(Debug)]
struct WantedLock {
    handles: usize,
    state: watch::Sender<LockState>,
}

impl WantedLocks {
    /// One handle more; whether the lock is a new one is of no interest to it.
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

    /// One handle less.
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

    pub(crate) fn forget(&self) {
        for name in self.0.keys() {
            self.set(name, LockState::Unknown);
        }
    }
}

/// The locks of one connection, each with the id and the time of its request until that is answered.
#[derive(Debug, Default)]
pub(crate) struct HeldLocks(BTreeMap<Arc<str>, Option<(u64, Instant)>>);

impl HeldLocks {
    /// Requests the wanted locks, and gives up the others. `request` sends.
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

    /// Which lock the answer with this id is about.
    pub(crate) fn answered(&mut self, id: u64) -> Option<Arc<str>> {
        let mut locks = self.0.iter_mut();
        let (name, request) = locks.find(|(_, request)| request.is_some_and(|(it, _)| it == id))?;
        *request = None;
        Some(Arc::clone(name))
    }

    /// When the requests without an answer were sent.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = Instant> {
        self.0.values().flatten().map(|(_, sent)| *sent)
    }

    /// Whether a notification of this lock is about our last request for it.
    pub(crate) fn knows(&self, name: &str) -> bool {
        // Requested, and answered.
        self.0.get(name) == Some(&None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_that_is_wanted_again_ignores_the_reply_to_the_first_request() {
        let mut held = HeldLocks::default();
        let mut sent = Vec::new();
        let mut reconcile = |held: &mut HeldLocks, wanted: &[&str]| {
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
        assert!(!held.knows("a"));
        assert_eq!(held.answered(4).as_deref(), Some("a"));
        assert!(held.knows("a"));
        assert_eq!(held.answered(4), None);
    }

    #[test]
    fn lock_is_wanted_until_its_last_handle_goes() {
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
        wanted.forget();
        assert_eq!(*second.borrow(), LockState::Unknown);
        wanted.remove("a");
        assert!(wanted.names().is_empty());
    }
}
