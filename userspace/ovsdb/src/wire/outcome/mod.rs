//! What the server says to a transaction (RFC 7047, 4.1.3 and 5.2).

use std::{collections::BTreeMap, sync::Arc};

use serde::Deserialize;

use crate::value::{Datum, Row, Uuid};

/// What an operation of a committed transaction did.
#[derive(Clone, Debug, PartialEq)]
pub enum OperationResult {
    /// An insert.
    Inserted(Uuid),
    /// An update, delete or mutate, and how many rows it met.
    Count(u64),
    /// A select. Without a schema, a set of one value may come out as a scalar, and a real without
    /// a fraction as an integer; the accessors of [`Row`] allow for the former.
    Rows(Vec<Row>),
    /// A wait, comment or assertion of a lock.
    Done,
}

/// How far an operation of a transaction that was rolled back had come.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// It alone would have been fine.
    Undone(OperationResult),
    /// It failed.
    Failed(ServerError),
    /// It was not tried, since one before it failed.
    Skipped,
}

/// A transaction that changed nothing.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", self.summary())]
pub struct Aborted {
    /// One entry an operation, in order.
    pub operations: Vec<Outcome>,
    /// What failed when all operations together were to be committed: the extra last element of
    /// the result, such as a duplicate in an index.
    pub commit: Option<ServerError>,
}

/// Why the server refused a request, an operation, or the commit of all operations.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}", self.error, self.details.as_deref().map(|text| format!(": {text}")).unwrap_or_default())]
pub struct ServerError {
    /// Which kind.
    pub kind: ErrorKind,
    /// The server's word for it, such as `unknown database`.
    pub error: String,
    /// For people.
    pub details: Option<String>,
}

/// The kinds of error that callers distinguish (RFC 7047, 5.2 and ovsdb-server(7)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// An index, a limit on rows or a column's constraint would be violated.
    ConstraintViolation,
    /// A row would refer to one that is not there.
    ReferentialIntegrity,
    /// A condition of a `wait` was not met in time.
    TimedOut,
    /// The server has no room, on disk or in memory.
    NoResources,
    /// The server could not write its file.
    InputOutput,
    /// A server of a cluster lost its leader, or cannot write.
    NotLeader,
    /// A lock that was asserted is not held.
    NotOwner,
    /// The client requested the abort.
    Aborted,
    /// Two inserts chose one identity, or a row has it already.
    DuplicateUuid,
    /// The operation is malformed.
    Syntax,
    /// Anything else.
    Other,
}

/// A transaction's result that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("the result of a transaction of {operations} operations is malformed")]
pub struct OutcomeError {
    /// How many operations were sent.
    pub operations: usize,
    /// Why.
    #[source]
    pub source: serde_json::Error,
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
}

impl Aborted {
    /// The first failure, with the place of its operation; `None` for that of the commit.
    #[must_use]
    pub fn cause(&self) -> Option<(Option<usize>, &ServerError)> {
        self.operations
            .iter()
            .enumerate()
            .find_map(|(index, outcome)| match outcome {
                Outcome::Failed(error) => Some((Some(index), error)),
                Outcome::Undone(_) | Outcome::Skipped => None,
            })
            .or_else(|| self.commit.as_ref().map(|error| (None, error)))
    }

    fn summary(&self) -> String {
        let total = self.operations.len();
        match self.cause() {
            Some((Some(index), error)) => {
                format!("operation {} of {total} failed: {error}", index + 1)
            }
            Some((None, error)) => format!("the commit of {total} operations failed: {error}"),
            None => format!("{total} operations were undone"),
        }
    }
}

/// Reads the result of a transaction of `operations` operations.
///
/// # Errors
/// If it is malformed; the transaction may have been committed.
pub fn parse_outcome(
    result: &[u8],
    operations: usize,
) -> Result<Result<Vec<OperationResult>, Aborted>, OutcomeError> {
    let elements: Vec<Option<Element>> =
        serde_json::from_slice(result).map_err(|source| OutcomeError { operations, source })?;
    let mut outcomes: Vec<Outcome> = elements
        .into_iter()
        .map(|element| element.map_or(Outcome::Skipped, Into::into))
        .collect();
    let mut failed = outcomes.iter().any(|it| !matches!(it, Outcome::Undone(_)));
    // Whatever follows the operations is about the commit.
    let commit = outcomes.drain(operations.min(outcomes.len())..);
    let commit = { commit }.find_map(|outcome| match outcome {
        Outcome::Failed(error) => Some(error),
        Outcome::Undone(_) | Outcome::Skipped => None,
    });
    if outcomes.len() < operations {
        failed = true;
        outcomes.resize(operations, Outcome::Skipped);
    }
    if failed {
        return Ok(Err(Aborted {
            operations: outcomes,
            commit,
        }));
    }
    Ok(Ok(outcomes
        .into_iter()
        .filter_map(|outcome| match outcome {
            Outcome::Undone(result) => Some(result),
            Outcome::Failed(_) | Outcome::Skipped => None,
        })
        .collect()))
}

#[derive(Deserialize)]
struct Element {
    error: Option<String>,
    details: Option<String>,
    /// `["uuid", …]`.
    uuid: Option<(String, Uuid)>,
    count: Option<u64>,
    rows: Option<Vec<BTreeMap<Arc<str>, Datum>>>,
}

impl From<Element> for Outcome {
    fn from(element: Element) -> Self {
        if let Some(error) = element.error {
            return Self::Failed(ServerError::new(error, element.details));
        }
        Self::Undone(match (element.uuid, element.count, element.rows) {
            (Some((_, uuid)), ..) => OperationResult::Inserted(uuid),
            (_, Some(count), _) => OperationResult::Count(count),
            (.., Some(rows)) => OperationResult::Rows(rows.into_iter().map(Row::from).collect()),
            _ => OperationResult::Done,
        })
    }
}

#[cfg(test)]
mod tests;
