//! Runs write transactions for a single table in the background, optionally guarded by an OVSDB
//! lock.
//!
//! The type parameters are the same throughout: `O` identifies the owner of a batch (a bridge, for
//! example), `W` is a write to one row, and `R` is the reason for that write.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::mirroring::writer::{Batch, RowChange};
use neighsteer_ovsdb::{
    client::Client,
    error::TransactError,
    lock::{Lock, LockNameError},
    lock_state::LockState,
    wire::{
        operation::Operation,
        outcome::{ErrorKind, OperationResult},
    },
};
use tokio::task::JoinSet;

use super::conditions::CoveredPorts;
use crate::agent::tasks::{or_pending, propagate_panic};

/// A finished transaction: the owner that sent it, its batch and its result.
pub(crate) type FinishedBatch<O, W, R> =
    (O, Batch<W, R>, Result<Vec<OperationResult>, TransactError>);

/// A transaction result or lock state change for the writer to handle.
#[derive(Debug)]
pub enum WriteEvent<O, W, R> {
    /// A batch was committed, or has failed.
    Batch(Box<FinishedBatch<O, W, R>>),
    /// The lock's state has changed.
    Lock(LockState),
}

/// The outcome of a heartbeat transaction.
#[derive(Debug)]
pub(crate) enum Heartbeat {
    Accepted,
    /// The server denied the insert, for example because of the agent's role. Contains the server's
    /// error message.
    Refused(String),
    /// The connection or the lock is lost.
    Unanswered,
}

/// Sends the transactions for one table. If it has a lock, each transaction asserts it.
#[derive(Debug)]
pub(crate) struct TableWriter<O, W, R> {
    client: Client,
    /// Without a lock, nothing keeps other agents from writing too.
    lock: Option<Lock>,
    /// The ports whose rows are monitored.
    pub(crate) covered_ports: CoveredPorts,
    tasks: JoinSet<FinishedBatch<O, W, R>>,
}

impl<O, W, R> TableWriter<O, W, R>
where
    O: Send + 'static,
    W: RowChange + Send + Sync + 'static,
    R: Send + Sync + 'static,
{
    pub(crate) fn new(client: Client, lock: Option<Lock>, table: &'static str) -> Self {
        Self {
            client,
            lock,
            covered_ports: CoveredPorts::new(table),
            tasks: JoinSet::new(),
        }
    }

    /// Replaces the set of monitored ports. Returns `true` if all their rows have already arrived.
    pub(crate) fn monitor_ports(&mut self, ports: BTreeSet<Arc<str>>) -> bool {
        self.covered_ports
            .cover(&self.client, ports)
            .unwrap_or_else(|error| {
                tracing::error!(%error, "cannot monitor the MAC bindings");
                false
            })
    }

    /// Requests a lock. From now on, a transaction commits only while the lock is held.
    pub(crate) fn request_lock(&mut self, name: &str) -> Result<(), LockNameError> {
        self.lock = Some(self.client.lock(name)?);
        Ok(())
    }

    /// The lock's last known state; `None` if no lock was requested.
    pub(crate) fn lock_state(&self) -> Option<LockState> {
        self.lock.as_ref().map(Lock::state)
    }

    pub(crate) fn may_write(&self) -> bool {
        let state = self.lock_state();
        state.is_none_or(|state| state == LockState::Held)
    }

    /// Sends a batch. [`next_event`](Self::next_event) returns its outcome.
    pub(crate) fn send(&mut self, owner: O, batch: Batch<W, R>) {
        let client = self.client.clone();
        let lock = self.lock.as_ref().map(|lock| Arc::clone(lock.name()));
        self.tasks.spawn(async move {
            let result = transact(&client, lock.as_deref(), &batch.transaction()).await;
            (owner, batch, result)
        });
    }

    /// Checks write permission without modifying the database, by inserting a row and then aborting
    /// the transaction.
    pub(crate) fn heartbeat(
        &self,
        table: &'static str,
    ) -> impl Future<Output = Heartbeat> + use<O, W, R> {
        let client = self.client.clone();
        let lock = self.lock.as_ref().map(|lock| Arc::clone(lock.name()));
        async move {
            let operations = [Operation::insert(table).into(), Operation::Abort];
            let Err(TransactError::Aborted(aborted)) =
                transact(&client, lock.as_deref(), &operations).await
            else {
                return Heartbeat::Unanswered;
            };
            // If our own `Abort` ended the transaction, the server had accepted the insert.
            match aborted.cause().map(|(_, cause)| cause) {
                Some(cause) if cause.kind == ErrorKind::Aborted => Heartbeat::Accepted,
                Some(cause) if cause.kind == ErrorKind::Other => {
                    Heartbeat::Refused(cause.to_string())
                }
                _ => Heartbeat::Unanswered,
            }
        }
    }

    /// Waits until a transaction finishes or the lock's state changes. Never completes without a
    /// transaction or a lock. Cancel-safe.
    pub(crate) async fn next_event(&mut self) -> WriteEvent<O, W, R> {
        loop {
            let join_result = tokio::select! {
                Some(join_result) = self.tasks.join_next() => join_result,
                state = or_pending(self.lock.as_mut().map(Lock::changed)) => return WriteEvent::Lock(state),
            };
            match join_result {
                Ok(finished) => return WriteEvent::Batch(Box::new(finished)),
                Err(error) => propagate_panic(error),
            }
        }
    }

    /// Logs a lock state change.
    pub(crate) fn log_lock_state(&self, state: LockState) {
        let lock = self.lock.as_ref().map(|lock| &**lock.name());
        match state {
            LockState::Held => tracing::info!(lock, "this agent holds the chassis' database lock"),
            LockState::Waiting => tracing::warn!(
                lock,
                "another client has the lock (another agent, or this agent's previous connection); \
                 waiting for it"
            ),
            LockState::Stolen => tracing::warn!(
                lock,
                "another client took the lock; waiting until it is free again"
            ),
            // The lost connection is reported elsewhere.
            LockState::Unknown => {}
        }
    }
}

async fn transact(
    client: &Client,
    lock: Option<&str>,
    operations: &[Operation],
) -> Result<Vec<OperationResult>, TransactError> {
    match lock {
        Some(lock) => client.transact_locked(lock, operations).await,
        None => client.transact(operations).await,
    }
}
