//! The connection that writes the rows of one table, under a lock.

use std::{collections::BTreeSet, sync::Arc};

use tokio::task::JoinSet;

use super::conditions::CoveredPorts;
use crate::{
    agent::tasks::{if_any, pass_on_panic},
    ovsdb::{Client, Lock, LockNameError, LockState, OperationResult, TransactError},
    writer::{Batch, RowChange},
};

/// A transaction that has ended, for the machine that `O` names.
pub(crate) type Finished<O, W, R> = (O, Batch<W, R>, Result<Vec<OperationResult>, TransactError>);

/// What a writer waits for.
#[derive(Debug)]
pub enum Done<O, W, R> {
    /// A batch was committed, or has failed.
    Batch(Box<Finished<O, W, R>>),
    /// The lock came or went.
    Lock(LockState),
}

/// Sends transactions while it holds the lock.
#[derive(Debug)]
pub(crate) struct Writing<O, W, R> {
    client: Client,
    /// Without one, any number of agents write.
    lock: Option<Lock>,
    /// The ports whose rows the monitor shows.
    pub(crate) covered: CoveredPorts,
    tasks: JoinSet<Finished<O, W, R>>,
}

impl<O, W, R> Writing<O, W, R>
where
    O: Send + 'static,
    W: RowChange + Send + Sync + 'static,
    R: Send + Sync + 'static,
{
    pub(crate) fn new(client: Client, lock: Option<Lock>, table: &'static str) -> Self {
        Self {
            client,
            lock,
            covered: CoveredPorts::of(table),
            tasks: JoinSet::new(),
        }
    }

    /// Monitors the rows of these ports. Returns whether all are known already.
    pub(crate) fn cover(&mut self, ports: BTreeSet<Arc<str>>) -> bool {
        let covered = self.covered.cover(&self.client, ports);
        covered.unwrap_or_else(|error| {
            tracing::error!(%error, "bindings are not monitored");
            false
        })
    }

    /// Requests a lock, without which nothing is written from now on.
    pub(crate) fn request_lock(&mut self, name: &str) -> Result<(), LockNameError> {
        self.lock = Some(self.client.lock(name)?);
        Ok(())
    }

    /// What is known of the lock.
    pub(crate) fn lock_state(&self) -> Option<LockState> {
        self.lock.as_ref().map(Lock::state)
    }

    pub(crate) fn may_write(&self) -> bool {
        let state = self.lock_state();
        state.is_none_or(|state| state == LockState::Held)
    }

    /// Sends a batch. [`finished`](Self::finished) returns its outcome.
    pub(crate) fn send(&mut self, owner: O, batch: Batch<W, R>) {
        let client = self.client.clone();
        let lock = self.lock.as_ref().map(|lock| Arc::clone(lock.name()));
        self.tasks.spawn(async move {
            let operations = batch.transaction();
            let result = match lock {
                Some(lock) => client.transact_locked(&lock, &operations).await,
                None => client.transact(&operations).await,
            };
            (owner, batch, result)
        });
    }

    /// The next transaction that is done, or a change of the lock; forever pending if neither is awaited.
    /// Cancel-safe.
    pub(crate) async fn finished(&mut self) -> Done<O, W, R> {
        loop {
            let ended = tokio::select! {
                Some(ended) = self.tasks.join_next() => ended,
                state = if_any(self.lock.as_mut().map(Lock::changed)) => return Done::Lock(state),
            };
            match ended {
                Ok(finished) => return Done::Batch(Box::new(finished)),
                Err(error) => pass_on_panic(error),
            }
        }
    }

    /// Says that the lock came or went.
    pub(crate) fn note_lock(&self, state: LockState) {
        let lock = self.lock.as_ref().map(|lock| &**lock.name());
        match state {
            LockState::Held => tracing::info!(lock, "this agent holds the chassis' database lock"),
            LockState::Waiting => tracing::warn!(
                lock,
                "another client has the lock (another agent, or a former connection of this one); waiting for it"
            ),
            LockState::Stolen => tracing::warn!(
                lock,
                "another client took the lock; waiting for it to come back"
            ),
            // The lost connection is reported elsewhere.
            LockState::Unknown => {}
        }
    }
}
