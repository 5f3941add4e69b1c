//! Converts batches of row changes into OVSDB transactions, and maps the server's results and
//! errors back to individual rows.

use std::{net::IpAddr, sync::Arc};

use neighsteer_ovsdb::{
    details::{identical_values, nonexistent_row},
    error::TransactError,
    value::{Datum, Uuid},
    wire::{
        operation::Operation,
        outcome::{ErrorKind, OperationResult},
    },
};
use serde::{Deserialize, Serialize};

use crate::model::rows::monitored::Table;

/// Identifies a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct BatchId(pub u64);

/// A change to a single row.
pub trait RowChange: Clone {
    /// Builds the OVSDB operation that applies this change for the given port and address.
    fn operation(&self, port: &Arc<str>, ip: IpAddr) -> Operation;

    /// The row being updated or deleted, or `None` for an insert.
    fn row(&self) -> Option<Uuid>;

    /// The row that an inserted row refers to, such as its datapath.
    fn reference(&self) -> Option<Uuid> {
        None
    }
}

/// One row to write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct RowOperation<W, R> {
    /// The router port, `logical_port`.
    pub port: Arc<str>,
    /// The neighbour's address, `ip`.
    pub ip: IpAddr,
    /// The change to make.
    pub write: W,
    /// Why the row is written.
    pub reason: R,
}

impl<W: RowChange, R> RowOperation<W, R> {
    pub(crate) fn new(port: &Arc<str>, ip: IpAddr, write: W, reason: R) -> Self {
        Self {
            port: Arc::clone(port),
            ip,
            write,
            reason,
        }
    }

    /// The change as an OVSDB operation.
    pub fn operation(&self) -> Operation {
        self.write.operation(&self.port, self.ip)
    }
}

/// A precondition that a router port still exists with the given UUID and name.
///
/// On OVN 23.03, writing a row for a deleted port would stop northd. Each guard is sent ahead of
/// the operations as an OVSDB `wait` with a zero timeout (RFC 7047, 5.2.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The UUID of the `Logical_Router_Port` row.
    pub port_row: Uuid,
    /// The router port's name.
    pub port: Arc<str>,
}

/// A set of row changes to send as one transaction. The outcome (committed, failed or connection
/// lost) must be reported exactly once to the `Mirror` or `StaticBindings` that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch<W, R> {
    /// The ID to use when reporting the outcome.
    pub id: BatchId,
    /// The conditions that must hold for the commit.
    pub guards: Vec<Guard>,
    /// The writes to perform, in order.
    pub operations: Vec<RowOperation<W, R>>,
}

/// Why a transaction was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// A row with this port and address already exists.
    DuplicateIndex,
    /// A referenced row no longer exists.
    MissingReference,
    /// A router port in `Batch::guards` was deleted, recreated or renamed.
    GuardFailed,
    /// A value violates the schema in another way, or a new row's UUID is already in use.
    Constraint,
    /// The server does not accept the transaction from this client, because of role-based access or
    /// a lock.
    Refused,
    /// A server-side failure unrelated to any row, such as lost leadership, a full disk or a
    /// timeout.
    Unavailable,
}

/// Describes a rejected transaction. None of its operations were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Why the transaction was refused.
    pub kind: FailureKind,
    /// Indices of the offending entries in `Batch::operations`, or in `Batch::guards` for
    /// `GuardFailed`. If the server did not identify any, this is empty and the batch is bisected,
    /// provided that a row could have caused the failure.
    pub at_fault: Vec<usize>,
}

/// Counters of failed transactions and rows, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Errors {
    /// Transactions rejected because a row already existed.
    pub duplicate_index: u64,
    /// Transactions rejected because a datapath no longer existed.
    pub missing_reference: u64,
    /// Transactions rejected because a router port no longer existed.
    pub guard_failed: u64,
    /// Transactions that violated any other constraint.
    pub constraint: u64,
    /// Transactions that this client was not permitted to run.
    pub refused: u64,
    /// Transactions that failed because the server was temporarily unavailable.
    pub unavailable: u64,
    /// Transactions that were in flight when the connection was lost.
    pub unknown_outcome: u64,
    /// Rows that caused a transaction to fail. They are retried later.
    pub rows_at_fault: u64,
    /// Updates and deletes that matched nothing because the row had been deleted or taken over by
    /// another program.
    pub rows_missed: u64,
    /// Committed rows that the OVSDB monitor did not report in time.
    pub unseen: u64,
}

impl Errors {
    pub(super) const fn count(&mut self, kind: FailureKind) {
        let counter = match kind {
            FailureKind::DuplicateIndex => &mut self.duplicate_index,
            FailureKind::MissingReference => &mut self.missing_reference,
            FailureKind::GuardFailed => &mut self.guard_failed,
            FailureKind::Constraint => &mut self.constraint,
            FailureKind::Refused => &mut self.refused,
            FailureKind::Unavailable => &mut self.unavailable,
        };
        *counter += 1;
    }
}

impl<W: RowChange, R> Batch<W, R> {
    /// Converts the batch to OVSDB operations, starting with the guards.
    pub fn transaction(&self) -> Vec<Operation> {
        let guards = self.guards.iter().map(|guard| {
            Operation::wait(Table::LogicalRouterPort.name(), ["name"])
                .by_uuid(guard.port_row)
                .row([("name", Datum::from(&*guard.port))])
                .into()
        });
        let operations = self.operations.iter().map(RowOperation::operation);
        guards.chain(operations).collect()
    }

    /// Returns the indices in `operations` of updates and deletes that matched nothing. `results`
    /// must include the guard results.
    #[must_use]
    pub fn missed(&self, results: &[OperationResult]) -> Vec<usize> {
        results
            .iter()
            .skip(self.guards.len())
            .enumerate()
            .filter(|(_, result)| matches!(result, OperationResult::Count(0)))
            .map(|(position, _)| position)
            .collect()
    }

    /// Classifies a transaction error and identifies the operations that caused it.
    #[must_use]
    pub fn failure(&self, error: &TransactError) -> Failure {
        let (position, error) = match error {
            TransactError::Aborted(aborted) => match aborted.cause() {
                Some(cause) => cause,
                None => return FailureKind::Unavailable.into(),
            },
            TransactError::Refused(_) => return FailureKind::Refused.into(),
            _ => return FailureKind::Unavailable.into(),
        };

        let guard_count = self.guards.len();
        let kind = match (position, error.kind) {
            // A guard is a `wait`, which times out if its condition is false.
            (Some(position), ErrorKind::TimedOut) if position < guard_count => {
                let at_fault = vec![position];
                let kind = FailureKind::GuardFailed;
                return Failure { kind, at_fault };
            }
            // Unique indexes are checked at commit, so the error has no position.
            (None, ErrorKind::ConstraintViolation) => FailureKind::DuplicateIndex,
            (_, ErrorKind::ReferentialIntegrity) => FailureKind::MissingReference,
            (_, ErrorKind::ConstraintViolation | ErrorKind::Syntax | ErrorKind::DuplicateUuid) => {
                FailureKind::Constraint
            }
            (_, ErrorKind::NotOwner) => FailureKind::Refused,
            _ => FailureKind::Unavailable,
        };

        let at_fault = match position {
            // The server's position counts the guards too. If it is a guard's, no row is at fault.
            Some(position) => position.checked_sub(guard_count).into_iter().collect(),
            None => self.blame(error.details.as_deref().unwrap_or_default()),
        };
        Failure { kind, at_fault }
    }

    /// Parses an OVSDB error's `details` and returns the indices of the inserts it reports as
    /// duplicates or as having a dangling reference.
    #[must_use]
    pub(crate) fn blame(&self, details: &str) -> Vec<usize> {
        let duplicate_values = identical_values(details).unwrap_or_default();
        let missing_row = nonexistent_row(details).and_then(|row| row.parse().ok());
        let is_culprit = |operation: &RowOperation<W, R>| {
            let is_ip = |value: &&str| value.parse() == Ok(operation.ip);
            let is_duplicate =
                duplicate_values.contains(&*operation.port) && duplicate_values.iter().any(is_ip);
            let has_missing_reference =
                missing_row.is_some() && operation.write.reference() == missing_row;
            let is_insert = operation.write.row().is_none();
            is_insert && (is_duplicate || has_missing_reference)
        };
        self.operations
            .iter()
            .enumerate()
            .filter(|(_, operation)| is_culprit(operation))
            .map(|(position, _)| position)
            .collect()
    }
}

impl From<FailureKind> for Failure {
    /// Creates a failure that is not attributed to any operation.
    fn from(kind: FailureKind) -> Self {
        let at_fault = Vec::new();
        Self { kind, at_fault }
    }
}
