//! OVSDB write tracking and retry logic, shared by the mirror and static bindings.
//!
//! Each of those state machines returns the changes it needs as a [`Batch`], which maps to one
//! transaction. The driver sends [`Batch::transaction`] and reports the outcome back, using
//! [`Batch::missed`] on success or [`Batch::failure`] on error.
//!
//! The writer tracks which rows are in flight, which changes the monitor has yet to report, and
//! which rows the server rejects. If an error does not identify the offending row, the transaction
//! is bisected to isolate it.

mod backoff;
mod in_flight;
mod row_index;
mod transaction;

pub use backoff::Retry;
pub(crate) use backoff::{Backoffs, HISTORY_RETENTION_MS};
pub(crate) use in_flight::{Origin, Urgency, Writer};
pub(crate) use row_index::{HasUuid, Table};
pub use transaction::{Batch, BatchId, FailureKind, Guard, RowChange};
pub(crate) use transaction::{Errors, Failure, RowOperation};
