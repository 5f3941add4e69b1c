//! Builders that select the tables, columns and rows to monitor (`monitor_cond_since` in
//! ovsdb-server(7)).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Serialize, Serializer};

use super::condition::Clause;

/// The tables to monitor. Each table must appear at most once; this is not checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MonitorRequest {
    /// One entry per table.
    pub tables: Vec<TableRequest>,
}

/// The columns and rows to monitor in one table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableRequest {
    /// The table's name.
    pub table: Arc<str>,
    pub(super) columns: Vec<ColumnRequest>,
    /// Selects the monitored rows.
    pub condition: MonitorCondition,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ColumnRequest {
    pub(super) name: Arc<str>,
    /// Whether the column must exist. Optional columns may be missing from older schemas.
    pub(super) is_required: bool,
}

/// Which rows of a table a monitor covers.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum MonitorCondition {
    /// Every row.
    #[default]
    Every,
    /// Rows matching at least one clause. An empty list matches nothing.
    AnyOf(Vec<Clause>),
}

impl MonitorRequest {
    /// Creates an empty request.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a table.
    #[must_use]
    pub fn table(mut self, table: TableRequest) -> Self {
        self.tables.push(table);
        self
    }

    /// Returns each table's condition, in request order.
    pub(crate) fn conditions(&self) -> Vec<MonitorCondition> {
        self.tables
            .iter()
            .map(|table| table.condition.clone())
            .collect()
    }
}

impl TableRequest {
    /// Requests the given columns for every row in `table`. All the columns must exist.
    pub fn new<'a>(table: impl Into<Arc<str>>, columns: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            table: table.into(),
            columns: columns
                .into_iter()
                .map(|column| ColumnRequest {
                    name: column.into(),
                    is_required: true,
                })
                .collect(),
            condition: MonitorCondition::Every,
        }
    }

    /// Adds a column that is skipped if it isn't in the database's schema.
    #[must_use]
    pub fn optional_column(mut self, column: impl Into<Arc<str>>) -> Self {
        self.columns.push(ColumnRequest {
            name: column.into(),
            is_required: false,
        });
        self
    }

    /// Monitors only the rows that match `condition`.
    #[must_use]
    pub fn filter(mut self, condition: MonitorCondition) -> Self {
        self.condition = condition;
        self
    }
}

impl Serialize for MonitorCondition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Every => [true].serialize(serializer),
            // The server would interpret an empty list as matching every row.
            Self::AnyOf(clauses) if clauses.is_empty() => [false].serialize(serializer),
            Self::AnyOf(clauses) => clauses.serialize(serializer),
        }
    }
}

/// Builds the `<monitor-cond-update-requests>` of `monitor_cond_change` from table names and their
/// new conditions. It serialises as `{"TABLE": [{"where": CONDITION}]}`.
pub(crate) fn condition_changes<'a>(
    changes: impl Iterator<Item = (&'a str, &'a MonitorCondition)>,
) -> BTreeMap<&'a str, [BTreeMap<&'static str, &'a MonitorCondition>; 1]> {
    changes
        .map(|(table, condition)| {
            let request = BTreeMap::from([("where", condition)]);
            (table, [request])
        })
        .collect()
}
