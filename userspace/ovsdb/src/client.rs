//! The handles on a database.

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

/// Sends transactions. Cheap to clone; the driver ends when every clone and the monitor are gone.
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
    /// The handles on a database, and the driver that must run for them to work. Nothing is
    /// connected before [`Driver::run`] is.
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

    /// Executes operations as one transaction and returns one result for each. Many may be in
    /// flight; the server executes them in the order of the calls. Without
    /// [`Options::dedicated_writer`], what it changes among the monitored rows is queued for the
    /// [`Monitor`] before this returns.
    ///
    /// # Errors
    /// If it is not known to be committed; see [`TransactError::changed_nothing`].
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
        let (reply, answer) = oneshot::channel();
        let transaction = Transaction {
            params: write_params(&params),
            operations: operations().count(),
            reply,
        };
        let executed = async {
            let sent = self.transactions.send(transaction).await;
            sent.map_err(|_| TransactError::ShutDown)?;
            answer.await.map_err(|_| TransactError::ShutDown)?
        };
        let after = self.options.transact_timeout;
        tokio::time::timeout(after, executed)
            .await
            .map_err(|_| TransactError::TimedOut { after })?
    }

    /// The same, only while this client holds `lock` (as [`Lock::name`] has it), which has no result. The
    /// server decides: a client that has lost the lock and does not know it yet changes nothing.
    ///
    /// # Errors
    /// The same, and [`TransactError::NotLocked`].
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

    /// Wants to hold a lock, on the present connection and on those after it, until the handle is
    /// dropped.
    ///
    /// # Errors
    /// If no lock can have the name.
    pub fn lock(&self, name: impl Into<Arc<str>>) -> Result<Lock, LockNameError> {
        Lock::new(Arc::clone(&self.shared), name.into())
    }

    /// Looks for the database at other servers from now on: a connection to any of the former ones
    /// ends, with [`SessionError::RemotesChanged`]. What is known stays until the new servers
    /// respond, as after any loss of a connection.
    ///
    /// [`SessionError::RemotesChanged`]: super::SessionError::RemotesChanged
    pub fn set_remotes(&self, remotes: Vec<Remote>) {
        self.shared.want_remotes(remotes);
    }

    /// Changes which rows of a table the monitor covers, on the present connection and on those
    /// after it. Returns at once, with a number: the rows are those of this condition (or a later
    /// one) from the first [`super::Batch`] on whose `conditions` is not below it; such a batch
    /// follows in any case, without changes if need be.
    ///
    /// # Errors
    /// If the monitor does not cover the table.
    pub fn set_condition(
        &self,
        table: &str,
        condition: MonitorCondition,
    ) -> Result<u64, NotMonitored> {
        let mut tables = self.options.monitor.tables.iter();
        let position = tables.position(|entry| &*entry.table == table);
        let position = position.ok_or_else(|| NotMonitored {
            table: table.to_owned(),
        })?;
        Ok(self.shared.want_condition(position, condition))
    }
}

impl Monitor {
    /// The next event; `None` once the driver has ended. However late it is called, no more than
    /// one change a row waits. Cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        self.shared.next().await
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.leave();
    }
}

/// A param of `transact`: the database, then the operations.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum Param<'a> {
    Database(&'a str),
    Operation(&'a Operation),
}
