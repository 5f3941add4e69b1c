//! Builders for the operations that make up a transaction (RFC 7047, 5.2).

use std::{borrow::Cow, collections::BTreeMap};

use serde::Serialize;

use super::condition::Clause;
use crate::value::{Datum, Uuid};

/// The name of a table or column.
pub type Name = Cow<'static, str>;

/// A single operation in a transaction. It applies to rows that match every `where` clause, or to
/// all rows if there are no clauses.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum Operation {
    /// Adds a row.
    Insert(Insert),
    /// Sets columns in the matching rows.
    Update(Update),
    /// Removes rows.
    Delete(Delete),
    /// Reads rows. The server removes duplicates unless `_uuid` is selected.
    Select(Select),
    /// Modifies columns in place in the matching rows.
    Mutate(Mutate),
    /// Fails the transaction unless the selected rows have the given values.
    Wait(Wait),
    /// Adds a comment to the database's log.
    Comment {
        /// The comment's text.
        comment: Name,
    },
    /// Fails the transaction unless this client holds a lock.
    Assert {
        /// The lock's name.
        lock: Name,
    },
    /// Always fails the transaction, which turns it into a dry run.
    Abort,
}

/// An `insert` operation. Unset columns take their default values.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Insert {
    table: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    uuid: Option<Uuid>,
    row: BTreeMap<Name, Datum>,
}

/// An `update` operation: sets columns of the matching rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Update {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    row: BTreeMap<Name, Datum>,
}

/// A `delete` operation: removes the matching rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Delete {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
}

/// A `select` operation: reads columns of the matching rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Select {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    columns: Vec<Name>,
}

/// A `mutate` operation: changes columns of the matching rows in place.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Mutate {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    mutations: Vec<(Name, Mutator, Datum)>,
}

/// A `wait` operation: requires the matching rows to have, or not to have, given values.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Wait {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    columns: Vec<Name>,
    until: &'static str,
    rows: Vec<BTreeMap<Name, Datum>>,
    /// Always 0, so that the server does not wait for the condition.
    timeout: u64,
}

/// The operator that [`Mutate`] applies to a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Mutator {
    /// Adds to a number.
    #[serde(rename = "+=")]
    Add,
    /// Subtracts from a number.
    #[serde(rename = "-=")]
    Subtract,
    /// Multiplies a number.
    #[serde(rename = "*=")]
    Multiply,
    /// Divides a number.
    #[serde(rename = "/=")]
    Divide,
    /// Replaces an integer with the remainder of a division.
    #[serde(rename = "%=")]
    Remainder,
    /// Adds elements to a set, or pairs to a map. Existing keys are not overwritten.
    #[serde(rename = "insert")]
    Insert,
    /// Removes elements from a set, or keys or pairs from a map.
    #[serde(rename = "delete")]
    Delete,
}

impl Operation {
    /// Starts an insert into `table`.
    pub fn insert(table: impl Into<Name>) -> Insert {
        Insert {
            table: table.into(),
            uuid: None,
            row: BTreeMap::new(),
        }
    }

    /// Starts an update. Without a filter, it changes every row of `table`.
    pub fn update(table: impl Into<Name>) -> Update {
        Update {
            table: table.into(),
            conditions: Vec::new(),
            row: BTreeMap::new(),
        }
    }

    /// Starts a delete. Without a filter, it removes every row of `table`.
    pub fn delete(table: impl Into<Name>) -> Delete {
        Delete {
            table: table.into(),
            conditions: Vec::new(),
        }
    }

    /// Starts a select of `columns`. Without a filter, it reads every row of `table`.
    pub fn select<C: Into<Name>>(
        table: impl Into<Name>,
        columns: impl IntoIterator<Item = C>,
    ) -> Select {
        Select {
            table: table.into(),
            conditions: Vec::new(),
            columns: columns.into_iter().map(Into::into).collect(),
        }
    }

    /// Starts a mutation. Without a filter, it changes every row of `table`.
    pub fn mutate(table: impl Into<Name>) -> Mutate {
        Mutate {
            table: table.into(),
            conditions: Vec::new(),
            mutations: Vec::new(),
        }
    }

    /// Starts a wait, which checks that `columns` in the matching rows equal the rows passed to
    /// [`Wait::row`]. The check succeeds or fails immediately.
    pub fn wait<C: Into<Name>>(
        table: impl Into<Name>,
        columns: impl IntoIterator<Item = C>,
    ) -> Wait {
        Wait {
            table: table.into(),
            conditions: Vec::new(),
            columns: columns.into_iter().map(Into::into).collect(),
            until: "==",
            rows: Vec::new(),
            timeout: 0,
        }
    }

    /// Fails the transaction unless this client holds `lock`.
    pub(crate) fn assert_lock(lock: impl Into<Name>) -> Self {
        Self::Assert { lock: lock.into() }
    }

    /// Adds a comment to the database's log.
    pub fn comment(text: impl Into<Name>) -> Self {
        Self::Comment {
            comment: text.into(),
        }
    }
}

impl Insert {
    /// Chooses the row's UUID (OVS ≥ 2.13), so that repeating the insert fails as a duplicate.
    #[must_use]
    pub const fn uuid(mut self, uuid: Uuid) -> Self {
        self.uuid = Some(uuid);
        self
    }

    /// Sets a column.
    #[must_use]
    pub fn set(mut self, column: impl Into<Name>, value: impl Into<Datum>) -> Self {
        self.row.insert(column.into(), value.into());
        self
    }
}

impl Update {
    /// Sets a column.
    #[must_use]
    pub fn set(mut self, column: impl Into<Name>, value: impl Into<Datum>) -> Self {
        self.row.insert(column.into(), value.into());
        self
    }
}

impl Mutate {
    /// Adds a mutation of one column.
    #[must_use]
    pub fn change(
        mut self,
        column: impl Into<Name>,
        mutator: Mutator,
        value: impl Into<Datum>,
    ) -> Self {
        self.mutations.push((column.into(), mutator, value.into()));
        self
    }
}

impl Wait {
    /// Adds a row to the expected result.
    #[must_use]
    pub fn row<C: Into<Name>>(mut self, row: impl IntoIterator<Item = (C, Datum)>) -> Self {
        let row = row.into_iter();
        self.rows
            .push(row.map(|(column, value)| (column.into(), value)).collect());
        self
    }

    /// Inverts the wait: the matching rows must differ from the given ones.
    #[must_use]
    pub const fn until_different(mut self) -> Self {
        self.until = "!=";
        self
    }
}

/// Implements `filter` and `by_uuid` for the builders that have a `where`.
macro_rules! impl_filters {
    ($($builder:ident),*) => {$(
        impl $builder {
            /// Adds a clause that the rows must match, in addition to earlier ones.
            #[must_use]
            pub fn filter(mut self, clause: Clause) -> Self {
                self.conditions.push(clause);
                self
            }

            /// Restricts the operation to the row with this UUID, avoiding a table scan.
            #[must_use]
            pub fn by_uuid(self, uuid: Uuid) -> Self {
                self.filter(Clause::row(uuid))
            }
        }
    )*};
}
impl_filters!(Update, Delete, Select, Mutate, Wait);

macro_rules! into_operation {
    ($($builder:ident),*) => {$(
        impl From<$builder> for Operation {
            fn from(builder: $builder) -> Self {
                Self::$builder(builder)
            }
        }
    )*};
}
into_operation!(Insert, Update, Delete, Select, Mutate, Wait);

#[cfg(test)]
mod tests;
