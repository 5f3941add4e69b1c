//! Counters for static binding writes, transactions and errors.

use serde::{Deserialize, Serialize};

use super::static_write::{Reason, RowWrite};
use crate::mirroring::writer::Errors;

/// Committed static binding writes, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Writes {
    /// Rows inserted.
    pub inserted: u64,
    /// Rows replaced, because of a wrong MAC or a missing mark.
    pub updated: u64,
    /// Rows deleted because they were duplicates, were on the default network's router, or did not
    /// belong to any node.
    pub deleted: u64,
    /// Rows deleted immediately because their router stopped being a follower or their port was
    /// removed.
    pub deleted_urgently: u64,
    /// Rows deleted because static bindings are no longer used.
    pub withdrawn: u64,
}

impl Writes {
    pub(super) const fn count(&mut self, write: RowWrite, reason: Reason) {
        let counter = match (write, reason) {
            _ if write.is_delete_for_replacement(reason) => return,
            (_, Reason::WrongMac | Reason::Unmarked) => &mut self.updated,
            (RowWrite::Insert { .. }, _) => &mut self.inserted,
            (RowWrite::Delete { .. }, Reason::Leaving | Reason::Gone) => &mut self.deleted_urgently,
            (RowWrite::Delete { .. }, Reason::Withdrawn) => &mut self.withdrawn,
            (RowWrite::Delete { .. }, _) => &mut self.deleted,
        };
        *counter += 1;
    }

    /// Returns the total number of writes.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.inserted + self.updated + self.deleted + self.deleted_urgently + self.withdrawn
    }
}

/// Cumulative static binding counters since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Transactions committed.
    pub transactions: u64,
    /// The subset of `transactions` that cleaned up leaving, deleted or recreated ports.
    pub urgent_transactions: u64,
    /// Batching windows that have closed, whether or not a write followed.
    pub windows: u64,
    /// Rows written.
    pub writes: Writes,
    /// Failed transactions and rows, by kind.
    pub errors: Errors,
    /// How often another client changed or deleted a row so that it had to be written again.
    pub contested: u64,
}
