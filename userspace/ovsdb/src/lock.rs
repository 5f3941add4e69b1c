//! Locks that a server keeps for its clients (RFC 7047, 4.1.8 to 4.1.11).

use std::sync::Arc;

use tokio::sync::watch;

use super::{lock_state::LockState, pending::Shared};

/// A name that no lock can have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a valid lock name: use letters, digits and _, and no digit first")]
pub struct LockNameError {
    /// What was given.
    pub name: String,
}

/// A request for a lock, which lasts until this is dropped. Held by the connection that sends transactions.
///
/// A lock is kept by one server: it excludes clients of other members of a cluster only if all
/// demand the leader, and for the moments of a change of leader not even then.
#[derive(Debug)]
pub struct Lock {
    shared: Arc<Shared>,
    name: Arc<str>,
    state: watch::Receiver<LockState>,
}

impl Lock {
    pub(crate) fn new(shared: Arc<Shared>, name: Arc<str>) -> Result<Self, LockNameError> {
        if !is_id(&name) {
            return Err(LockNameError {
                name: name.to_string(),
            });
        }
        let state = shared.want_lock(&name);
        Ok(Self {
            shared,
            name,
            state,
        })
    }

    /// Its name.
    #[must_use]
    pub const fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// What is known now. That it is held is no promise: only a transaction that asserts it knows.
    #[must_use]
    pub fn state(&self) -> LockState {
        *self.state.borrow()
    }

    /// Waits for another state than was last returned here. Cancel-safe.
    pub async fn changed(&mut self) -> LockState {
        if self.state.changed().await.is_err() {
            // The driver has ended: the state will not change again.
            std::future::pending::<()>().await;
        }
        *self.state.borrow_and_update()
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.shared.unwant_lock(&self.name);
    }
}

/// `<id>` (RFC 7047, 3.1).
fn is_id(name: &str) -> bool {
    let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    name.bytes().all(word)
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && !name.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_ids() {
        for name in ["a", "_", "leader_1", "A9"] {
            assert!(is_id(name), "{name}");
        }
        for name in ["", "1", "a-b", "a b", "ä", "a.b"] {
            assert!(!is_id(name), "{name}");
        }
    }
}
