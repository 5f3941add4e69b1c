//! The public handles to a database. `Client` sends requests and `Monitor` receives row changes,
//! while the `Driver` does the I/O for both.

use std::{io, sync::Arc};

use tokio::sync::{mpsc, oneshot};

use super::{
    driver::Driver,
    error::{NotMonitored, SessionError, TransactError},
    lock::{Lock, LockNameError},
    options::Options,
    pending::{Event, SharedState},
    remote::Remote,
    session::Transaction,
    wire::{
        message::serialise_params,
        monitor::MonitorCondition,
        operation::Operation,
        outcome::{OperationResult, Outcome},
    },
};

/// A handle for sending OVSDB transactions, requesting locks and changing monitor conditions. Cheap
/// to clone. The `Driver` exits once all clones and the `Monitor` have been dropped.
#[derive(Clone, Debug)]
pub struct Client {
    transactions: mpsc::Sender<Transaction>,
    shared: Arc<SharedState>,
    options: Arc<Options>,
}

/// Receives changes to the monitored rows.
#[derive(Debug)]
pub struct Monitor {
    shared: Arc<SharedState>,
    /// Keeps the driver running.
    _transactions: mpsc::Sender<Transaction>,
}

impl Client {
    /// Creates the handles for a database and the driver that serves them. No connection is made
    /// until [`Driver::run`] runs.
    pub fn connect(options: Options) -> (Self, Monitor, Driver) {
        let (sender, transactions) = mpsc::channel(options.max_in_flight.max(1));
        let shared = Arc::new(SharedState::new(options.monitor.conditions()));
        shared.set_remotes(options.remotes.clone());
        let options = Arc::new(options);
        let client = Self {
            transactions: sender.clone(),
            shared: Arc::clone(&shared),
            options: Arc::clone(&options),
        };
        let monitor = Monitor {
            shared: Arc::clone(&shared),
            _transactions: sender,
        };
        let driver = Driver {
            options,
            shared,
            transactions,
        };
        (client, monitor, driver)
    }

    /// Executes `operations` as one transaction and returns one result for each. Many transactions
    /// may be in flight; the server executes them in the order of the calls. Without
    /// [`Options::dedicated_writer`], the transaction's changes to monitored rows are queued for
    /// the [`Monitor`] before this returns.
    ///
    /// # Errors
    /// Fails if the transaction was not committed or its outcome is unknown; see
    /// [`TransactError::changed_nothing`].
    pub async fn transact(
        &self,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
        self.execute(None, operations).await
    }

    /// Sends one transaction. If `lock` is given, an assertion that we hold it goes first.
    async fn execute(
        &self,
        lock: Option<&str>,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
        if operations.is_empty() {
            return Ok(Vec::new());
        }
        let assertion = lock.map(|lock| Operation::assert_lock(lock.to_owned()));
        let all_operations = || assertion.iter().chain(operations);
        let params: Vec<_> = std::iter::once(Param::Database(&self.options.database))
            .chain(all_operations().map(Param::Operation))
            .collect();

        let (reply, reply_receiver) = oneshot::channel();
        let transaction = Transaction {
            params: serialise_params(&params),
            operations: all_operations().count(),
            reply,
        };
        let round_trip = async {
            self.transactions
                .send(transaction)
                .await
                .map_err(|_| TransactError::ShutDown)?;
            reply_receiver.await.map_err(|_| shut_down_before_reply())?
        };
        let time_limit = self.options.transact_timeout;
        tokio::time::timeout(time_limit, round_trip)
            .await
            .map_err(|_| TransactError::TimedOut { after: time_limit })?
    }

    /// Like [`Client::transact`], but commits only if this client holds the lock named `lock` (see
    /// [`Lock::name`]).
    ///
    /// The check happens on the server, so it is safe even if the client has lost the lock without
    /// noticing. The lock assertion is omitted from the results. If `operations` is empty, this
    /// succeeds without checking the lock.
    ///
    /// # Errors
    /// Returns [`TransactError::NotLocked`] in addition to the errors from [`Client::transact`].
    pub async fn transact_locked(
        &self,
        lock: &str,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
        // The first result or outcome belongs to the lock assertion.
        match self.execute(Some(lock), operations).await {
            Ok(results) => Ok(results.into_iter().skip(1).collect()),
            Err(TransactError::Aborted(mut aborted)) if !aborted.operations.is_empty() => {
                match aborted.operations.remove(0) {
                    Outcome::Failed(_) => Err(TransactError::NotLocked {
                        lock: lock.to_owned(),
                    }),
                    Outcome::Undone(_) | Outcome::Skipped => Err(TransactError::Aborted(aborted)),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Requests a lock, on this connection and after every reconnect, until the returned handle is
    /// dropped.
    ///
    /// # Errors
    /// Fails if `name` is not a valid lock name.
    pub fn lock(&self, name: impl Into<Arc<str>>) -> Result<Lock, LockNameError> {
        Lock::new(Arc::clone(&self.shared), name.into())
    }

    /// Replaces the list of servers. If the list differs, the current connection ends with
    /// [`SessionError::RemotesChanged`]. The cached rows stay until a new server responds, as after
    /// any lost connection.
    ///
    /// [`SessionError::RemotesChanged`]: crate::error::SessionError::RemotesChanged
    pub fn set_remotes(&self, remotes: Vec<Remote>) {
        self.shared.set_remotes(remotes);
    }

    /// Returns the most recently connected server, or `None` if the client has never connected.
    #[must_use]
    pub fn last_remote(&self) -> Option<Remote> {
        self.shared.last_remote()
    }

    /// Changes which rows of a table are monitored. The condition persists across reconnects.
    /// Returns a generation number immediately, without waiting for the server.
    ///
    /// The condition (or a later one) has taken effect once a [`crate::pending::Batch`] arrives whose
    /// `conditions` is at least that number. Changing the condition always produces such a batch,
    /// even if it is empty. Setting the same condition again does not.
    ///
    /// # Errors
    /// Fails if the monitor does not cover the table.
    pub fn set_condition(
        &self,
        table: &str,
        condition: MonitorCondition,
    ) -> Result<u64, NotMonitored> {
        let position = self
            .options
            .monitor
            .tables
            .iter()
            .position(|entry| &*entry.table == table)
            .ok_or_else(|| NotMonitored {
                table: table.to_owned(),
            })?;
        Ok(self.shared.set_condition(position, condition))
    }
}

impl Monitor {
    /// Waits for the next event, or returns `None` once the driver has exited. Unread changes are
    /// coalesced, so a slow caller sees at most one change per row. Cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        self.shared.next().await
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.detach_monitor();
    }
}

/// The error for a queued transaction whose `Driver` was dropped. This is not `ShutDown`, because
/// the driver may already have sent the transaction.
fn shut_down_before_reply() -> TransactError {
    let error = io::Error::new(io::ErrorKind::ConnectionAborted, "the client was shut down");
    TransactError::ConnectionLost {
        cause: Arc::new(SessionError::Io(error)),
    }
}

/// An element of the `transact` params array, which holds the database name followed by the
/// operations.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum Param<'a> {
    Database(&'a str),
    Operation(&'a Operation),
}
