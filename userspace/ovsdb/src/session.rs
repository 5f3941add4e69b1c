//! A connection that is up: updates in, transactions out.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    connection::{Connection, at},
    error::{SessionError, TransactError},
    lock_state::{HeldLocks, LockState},
    options::Options,
    pending::Shared,
    remote::Remote,
    replica::{Conditions, MONITOR, Replica},
    value::Uuid,
    wire::{
        message::{Incoming, write_params},
        monitor::condition_changes,
        outcome::{OperationResult, ServerError, parse_outcome},
    },
};

/// A transaction on its way.
pub(crate) struct Transaction {
    /// The params of `transact`, as JSON; empty once it is sent.
    pub(crate) params: Vec<u8>,
    /// How many operations they hold.
    pub(crate) operations: usize,
    pub(crate) reply: oneshot::Sender<Result<Vec<OperationResult>, TransactError>>,
}

/// Serves one connection.
pub(crate) struct Session<'a> {
    connection: Connection,
    /// The connection of the transactions, if they have their own.
    writer: Option<Connection>,
    replica: &'a mut Replica,
    options: &'a Options,
    /// Where the server may be for this connection to go on.
    remotes: &'a [Remote],
    shared: &'a Shared,
    /// The transactions without an answer, and when they were sent.
    in_flight: HashMap<u64, (Transaction, Instant)>,
    /// The request that changes conditions, with what they will be, and when it was sent.
    changing: Option<(u64, Conditions, Instant)>,
    /// On the connection of the transactions.
    locks: HeldLocks,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        connection: Connection,
        writer: Option<Connection>,
        replica: &'a mut Replica,
        options: &'a Options,
        remotes: &'a [Remote],
        shared: &'a Shared,
    ) -> Self {
        Self {
            connection,
            writer,
            replica,
            options,
            remotes,
            shared,
            in_flight: HashMap::new(),
            changing: None,
            locks: HeldLocks::default(),
        }
    }

    /// Serves until the connection ends, or no handle is left (`None`). Every
    /// transaction gets an answer.
    pub(crate) async fn run(
        mut self,
        transactions: &mut mpsc::Receiver<Transaction>,
    ) -> Option<Arc<SessionError>> {
        let served = self.serve(transactions).await;
        self.replica.newest = self.connection.newest();
        let error = Arc::new(served.err()?);
        for (sent, _) in self.in_flight.into_values() {
            // The receiver is gone if the caller gave up waiting.
            let _gone = sent.reply.send(Err(TransactError::ConnectionLost {
                cause: Arc::clone(&error),
            }));
        }
        if self.changing.is_some() {
            // Some rows may have come under the new conditions, some not.
            self.replica.last_transaction = Uuid::NIL;
        }
        Some(error)
    }

    async fn serve(
        &mut self,
        transactions: &mut mpsc::Receiver<Transaction>,
    ) -> Result<(), SessionError> {
        self.reconcile()?;
        loop {
            let overdue = self.first_deadline();
            let room = self.in_flight.len() < self.options.max_in_flight.max(1);
            tokio::select! {
                incoming = self.connection.next() => self.receive(incoming?)?,
                incoming = next(self.writer.as_mut()) => match incoming? {
                    Incoming::Reply { id, result } => self.settle(id, result),
                    other => self.lock_notification(&other),
                },
                transaction = transactions.recv(), if room => match transaction {
                    Some(transaction) => self.send(transaction),
                    None => return Ok(()),
                },
                () = at(overdue.map(|(deadline, _)| deadline)) => {
                    let after = overdue.unzip().1.unwrap_or_default();
                    return Err(SessionError::Unanswered { after });
                }
                () = self.shared.wanted_changed() => self.reconcile()?,
            }
        }
    }

    /// Asks for the conditions and locks that are wanted, unless other servers are.
    fn reconcile(&mut self) -> Result<(), SessionError> {
        if *self.shared.wanted_remotes() != *self.remotes {
            return Err(SessionError::RemotesChanged);
        }
        self.change_conditions();
        let connection = self.writer.as_mut().unwrap_or(&mut self.connection);
        let request = |method, name: &str| connection.request(method, &write_params(&[name]));
        self.locks.reconcile(&self.shared.wanted_locks(), request);
        Ok(())
    }

    /// When the first request without an answer is overdue, and how long it has waited by then.
    fn first_deadline(&self) -> Option<(Instant, Duration)> {
        // A transaction's caller has given up long before; what is left is its place among those in flight.
        let timeout = self.options.transact_timeout.saturating_mul(2);
        let transactions = self.in_flight.values().map(|(_, at)| (*at, timeout));
        let changing = self.changing.as_ref().map(|(.., sent)| *sent);
        let others = self.locks.unanswered().chain(changing);
        let others = others.map(|sent| (sent, self.options.snapshot_timeout));
        let all = transactions.chain(others);
        all.map(|(sent, timeout)| (sent + timeout, timeout)).min()
    }

    fn send(&mut self, mut transaction: Transaction) {
        if transaction.reply.is_closed() {
            // The caller gave up waiting: it was never sent, and so it stays.
            return;
        }
        let connection = self.writer.as_mut().unwrap_or(&mut self.connection);
        let id = connection.request("transact", &std::mem::take(&mut transaction.params));
        self.in_flight.insert(id, (transaction, Instant::now()));
    }

    fn receive(&mut self, incoming: Incoming) -> Result<(), SessionError> {
        match incoming {
            Incoming::Notification { method, params } if method == "update3" => {
                let mut changes = Vec::new();
                let result = self.replica.update(&params, self.options, &mut changes);
                self.shared.changed(changes);
                result
            }
            Incoming::Notification { method, .. } if method == "monitor_canceled" => {
                // The rows of a converted database are not those of the last transaction.
                self.replica.last_transaction = Uuid::NIL;
                Err(SessionError::MonitorCanceled)
            }
            Incoming::Reply { id, result } => {
                if let Some((_, conditions, _)) = self.changing.take_if(|(it, ..)| *it == id) {
                    return self.changed_conditions(conditions, result);
                }
                // The ids of the two connections have nothing to do with each other.
                match self.writer {
                    None => self.settle(id, result),
                    Some(_) => tracing::debug!(id, "ignoring a reply with an unknown id"),
                }
                Ok(())
            }
            other => {
                self.lock_notification(&other);
                Ok(())
            }
        }
    }

    /// The answer to a request for a lock.
    fn locked(&self, name: &str, result: Result<Bytes, ServerError>) {
        #[derive(serde::Deserialize)]
        struct Answer {
            locked: bool,
        }
        let answer = match result {
            Ok(result) => serde_json::from_slice(&result).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(Answer { locked: true }) => self.shared.set_lock(name, LockState::Held),
            Ok(Answer { locked: false }) => self.shared.set_lock(name, LockState::Waiting),
            Err(error) => tracing::warn!(lock = name, error, "lock not granted"),
        }
    }

    /// A lock that came or went without our doing.
    fn lock_notification(&self, message: &Incoming) {
        let (state, params) = match message {
            Incoming::Notification { method, params } if method == "locked" => {
                (LockState::Held, params)
            }
            Incoming::Notification { method, params } if method == "stolen" => {
                (LockState::Stolen, params)
            }
            _ => return tracing::debug!(incoming = ?message, "ignoring an unexpected message"),
        };
        if let Ok((name,)) = serde_json::from_slice::<(String,)>(params)
            && self.locks.knows(&name)
        {
            self.shared.set_lock(&name, state);
        }
    }

    /// Hands a transaction or a lock the answer to its request.
    fn settle(&mut self, id: u64, result: Result<Bytes, ServerError>) {
        let Some((sent, _)) = self.in_flight.remove(&id) else {
            return match self.locks.answered(id) {
                Some(name) => self.locked(&name, result),
                None => tracing::debug!(id, "ignoring a reply with an unknown id"),
            };
        };
        let outcome = match result {
            Err(error) => Err(TransactError::Refused(error)),
            Ok(result) => match parse_outcome(&result, sent.operations) {
                Ok(outcome) => outcome.map_err(TransactError::Aborted),
                Err(error) => Err(TransactError::Unreadable(Arc::new(error))),
            },
        };
        let _gone = sent.reply.send(outcome);
    }

    /// The answer to a change of conditions.
    fn changed_conditions(
        &mut self,
        conditions: Conditions,
        result: Result<Bytes, ServerError>,
    ) -> Result<(), SessionError> {
        result.map_err(|error| SessionError::Refused {
            method: "monitor_cond_change",
            database: self.options.database.to_string(),
            error,
        })?;
        self.in_force(conditions);
        self.change_conditions();
        Ok(())
    }

    /// Requests the wanted conditions, unless a request is on its way: its answer comes back here.
    fn change_conditions(&mut self) {
        if self.changing.is_some()
            || self.shared.wanted_generation() == self.replica.conditions.generation
        {
            return;
        }
        let wanted = self.shared.wanted_conditions();
        let changes = self
            .options
            .monitor
            .tables
            .iter()
            .zip(wanted.tables.iter().zip(&self.replica.conditions.tables))
            .filter(|(_, (wanted, present))| wanted != present)
            .map(|(request, (wanted, _))| (&*request.table, wanted));
        let changes = condition_changes(changes);
        if changes.is_empty() {
            self.in_force(wanted);
            return;
        }
        let params = write_params(&(MONITOR, MONITOR, changes));
        let id = self.connection.request("monitor_cond_change", &params);
        self.changing = Some((id, wanted, Instant::now()));
    }

    fn in_force(&mut self, conditions: Conditions) {
        self.shared.conditions_in_force(conditions.generation);
        self.replica.conditions = conditions;
    }
}

/// The next message of a connection; without one, never.
async fn next(connection: Option<&mut Connection>) -> Result<Incoming, SessionError> {
    match connection {
        Some(connection) => connection.next().await,
        None => std::future::pending().await,
    }
}
