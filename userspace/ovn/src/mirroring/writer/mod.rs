//! Writes rows. The mirror and static bindings share this code.
//!
//! A machine decides what its rows need, and returns that as a [`Batch`]: one transaction. The driver
//! sends [`Batch::transaction`] and reports the outcome: [`Batch::missed`] after a commit,
//! [`Batch::failure`] after a refusal.
//!
//! Between the two, the writer knows which rows are being written, which changes the monitor has not
//! shown yet, and which rows the server refuses. A refused transaction that names no row is halved until
//! the row at fault is alone.

mod backoff;
mod in_flight;
mod row_index;
mod transaction;
mod wakes;

pub use backoff::Retry;
pub(crate) use backoff::{Holds, MEMORY_MS};
pub(crate) use in_flight::{Origin, Writer};
pub(crate) use row_index::{Identified, Table};
pub use transaction::{
    Batch, BatchId, Errors, Failure, FailureKind, Guard, RowChange, RowOperation,
};
pub(crate) use wakes::Wakes;
