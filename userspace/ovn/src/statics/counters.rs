//! What was done, as plain numbers.

use serde::{Deserialize, Serialize};

use super::batch::{Reason, RowWrite};
use crate::writer::Errors;

/// Rows written and committed, by what was done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Writes {
    /// Rows inserted.
    pub inserted: u64,
    /// Rows updated.
    pub updated: u64,
    /// Rows deleted that no node needs any more.
    pub deleted: u64,
    /// Rows deleted of ports that were leaving or gone.
    pub deleted_urgently: u64,
    /// Rows deleted since static bindings are no longer used.
    pub withdrawn: u64,
}

impl Writes {
    pub(super) const fn count(&mut self, write: RowWrite, reason: Reason) {
        *match (write, reason) {
            _ if write.makes_room(reason) => return,
            (RowWrite::Update { .. }, _) | (_, Reason::WrongMac | Reason::Unmarked) => {
                &mut self.updated
            }
            (RowWrite::Insert { .. }, _) => &mut self.inserted,
            (RowWrite::Delete { .. }, Reason::Leaving | Reason::Gone) => &mut self.deleted_urgently,
            (RowWrite::Delete { .. }, Reason::Withdrawn) => &mut self.withdrawn,
            (RowWrite::Delete { .. }, _) => &mut self.deleted,
        } += 1;
    }

    /// All of them.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.inserted + self.updated + self.deleted + self.deleted_urgently + self.withdrawn
    }
}

/// From the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Transactions committed.
    pub transactions: u64,
    /// Those among them that did not wait for the gathering window.
    pub urgent_transactions: u64,
    /// Gathering windows that ended.
    pub windows: u64,
    /// Rows written.
    pub writes: Writes,
    /// What went wrong.
    pub errors: Errors,
    /// Rows that another client changed or deleted so that they are wrong.
    pub contested: u64,
}
