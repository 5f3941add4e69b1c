//! Transactions, and the server's answers.

use std::{net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    model::rows::Table,
    ovsdb::{
        Datum, ErrorKind, Operation, OperationResult, TransactError, Uuid,
        details::{identical_values, nonexistent_row},
    },
};

/// One transaction's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct BatchId(pub u64);

/// A change of one row of some table.
pub trait RowChange: Clone {
    /// The OVSDB operation that makes this change to the row of this port and address.
    fn operation(&self, port: &Arc<str>, ip: IpAddr) -> Operation;

    /// The row that is updated or deleted; `None` for a new one.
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

/// A condition for the commit of a transaction: the router port is still there, with this row and this name.
/// On OVN 23.03 a row for a port that has gone would stop northd. It becomes an OVSDB `wait` with a timeout
/// of 0 (RFC 7047, 5.2.6), before the operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The row of `Logical_Router_Port`.
    pub port_row: Uuid,
    /// The router port's name.
    pub port: Arc<str>,
}

/// The rows of one transaction. Report its outcome once to the `Mirror` or `StaticBindings` that made it: committed,
/// failed, or connection lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch<W, R> {
    /// The transaction's number, by which its outcome is reported.
    pub id: BatchId,
    /// The conditions that must hold for the commit.
    pub guards: Vec<Guard>,
    /// What to write, in this order.
    pub operations: Vec<RowOperation<W, R>>,
}

/// Why a transaction was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// There is another row with this port and address.
    DuplicateIndex,
    /// A row refers to one that is gone.
    MissingReference,
    /// A router port in `Batch::guards` is gone, or was recreated or renamed.
    GuardFailed,
    /// A value violates the schema in another way, or a new row's UUID is already in use.
    Constraint,
    /// The server does not accept the transaction from this client, because of role-based access or
    /// a lock.
    Refused,
    /// No row is at fault: for example, the server is no longer the leader, its disk is full, or it
    /// has not answered in time.
    Unavailable,
}

/// The refusal of a transaction. OVSDB has then written none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Why the transaction was refused.
    pub kind: FailureKind,
    /// The positions at fault in `Batch::operations`, or in `Batch::guards` for `GuardFailed`. Empty if the server
    /// names none: the batch is then halved, unless no row can be the cause.
    pub at_fault: Vec<usize>,
}

/// Counters of failed transactions and rows, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Errors {
    /// Transactions refused for a row that was there already.
    pub duplicate_index: u64,
    /// Transactions refused for a datapath that is gone.
    pub missing_reference: u64,
    /// Transactions refused for a router port that is gone.
    pub guard_failed: u64,
    /// Transactions refused for another constraint.
    pub constraint: u64,
    /// Transactions that the server does not accept from this client.
    pub refused: u64,
    /// Transactions that the server could not do at the time.
    pub unavailable: u64,
    /// Transactions under way when the connection was lost.
    pub unknown_outcome: u64,
    /// Rows at fault for a refused transaction. They are tried again later.
    pub rows_at_fault: u64,
    /// Updates and deletions that matched no row: it was gone, or another program had taken it over.
    pub rows_missed: u64,
    /// Rows that the OVSDB monitor did not show in time after their commit.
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
    /// The batch as OVSDB operations, the guards first.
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

    /// The positions in `operations` of the updates and deletions that matched no row. `results` includes the guards'.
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

    /// Classifies the error of this batch's transaction, and finds the operations at fault.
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
        let guards = self.guards.len();
        let kind = match (position, error.kind) {
            (Some(position), ErrorKind::TimedOut) if position < guards => {
                let at_fault = vec![position];
                let kind = FailureKind::GuardFailed;
                return Failure { kind, at_fault };
            }
            (None, ErrorKind::ConstraintViolation) => FailureKind::DuplicateIndex,
            (_, ErrorKind::ReferentialIntegrity) => FailureKind::MissingReference,
            (_, ErrorKind::ConstraintViolation | ErrorKind::Syntax | ErrorKind::DuplicateUuid) => {
                FailureKind::Constraint
            }
            (_, ErrorKind::NotOwner) => FailureKind::Refused,
            _ => FailureKind::Unavailable,
        };
        let at_fault = match position {
            Some(position) => position.checked_sub(guards).into_iter().collect(),
            None => self.blame(error.details.as_deref().unwrap_or_default()),
        };
        Failure { kind, at_fault }
    }

    /// The positions of the inserts that the `details` of an OVSDB error name, as a duplicate or
    /// for a missing reference.
    #[must_use]
    pub fn blame(&self, details: &str) -> Vec<usize> {
        let values = identical_values(details).unwrap_or_default();
        let missing = nonexistent_row(details).and_then(|row| row.parse().ok());
        let is_named = |operation: &RowOperation<W, R>| {
            let is_ip = |value: &&str| value.parse() == Ok(operation.ip);
            let is_duplicate = values.contains(&*operation.port) && values.iter().any(is_ip);
            let has_missing_reference = missing.is_some() && operation.write.reference() == missing;
            operation.write.row().is_none() && (is_duplicate || has_missing_reference)
        };
        self.operations
            .iter()
            .enumerate()
            .filter(|(_, operation)| is_named(operation))
            .map(|(position, _)| position)
            .collect()
    }
}

impl From<FailureKind> for Failure {
    /// No operation is known to be at fault.
    fn from(kind: FailureKind) -> Self {
        let at_fault = Vec::new();
        Self { kind, at_fault }
    }
}
