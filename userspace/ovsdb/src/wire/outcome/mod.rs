//! Parses the server's reply to a transaction into per-operation results and errors (RFC 7047,
//! 4.1.3 and 5.2).

use std::{collections::BTreeMap, sync::Arc};

use serde::Deserialize;

use crate::value::{Datum, Row, Uuid};

/// The result of a successful operation. Inside `Outcome::Undone`, the operation was rolled back.
#[derive(Clone, Debug, PartialEq)]
pub enum OperationResult {
    /// The UUID of an inserted row.
    Inserted(Uuid),
    /// How many rows an update, delete or mutate matched.
    Count(u64),
    /// The rows returned by a select. Because they are parsed without the schema, a single-element
    /// set may appear as a scalar (which [`Row`]'s accessors handle), and a real without a
    /// fractional part may appear as an integer.
    Rows(Vec<Row>),
    /// A wait, comment or lock assertion succeeded.
    Done,
}

/// What happened to one operation of an aborted transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The operation succeeded with this result, and was rolled back.
    Undone(OperationResult),
    /// The operation failed.
    Failed(ServerError),
    /// The operation was not executed, because an earlier one failed.
    Skipped,
}

/// A transaction that the server rolled back.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", self.summary())]
pub struct Aborted {
    /// One entry per operation, in order.
    pub operations: Vec<Outcome>,
    /// An error from the commit itself, such as a unique index violation. The server appends it
    /// after the per-operation results.
    pub commit: Option<ServerError>,
}

/// An error returned by the server for a request, an operation or a commit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}", self.error, self.details_suffix())]
pub struct ServerError {
    /// The classification of `error`.
    pub kind: ErrorKind,
    /// The server's error string, such as `unknown database`.
    pub error: String,
    /// The server's human-readable explanation.
    pub details: Option<String>,
}

/// The kinds of error that callers distinguish (RFC 7047, 5.2 and ovsdb-server(7)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// An index, row limit or column constraint would be violated.
    ConstraintViolation,
    /// A row would refer to a row that does not exist.
    ReferentialIntegrity,
    /// A `wait` operation timed out.
    TimedOut,
    /// The server is out of disk space or memory.
    NoResources,
    /// The server could not write its file.
    InputOutput,
    /// A cluster member is not the leader, or the cluster cannot commit.
    NotLeader,
    /// A lock that was asserted is not held.
    NotOwner,
    /// The client requested the abort.
    Aborted,
    /// The UUID is already used by an existing row or another insert.
    DuplicateUuid,
    /// The operation is malformed, or names an unknown table or column.
    Syntax,
    /// Any other error.
    Other,
}

/// A transaction's result cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("the reply to a transaction with {operations} operations is malformed")]
pub struct OutcomeError {
    /// How many operations were sent.
    pub(crate) operations: usize,
    /// The parse error.
    #[source]
    pub(crate) source: serde_json::Error,
}

impl ServerError {
    pub(super) fn new(error: String, details: Option<String>) -> Self {
        let kind = match &*error {
            "constraint violation" => ErrorKind::ConstraintViolation,
            "referential integrity violation" => ErrorKind::ReferentialIntegrity,
            "timed out" => ErrorKind::TimedOut,
            "resources exhausted" => ErrorKind::NoResources,
            "I/O error" => ErrorKind::InputOutput,
            "not leader" | "cluster error" => ErrorKind::NotLeader,
            "not owner" => ErrorKind::NotOwner,
            "aborted" => ErrorKind::Aborted,
            "duplicate uuid" | "duplicate uuid-name" => ErrorKind::DuplicateUuid,
            "syntax error" | "unknown column" | "unknown table" => ErrorKind::Syntax,
            _ => ErrorKind::Other,
        };
        Self {
            kind,
            error,
            details,
        }
    }

    fn details_suffix(&self) -> String {
        match &self.details {
            Some(details) => format!(": {details}"),
            None => String::new(),
        }
    }
}

impl Aborted {
    /// Returns the first error, with the index of the failed operation. The index is `None` if the
    /// commit failed.
    #[must_use]
    pub fn cause(&self) -> Option<(Option<usize>, &ServerError)> {
        for (index, outcome) in self.operations.iter().enumerate() {
            if let Outcome::Failed(error) = outcome {
                return Some((Some(index), error));
            }
        }
        let commit_error = self.commit.as_ref()?;
        Some((None, commit_error))
    }

    fn summary(&self) -> String {
        let total = self.operations.len();
        match self.cause() {
            Some((Some(index), error)) => {
                format!("operation {} of {total} failed: {error}", index + 1)
            }
            Some((None, error)) => format!("the commit of {total} operations failed: {error}"),
            None => format!("{total} operations were rolled back"),
        }
    }
}

/// Parses a transaction result, given the number of operations sent. The inner `Result` is `Ok` if
/// the transaction was committed.
///
/// # Errors
/// Fails if the result is malformed; the transaction may have been committed.
pub fn parse_outcome(
    result: &[u8],
    operations: usize,
) -> Result<Result<Vec<OperationResult>, Aborted>, OutcomeError> {
    let elements: Vec<Option<RawResult>> =
        serde_json::from_slice(result).map_err(|source| OutcomeError { operations, source })?;
    // Successful operations start out as `Undone`, and are unwrapped below if nothing failed.
    let mut outcomes: Vec<Outcome> = elements
        .into_iter()
        .map(|element| element.map_or(Outcome::Skipped, Into::into))
        .collect();
    let mut failed = outcomes
        .iter()
        .any(|outcome| !matches!(outcome, Outcome::Undone(_)));

    // Any extra element after the per-operation results is a commit error.
    let extra_start = operations.min(outcomes.len());
    let commit_error = outcomes
        .drain(extra_start..)
        .find_map(|outcome| match outcome {
            Outcome::Failed(error) => Some(error),
            Outcome::Undone(_) | Outcome::Skipped => None,
        });
    // A reply with too few results counts as aborted.
    if outcomes.len() < operations {
        failed = true;
        outcomes.resize(operations, Outcome::Skipped);
    }

    if failed {
        return Ok(Err(Aborted {
            operations: outcomes,
            commit: commit_error,
        }));
    }
    let results = outcomes
        .into_iter()
        .filter_map(|outcome| match outcome {
            Outcome::Undone(result) => Some(result),
            Outcome::Failed(_) | Outcome::Skipped => None,
        })
        .collect();
    Ok(Ok(results))
}

/// One element of the reply's result array. Which fields are set depends on the operation.
#[derive(Deserialize)]
struct RawResult {
    error: Option<String>,
    details: Option<String>,
    /// An inserted row's UUID, in its JSON form `["uuid", …]`.
    uuid: Option<(String, Uuid)>,
    count: Option<u64>,
    rows: Option<Vec<BTreeMap<Arc<str>, Datum>>>,
}

impl From<RawResult> for Outcome {
    fn from(element: RawResult) -> Self {
        if let Some(error) = element.error {
            return Self::Failed(ServerError::new(error, element.details));
        }
        let result = if let Some((_, uuid)) = element.uuid {
            OperationResult::Inserted(uuid)
        } else if let Some(count) = element.count {
            OperationResult::Count(count)
        } else if let Some(rows) = element.rows {
            OperationResult::Rows(rows.into_iter().map(Row::from).collect())
        } else {
            OperationResult::Done
        };
        // `Undone` is provisional: `parse_outcome` unwraps it if the transaction was committed.
        Self::Undone(result)
    }
}

#[cfg(test)]
mod tests;
