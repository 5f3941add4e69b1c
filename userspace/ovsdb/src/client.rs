//! `Client` and `Monitor`: the handles through which callers use a database.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::{
    driver::Driver,
    error::{NotMonitored, TransactError},
    lock::{Lock, LockNameError},
    options::Options,
    pending::{Event, Shared},
    remote::Remote,
    session::Transaction,
    wire::{
        message::write_params,
        monitor::MonitorCondition,
        operation::Operation,
        outcome::{OperationResult, Outcome},
    },
};

/// A handle to send OVSDB transactions, request locks and change monitor conditions. Cheap to clone. The `Driver` ends
/// when every clone and the `Monitor` are dropped.
#[derive(Clone, Debug)]
pub struct Client {
    transactions: mpsc::Sender<Transaction>,
    shared: Arc<Shared>,
    options: Arc<Options>,
}

/// Receives the changes of the monitored rows.
#[derive(Debug)]
pub struct Monitor {
    shared: Arc<Shared>,
    /// Keeps the driver running.
    _transactions: mpsc::Sender<Transaction>,
}

impl Client {
    /// Creates the handles for a database and the driver that serves them. No connection is made
    /// until [`Driver::run`] runs.
    pub fn connect(options: Options) -> (Self, Monitor, Driver) {
        let (sender, transactions) = mpsc::channel(options.max_in_flight.max(1));
        let shared = Arc::new(Shared::new(options.monitor.conditions()));
        shared.want_remotes(options.remotes.clone());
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
    /// If the transaction is not known to be committed; see [`TransactError::changed_nothing`].
    pub async fn transact(
        &self,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
        self.execute(None, operations).await
    }

    async fn execute(
        &self,
        lock: Option<&str>,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
        if operations.is_empty() {
            return Ok(Vec::new());
        }
        let assertion = lock.map(|lock| Operation::assert_lock(lock.to_owned()));
        let operations = || assertion.iter().chain(operations);
        let params = std::iter::once(Param::Database(&self.options.database));
        let params: Vec<_> = params.chain(operations().map(Param::Operation)).collect();

        let (reply, reply_receiver) = oneshot::channel();
        let transaction = Transaction {
            params: write_params(&params),
            operations: operations().count(),
            reply,
        };
        let executed = async {
            let sent = self.transactions.send(transaction).await;
            sent.map_err(|_| TransactError::ShutDown)?;
            reply_receiver.await.map_err(|_| TransactError::ShutDown)?
        };
        let after = self.options.transact_timeout;
        tokio::time::timeout(after, executed)
            .await
            .map_err(|_| TransactError::TimedOut { after })?
    }

    /// Like [`Client::transact`], but commits only if this client holds the lock named `lock` (see [`Lock::name`]).
    ///
    /// The server checks this, so a client that has lost the lock without noticing changes nothing. The lock's
    /// assertion is left out of the results. Empty `operations` succeed without any check.
    ///
    /// # Errors
    /// As [`Client::transact`], and [`TransactError::NotLocked`].
    pub async fn transact_locked(
        &self,
        lock: &str,
        operations: &[Operation],
    ) -> Result<Vec<OperationResult>, TransactError> {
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
    /// If `name` is not a valid lock name.
    pub fn lock(&self, name: impl Into<Arc<str>>) -> Result<Lock, LockNameError> {
        Lock::new(Arc::clone(&self.shared), name.into())
    }

    /// Replaces the list of servers. If the list differs, the current connection ends with
    /// [`SessionError::RemotesChanged`]. The cached rows stay until a new server responds, as after
    /// any lost connection.
    ///
    /// [`SessionError::RemotesChanged`]: super::SessionError::RemotesChanged
    pub fn set_remotes(&self, remotes: Vec<Remote>) {
        self.shared.want_remotes(remotes);
    }

    /// The server of the current or last connection; `None` before the first.
    #[doc(hidden)]
    #[must_use]
    pub fn last_remote(&self) -> Option<Remote> {
        self.shared.last_remote()
    }

    /// Changes which rows of a table are monitored, on this connection and after every reconnect. Returns at once, with
    /// a generation number.
    ///
    /// The condition (or a later one) is in force from the first [`super::Batch`] whose `conditions` is at least that
    /// number. A changed condition always causes such a batch, even an empty one; an unchanged condition causes none.
    ///
    /// # Errors
    /// If the monitor does not cover the table.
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
        Ok(self.shared.want_condition(position, condition))
    }
}

impl Monitor {
    /// The next event; `None` once the driver has ended. Unread changes of one row are merged, so a
    /// slow caller finds at most one change per row. Cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        self.shared.next().await
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.detach_monitor();
    }
}

/// A param of `transact`: the database, then the operations.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum Param<'a> {
    Database(&'a str),
    Operation(&'a Operation),
}
