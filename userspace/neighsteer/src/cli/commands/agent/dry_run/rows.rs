//! Prints the database rows in a dry run either in full or as a count. The full list can be huge:
//! 500 networks on 500 nodes need 250,000 static bindings.

use neighsteer_contract::words::count;
use serde::{Serialize, Serializer};

/// The values of `--dry-run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Detail {
    Rows,
    Counts,
}

#[derive(Debug)]
pub(super) struct RowChanges<T> {
    pub(super) all: Vec<T>,
    pub(super) detail: Detail,
}

impl<T> Default for RowChanges<T> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            detail: Detail::Rows,
        }
    }
}

impl<T> RowChanges<T> {
    /// Returns the rows to print, which is an empty slice with `--dry-run=counts`.
    pub(super) fn rows_to_print(&self) -> &[T] {
        match self.detail {
            Detail::Rows => &self.all,
            Detail::Counts => &[],
        }
    }

    /// Returns the summary line that replaces the rows with `--dry-run=counts`.
    pub(super) fn count_line(&self, noun: &str) -> Option<String> {
        match self.detail {
            Detail::Rows => None,
            Detail::Counts => Some(format!("write {}", count(self.all.len(), noun))),
        }
    }
}

impl<T: Serialize> Serialize for RowChanges<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.detail {
            Detail::Rows => self.all.serialize(serializer),
            Detail::Counts => self.all.len().serialize(serializer),
        }
    }
}
