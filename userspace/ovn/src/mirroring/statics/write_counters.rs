//! Counters of static bindings and their transactions.

use serde::{Deserialize, Serialize};

use super::static_write::{Reason, RowWrite};
use crate::mirroring::writer::Errors;

/// The numbers of committed writes of static bindings, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Writes {
    /// Rows inserted.
    pub inserted: u64,
    /// Rows replaced, because of a wrong MAC or a missing mark.
    pub updated: u64,
    /// Rows deleted because no node has the address, as duplicates, or at the default network's router.
    pub deleted: u64,
    /// Rows deleted at once, because their router was no follower any more or their port was gone.
    pub deleted_urgently: u64,
    /// Rows deleted because static bindings are no longer used.
    pub withdrawn: u64,
}

impl Writes {
    pub(super) const fn count(&mut self, write: RowWrite, reason: Reason) {
        let counter = match (write, reason) {
            _ if write.makes_room(reason) => return,
            (RowWrite::Update { .. }, _) | (_, Reason::WrongMac | Reason::Unmarked) => {
                &mut self.updated
            }
            (RowWrite::Insert { .. }, _) => &mut self.inserted,
            (RowWrite::Delete { .. }, Reason::Leaving | Reason::Gone) => &mut self.deleted_urgently,
            (RowWrite::Delete { .. }, Reason::Withdrawn) => &mut self.withdrawn,
            (RowWrite::Delete { .. }, _) => &mut self.deleted,
        };
        *counter += 1;
    }

    /// The sum of all kinds of writes.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.inserted + self.updated + self.deleted + self.deleted_urgently + self.withdrawn
    }
}

/// The counters of static bindings since the agent's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Transactions committed.
    pub transactions: u64,
    /// Those of `transactions` that deleted the rows of ports that left, were gone or were recreated.
    pub urgent_transactions: u64,
    /// How often the delay for collecting changes (`Settings::gather_ms`) has ended, whether or not a write followed.
    pub windows: u64,
    /// Rows written.
    pub writes: Writes,
    /// Failed transactions and rows, by kind.
    pub errors: Errors,
    /// How often another client changed or deleted a row so that it had to be written again.
    pub contested: u64,
}
