//! Operations of a transaction (RFC 7047, 5.2).

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::condition::Clause;
use crate::value::{Datum, Uuid};

/// The name of a table or column.
pub type Name = Cow<'static, str>;

/// One operation. The parts of a `where` must all hold; an empty one means every row.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum Operation {
    /// Adds a row.
    Insert(Insert),
    /// Sets columns of rows.
    Update(Update),
    /// Removes rows.
    Delete(Delete),
    /// Reads rows. Without the column `_uuid`, the server returns only distinct ones.
    Select(Select),
    /// Changes columns of rows in place.
    Mutate(Mutate),
    /// Fails the transaction unless rows match.
    Wait(Wait),
    /// A text for the database's log.
    Comment {
        /// The text.
        comment: Name,
    },
    /// Fails the transaction unless this client holds a lock.
    Assert {
        /// The lock's name.
        lock: Name,
    },
    /// Fails the transaction, so that it shows what it would do.
    Abort,
}

/// A row to add. Columns that are not set get their default.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Insert {
    table: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    uuid: Option<Uuid>,
    row: BTreeMap<Name, Datum>,
}

/// Columns to set.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Update {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    row: BTreeMap<Name, Datum>,
}

/// Rows to remove.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Delete {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
}

/// Rows to read.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Select {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    columns: Vec<Name>,
}

/// Columns to change in place.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Mutate {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    mutations: Vec<(Name, Mutator, Datum)>,
}

/// Rows that must (or must not) hold these values.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Wait {
    table: Name,
    #[serde(rename = "where")]
    conditions: Vec<Clause>,
    columns: Vec<Name>,
    until: &'static str,
    rows: Vec<BTreeMap<Name, Datum>>,
    /// Milliseconds.
    timeout: u64,
}

/// What [`Mutate`] does to a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Mutator {
    /// Adds to a number.
    #[serde(rename = "+=")]
    Add,
    /// Takes from a number.
    #[serde(rename = "-=")]
    Subtract,
    /// Multiplies a number.
    #[serde(rename = "*=")]
    Multiply,
    /// Divides a number.
    #[serde(rename = "/=")]
    Divide,
    /// The remainder of an integer.
    #[serde(rename = "%=")]
    Remainder,
    /// Adds elements to a set, or pairs to a map whose keys it lacks.
    #[serde(rename = "insert")]
    Insert,
    /// Takes elements out of a set, or keys or pairs out of a map.
    #[serde(rename = "delete")]
    Delete,
}

impl Operation {
    /// A row to add to `table`.
    pub fn insert(table: impl Into<Name>) -> Insert {
        Insert {
            table: table.into(),
            uuid: None,
            row: BTreeMap::new(),
        }
    }

    /// Columns to set, in every row of `table` until a condition is added.
    pub fn update(table: impl Into<Name>) -> Update {
        Update {
            table: table.into(),
            conditions: Vec::new(),
            row: BTreeMap::new(),
        }
    }

    /// Removes every row of `table` until a condition is added.
    pub fn delete(table: impl Into<Name>) -> Delete {
        Delete {
            table: table.into(),
            conditions: Vec::new(),
        }
    }

    /// Reads these columns of every row of `table` until a condition is added.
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

    /// Changes columns in place, in every row of `table` until a condition is added.
    pub fn mutate(table: impl Into<Name>) -> Mutate {
        Mutate {
            table: table.into(),
            conditions: Vec::new(),
            mutations: Vec::new(),
        }
    }

    /// Requires these columns of the rows that match to hold what [`Wait::row`] adds; without a
    /// timeout the server decides at once.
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

    /// Fails the transaction unless this client holds the lock of this name.
    pub fn assert_lock(lock: impl Into<Name>) -> Self {
        Self::Assert { lock: lock.into() }
    }

    /// A text for the database's log.
    pub fn comment(text: impl Into<Name>) -> Self {
        Self::Comment {
            comment: text.into(),
        }
    }
}

impl Insert {
    /// Chooses the row's identity (OVS ≥ 2.13), by which a repeated insert is recognised.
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
    /// Changes a column.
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
    /// Adds a row that must be there.
    #[must_use]
    pub fn row<C: Into<Name>>(mut self, row: impl IntoIterator<Item = (C, Datum)>) -> Self {
        let row = row.into_iter();
        self.rows
            .push(row.map(|(column, value)| (column.into(), value)).collect());
        self
    }

    /// Requires the rows to differ instead.
    #[must_use]
    pub const fn until_different(mut self) -> Self {
        self.until = "!=";
        self
    }

    /// How long the server may wait for it.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self
    }
}

/// The builders that have a `where`, and all as operations.
macro_rules! conditional {
    ($($builder:ident),*) => {$(
        impl $builder {
            /// Adds a condition to those that must hold.
            #[must_use]
            pub fn filter(mut self, clause: Clause) -> Self {
                self.conditions.push(clause);
                self
            }

            /// Restricts it to the row with this identity, which needs no search.
            #[must_use]
            pub fn by_uuid(self, uuid: Uuid) -> Self {
                self.filter(Clause::row(uuid))
            }
        }
    )*};
}
conditional!(Update, Delete, Select, Mutate, Wait);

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
