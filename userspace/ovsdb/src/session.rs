//! The event loop for an established connection. It applies monitor updates and sends transactions,
//! condition changes and lock requests.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    connection::{Connection, sleep_until_deadline},
    error::{SessionError, TransactError},
    lock_state::{LockState, RequestedLocks},
    options::Options,
    pending::SharedState,
    remote::Remote,
    replica::{Conditions, MONITOR_ID, Replica},
    value::Uuid,
    wire::{
        message::{Incoming, serialise_params},
        monitor::condition_changes,
        outcome::{OperationResult, ServerError, parse_outcome},
    },
};

/// A transaction that is queued or in flight.
pub(crate) struct Transaction {
    /// The params of `transact`, as JSON; empty once it is sent.
    pub(crate) params: Vec<u8>,
    /// The number of operations in `params`.
    pub(crate) operations: usize,
    pub(crate) reply: oneshot::Sender<Result<Vec<OperationResult>, TransactError>>,
}

/// A `monitor_cond_change` request that is waiting for its reply.
struct PendingConditions {
    id: u64,
    conditions: Conditions,
    sent_at: Instant,
}

/// When a pending request times out. Earlier deadlines sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    at: Instant,
    timeout: Duration,
}

impl Deadline {
    fn new(sent_at: Instant, timeout: Duration) -> Self {
        Self {
            at: sent_at + timeout,
            timeout,
        }
    }
}

/// The state of one established OVSDB connection, including its pending requests.
pub(crate) struct Session<'a> {
    connection: Connection,
    /// The second connection, for transactions and locks, if `Options::dedicated_writer` is set.
    writer: Option<Connection>,
    replica: &'a mut Replica,
    options: &'a Options,
    /// The server list when the session started. The session is closed if the list changes.
    remotes: &'a [Remote],
    shared: &'a SharedState,
    /// In-flight transactions and their send times, keyed by request ID.
    in_flight: HashMap<u64, (Transaction, Instant)>,
    pending_conditions: Option<PendingConditions>,
    /// The locks requested on the connection that sends transactions.
    locks: RequestedLocks,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        connection: Connection,
        writer: Option<Connection>,
        replica: &'a mut Replica,
        options: &'a Options,
        remotes: &'a [Remote],
        shared: &'a SharedState,
    ) -> Self {
        Self {
            connection,
            writer,
            replica,
            options,
            remotes,
            shared,
            in_flight: HashMap::new(),
            pending_conditions: None,
            locks: RequestedLocks::default(),
        }
    }

    /// Runs until the connection fails, then fails all in-flight transactions with `ConnectionLost`
    /// and returns the error. Returns `None` if every handle was dropped.
    pub(crate) async fn run(
        mut self,
        transactions: &mut mpsc::Receiver<Transaction>,
    ) -> Option<Arc<SessionError>> {
        let serve_result = self.serve(transactions).await;
        self.replica.newest_log_position = self.connection.newest_log_position();
        let error = match serve_result {
            Ok(()) => return None,
            Err(error) => Arc::new(error),
        };
        for (transaction, _) in self.in_flight.into_values() {
            // The receiver is gone if the caller gave up waiting.
            let _caller_gone = transaction.reply.send(Err(TransactError::ConnectionLost {
                cause: Arc::clone(&error),
            }));
        }
        if self.pending_conditions.is_some() {
            // The cache may hold a mix of rows selected by the old and new conditions, so force a
            // snapshot.
            self.replica.last_transaction = Uuid::NIL;
        }
        Some(error)
    }

    /// Runs the event loop. Returns `Ok` once every handle has been dropped.
    async fn serve(
        &mut self,
        transactions: &mut mpsc::Receiver<Transaction>,
    ) -> Result<(), SessionError> {
        self.reconcile()?;
        loop {
            let next_deadline = self.next_deadline();
            let has_capacity = self.in_flight.len() < self.options.max_in_flight.max(1);
            tokio::select! {
                incoming = self.connection.next() => self.handle_incoming(incoming?)?,
                incoming = next_if_connected(self.writer.as_mut()) => match incoming? {
                    Incoming::Reply { id, result } => self.handle_reply(id, result),
                    other => self.handle_lock_notification(&other),
                },
                transaction = transactions.recv(), if has_capacity => match transaction {
                    Some(transaction) => self.send_transaction(transaction),
                    None => return Ok(()),
                },
                () = sleep_until_deadline(next_deadline.map(|deadline| deadline.at)) => {
                    let after = next_deadline.map_or(Duration::ZERO, |deadline| deadline.timeout);
                    return Err(SessionError::Unanswered { after });
                }
                () = self.shared.wait_until_wanted_state_changes() => self.reconcile()?,
            }
        }
    }

    /// Requests the wanted conditions and locks. Fails if the wanted servers have changed.
    fn reconcile(&mut self) -> Result<(), SessionError> {
        if *self.shared.wanted_remotes() != *self.remotes {
            return Err(SessionError::RemotesChanged);
        }
        self.request_wanted_conditions();
        let connection = self.writer.as_mut().unwrap_or(&mut self.connection);
        let request = |method, name: &str| connection.request(method, &serialise_params(&[name]));
        self.locks.reconcile(&self.shared.wanted_locks(), request);
        Ok(())
    }

    /// Returns the earliest deadline among the pending requests.
    fn next_deadline(&self) -> Option<Deadline> {
        // Allow twice the caller's timeout. By then the caller has stopped waiting and the
        // transaction is just occupying a slot in `in_flight`.
        let timeout = self.options.transact_timeout.saturating_mul(2);
        let transactions = self
            .in_flight
            .values()
            .map(|(_, sent_at)| Deadline::new(*sent_at, timeout));
        let conditions_sent_at = self
            .pending_conditions
            .as_ref()
            .map(|pending| pending.sent_at);
        let lock_and_condition_requests = self
            .locks
            .pending_send_times()
            .chain(conditions_sent_at)
            .map(|sent_at| Deadline::new(sent_at, self.options.snapshot_timeout));
        transactions.chain(lock_and_condition_requests).min()
    }

    fn send_transaction(&mut self, mut transaction: Transaction) {
        if transaction.reply.is_closed() {
            // The caller has stopped waiting, so the transaction is not sent.
            return;
        }
        let connection = self.writer.as_mut().unwrap_or(&mut self.connection);
        let id = connection.request("transact", &std::mem::take(&mut transaction.params));
        self.in_flight.insert(id, (transaction, Instant::now()));
    }

    fn handle_incoming(&mut self, incoming: Incoming) -> Result<(), SessionError> {
        match incoming {
            Incoming::Notification { method, params } if method == "update3" => {
                let mut changes = Vec::new();
                let result = self.replica.update(&params, self.options, &mut changes);
                self.shared.on_changes(changes);
                result
            }
            Incoming::Notification { method, .. } if method == "monitor_canceled" => {
                // After a schema conversion, the monitor cannot resume from the last transaction.
                self.replica.last_transaction = Uuid::NIL;
                Err(SessionError::MonitorCanceled)
            }
            Incoming::Reply { id, result } => {
                if let Some(pending) = self.pending_conditions.take_if(|pending| pending.id == id) {
                    return self.handle_conditions_reply(pending.conditions, result);
                }
                // Request IDs are per connection, so don't match this one against the writer's
                // requests.
                match self.writer {
                    None => self.handle_reply(id, result),
                    Some(_) => tracing::debug!(id, "ignoring a reply with an unknown id"),
                }
                Ok(())
            }
            other => {
                self.handle_lock_notification(&other);
                Ok(())
            }
        }
    }

    /// Publishes a lock's state from the reply to its `lock` request.
    fn handle_lock_reply(&self, name: &str, result: Result<Bytes, ServerError>) {
        #[derive(serde::Deserialize)]
        struct LockReply {
            locked: bool,
        }
        let reply = match result {
            Ok(result) => serde_json::from_slice(&result).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        match reply {
            Ok(LockReply { locked: true }) => self.shared.set_lock_state(name, LockState::Held),
            Ok(LockReply { locked: false }) => self.shared.set_lock_state(name, LockState::Waiting),
            Err(error) => tracing::warn!(lock = name, error, "the lock request failed"),
        }
    }

    /// Publishes a lock's state from a `locked` or `stolen` notification. Ignores other messages.
    fn handle_lock_notification(&self, message: &Incoming) {
        let (state, params) = match message {
            Incoming::Notification { method, params } if method == "locked" => {
                (LockState::Held, params)
            }
            Incoming::Notification { method, params } if method == "stolen" => {
                (LockState::Stolen, params)
            }
            _ => {
                tracing::debug!(incoming = ?message, "ignoring an unexpected message");
                return;
            }
        };
        if let Ok((name,)) = serde_json::from_slice::<(String,)>(params)
            && self.locks.is_answered(&name)
        {
            self.shared.set_lock_state(&name, state);
        }
    }

    /// Delivers a reply to the transaction or lock request with this ID.
    fn handle_reply(&mut self, id: u64, result: Result<Bytes, ServerError>) {
        let Some((transaction, _)) = self.in_flight.remove(&id) else {
            match self.locks.mark_answered(id) {
                Some(name) => self.handle_lock_reply(&name, result),
                None => tracing::debug!(id, "ignoring a reply with an unknown id"),
            }
            return;
        };
        let outcome = match result {
            Err(error) => Err(TransactError::Refused(error)),
            Ok(result) => match parse_outcome(&result, transaction.operations) {
                Ok(outcome) => outcome.map_err(TransactError::Aborted),
                Err(error) => Err(TransactError::Unreadable(Arc::new(error))),
            },
        };
        let _caller_gone = transaction.reply.send(outcome);
    }

    /// Handles a `monitor_cond_change` reply by activating `conditions` and requesting any newer
    /// ones. Fails if the reply is an error.
    fn handle_conditions_reply(
        &mut self,
        conditions: Conditions,
        result: Result<Bytes, ServerError>,
    ) -> Result<(), SessionError> {
        result.map_err(|error| SessionError::Refused {
            method: "monitor_cond_change",
            database: self.options.database.to_string(),
            error,
        })?;
        self.apply_conditions(conditions);
        self.request_wanted_conditions();
        Ok(())
    }

    /// Requests the wanted conditions. Does nothing while a change is pending, since the reply
    /// handler calls this again.
    fn request_wanted_conditions(&mut self) {
        if self.pending_conditions.is_some()
            || self.shared.wanted_generation() == self.replica.conditions.generation
        {
            return;
        }
        let wanted = self.shared.wanted_conditions();
        let requests = self.options.monitor.tables.iter();
        let wanted_and_current = wanted.tables.iter().zip(&self.replica.conditions.tables);
        let changed_tables = requests
            .zip(wanted_and_current)
            .filter(|(_, (wanted, current))| wanted != current)
            .map(|(request, (wanted, _))| (&*request.table, wanted));
        let changes = condition_changes(changed_tables);
        if changes.is_empty() {
            // The conditions were changed and then changed back, so only the generation is new.
            self.apply_conditions(wanted);
            return;
        }
        // The request takes the monitor's old and new ID, and we keep the same one.
        let params = serialise_params(&(MONITOR_ID, MONITOR_ID, changes));
        let id = self.connection.request("monitor_cond_change", &params);
        self.pending_conditions = Some(PendingConditions {
            id,
            conditions: wanted,
            sent_at: Instant::now(),
        });
    }

    fn apply_conditions(&mut self, conditions: Conditions) {
        self.shared.on_conditions_applied(conditions.generation);
        self.replica.conditions = conditions;
    }
}

/// Waits for the next message on `connection`, or forever if it is `None`.
async fn next_if_connected(connection: Option<&mut Connection>) -> Result<Incoming, SessionError> {
    match connection {
        Some(connection) => connection.next().await,
        None => std::future::pending().await,
    }
}
