//! A handle to a named server-side lock (RFC 7047, 4.1.8 to 4.1.11).

use std::sync::Arc;

use tokio::sync::watch;

use super::{lock_state::LockState, pending::SharedState};

/// A lock name that is not an OVSDB identifier.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name:?} is not a valid lock name: use letters, digits and _, and do not start with a digit"
)]
pub struct LockNameError {
    /// The rejected name.
    pub name: String,
}

/// A lock request that stays active until this handle is dropped. The lock is tied to the
/// connection used for transactions.
///
/// Locks are local to each server. In a cluster, they only provide mutual exclusion if every client
/// sets `leader_only`, and even then not during a leadership change.
#[derive(Debug)]
pub struct Lock {
    shared: Arc<SharedState>,
    name: Arc<str>,
    state: watch::Receiver<LockState>,
}

impl Lock {
    pub(crate) fn new(shared: Arc<SharedState>, name: Arc<str>) -> Result<Self, LockNameError> {
        if !is_id(&name) {
            return Err(LockNameError {
                name: name.to_string(),
            });
        }
        let state = shared.register_lock(&name);
        Ok(Self {
            shared,
            name,
            state,
        })
    }

    /// Returns the lock's name.
    #[must_use]
    pub const fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the last known state. `Held` may be stale, so transactions must assert the lock to
    /// be safe.
    #[must_use]
    pub fn state(&self) -> LockState {
        *self.state.borrow()
    }

    /// Waits for the lock's state to change and returns the new state. Cancel-safe.
    pub async fn changed(&mut self) -> LockState {
        if self.state.changed().await.is_err() {
            // The driver has exited, so the state will never change again.
            std::future::pending::<()>().await;
        }
        *self.state.borrow_and_update()
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.shared.unregister_lock(&self.name);
    }
}

/// Returns whether `name` is an `<id>` (RFC 7047, 3.1).
fn is_id(name: &str) -> bool {
    let is_word_char = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    name.bytes().all(is_word_char)
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && !name.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_names_must_be_valid_identifiers() {
        for name in ["a", "_", "leader_1", "A9"] {
            assert!(is_id(name), "{name}");
        }
        for name in ["", "1", "a-b", "a b", "ä", "a.b"] {
            assert!(!is_id(name), "{name}");
        }
    }
}
