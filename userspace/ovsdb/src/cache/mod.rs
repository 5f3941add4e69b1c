//! An in-memory copy of the monitored rows. Applies snapshots and incremental updates from the
//! server, and reports which rows changed.

mod diff;
mod interner;

use std::{collections::BTreeMap, sync::Arc};

pub(crate) use interner::Interner;
use serde::{
    Deserialize,
    de::{Error as _, IgnoredAny},
};
use serde_json::{Error, value::RawValue};

use super::{
    value::{Datum, Row, Uuid},
    wire::schema::Layout,
};

/// An inserted, modified or deleted row. Rows that start or stop matching the monitor condition are
/// also reported as inserted or deleted.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The row's table.
    pub table: Arc<str>,
    /// The row's UUID.
    pub uuid: Uuid,
    /// The row before the change; `None` if it was inserted.
    pub old: Option<Row>,
    /// The row after the change; `None` if it was deleted.
    pub new: Option<Row>,
}

/// The rows of every monitored table.
#[derive(Debug, Default)]
pub struct Cache {
    /// The cached tables, in the order of the monitor request.
    tables: Vec<Table>,
    interner: Interner,
}

#[derive(Debug)]
struct Table {
    layout: Layout,
    /// This is deliberately not a `HashMap`. Under churn, tombstones would make it double its
    /// capacity even though the row count stays the same.
    rows: BTreeMap<Uuid, Row>,
}

/// Row updates keyed by table (`<table-updates2>` in ovsdb-server(7)). Rows are kept as raw JSON
/// and parsed one at a time, since parsing them all up front would double the message's memory use.
type Updates<'a> = BTreeMap<String, &'a RawValue>;

/// An update to a single row (`<row-update2>`).
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RowUpdate<'a> {
    /// A new row. Omitted columns take their default values.
    #[serde(alias = "initial", borrow)]
    Insert(BTreeMap<String, &'a RawValue>),
    /// The changed columns of a known row.
    #[serde(borrow)]
    Modify(BTreeMap<String, &'a RawValue>),
    /// The row was deleted, or no longer matches the monitor's condition.
    Delete(IgnoredAny),
}

impl Cache {
    /// Sets the layouts of a new connection, which must list the same tables in the same order.
    /// Cached rows stay, so the next snapshot yields only differences. Returns whether the layouts
    /// changed.
    pub fn set_layouts(&mut self, layouts: Vec<Layout>) -> bool {
        if self.layouts().eq(&layouts) {
            return false;
        }
        let mut rows_by_table = std::mem::take(&mut self.tables)
            .into_iter()
            .map(|table| table.rows);
        let tables = layouts.into_iter().map(|layout| Table {
            layout,
            rows: rows_by_table.next().unwrap_or_default(),
        });
        self.tables = tables.collect();
        true
    }

    /// Returns the tables' layouts, in the order of the monitor request.
    pub fn layouts(&self) -> impl Iterator<Item = &Layout> {
        self.tables.iter().map(|table| &table.layout)
    }

    /// Iterates over a table's rows. `table` is its index in the monitor request.
    pub fn rows(&self, table: usize) -> impl Iterator<Item = (Uuid, &Row)> {
        self.tables
            .get(table)
            .into_iter()
            .flat_map(|table| table.rows.iter().map(|(uuid, row)| (*uuid, row)))
    }

    /// Returns all rows, grouped by table name.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Arc<str>, Vec<(Uuid, Row)>)> {
        self.tables
            .into_iter()
            .map(|table| (table.layout.table, table.rows.into_iter().collect()))
    }

    /// Applies a `monitor_cond_since` result, which is either a snapshot or the changes since the
    /// requested transaction. Rows that differ from the cache are appended to `changes`. Returns
    /// the latest transaction ID, which is nil if the server doesn't keep a history.
    ///
    /// # Errors
    /// Fails if the result is malformed or inconsistent with the cache, which then needs a new
    /// snapshot. Anything applied before the error is still appended to `changes`.
    pub fn monitor_reply(
        &mut self,
        result: &[u8],
        changes: &mut Vec<Change>,
    ) -> Result<Uuid, Error> {
        let (is_incremental, transaction, updates): (bool, Uuid, Updates<'_>) =
            serde_json::from_slice(result)?;
        let is_snapshot = !is_incremental;
        self.apply(&updates, is_snapshot, changes)?;
        Ok(transaction)
    }

    /// Applies the params of an `update3` and returns its transaction ID. Returns `None`, and
    /// applies nothing, if the update is for a monitor other than `monitor`.
    ///
    /// # Errors
    /// See [`Cache::monitor_reply`].
    pub fn update3(
        &mut self,
        params: &[u8],
        monitor: &str,
        changes: &mut Vec<Change>,
    ) -> Result<Option<Uuid>, Error> {
        let [monitor_id, transaction, updates]: [&RawValue; 3] = serde_json::from_slice(params)?;
        if serde_json::from_str(monitor_id.get()).ok() != Some(monitor) {
            return Ok(None);
        }
        let transaction = serde_json::from_str(transaction.get())?;
        let is_snapshot = false;
        self.apply(&serde_json::from_str(updates.get())?, is_snapshot, changes)?;
        Ok(Some(transaction))
    }

    /// Applies `updates`, skipping tables and columns that were not requested. A snapshot also
    /// deletes the cached rows that it does not list.
    fn apply(
        &mut self,
        updates: &Updates<'_>,
        is_snapshot: bool,
        changes: &mut Vec<Change>,
    ) -> Result<(), Error> {
        for Table { layout, rows } in &mut self.tables {
            let row_updates: BTreeMap<Uuid, &RawValue> = match updates.get(&*layout.table) {
                Some(json) => serde_json::from_str(json.get())?,
                None => BTreeMap::new(),
            };
            if is_snapshot {
                // Growing a large vector by doubling would briefly take 1.5 times its memory.
                changes.reserve_exact(row_updates.len().saturating_sub(rows.len()));
            }
            let mut record_change = |uuid, old, new| {
                changes.push(Change {
                    table: Arc::clone(&layout.table),
                    uuid,
                    old,
                    new,
                });
            };
            if is_snapshot {
                rows.retain(|uuid, row| {
                    let still_exists = row_updates.contains_key(uuid);
                    if !still_exists {
                        record_change(*uuid, Some(row.clone()), None);
                    }
                    still_exists
                });
            }

            for (uuid, update) in row_updates {
                let cached = rows.get(&uuid);
                let new = match serde_json::from_str(update.get())? {
                    RowUpdate::Insert(columns) => {
                        Some(read_row(layout, None, &columns, &mut self.interner)?)
                    }
                    RowUpdate::Modify(columns) if cached.is_some() && !is_snapshot => {
                        Some(read_row(layout, cached, &columns, &mut self.interner)?)
                    }
                    RowUpdate::Delete(_) if !is_snapshot => None,
                    // A modification of an uncached row, or anything but an insert in a snapshot.
                    _ => {
                        let table = &layout.table;
                        return Err(Error::custom(format_args!(
                            "table {table}: received a change to row {uuid}, which is not known"
                        )));
                    }
                };
                // Skip no-ops, such as a row that was inserted and deleted between two messages.
                if cached != new.as_ref() {
                    let old = match &new {
                        Some(row) => rows.insert(uuid, row.clone()),
                        None => rows.remove(&uuid),
                    };
                    record_change(uuid, old, new);
                }
            }
        }
        Ok(())
    }
}

/// Builds a row by applying `columns` to `old`, or to the column defaults if `old` is `None`.
fn read_row(
    layout: &Layout,
    old: Option<&Row>,
    columns: &BTreeMap<String, &RawValue>,
    interner: &mut Interner,
) -> Result<Row, Error> {
    let sent = layout.columns.iter().map(|name| {
        columns
            .get(&**name)
            .map(|raw| serde_json::from_str(raw.get()))
            .transpose()
    });
    // Monitor updates always send modified sets and maps as diffs.
    let is_difference = true;
    build_row(layout, old, sent, is_difference, interner)
}

/// Builds a row from `old` and `sent`, which yields the server's value for each column in `layout`,
/// or `None` for an omitted column. If `is_difference` is set, sets and maps are applied as diffs
/// against `old`.
pub(crate) fn build_row(
    layout: &Layout,
    old: Option<&Row>,
    sent: impl Iterator<Item = Result<Option<Datum>, Error>>,
    is_difference: bool,
    interner: &mut Interner,
) -> Result<Row, Error> {
    let mut values = Vec::with_capacity(layout.types.len());
    let columns = layout.columns.iter().zip(&layout.types).zip(sent);
    for (index, ((name, column_type), sent)) in columns.enumerate() {
        let old = old.and_then(|row| row.values().get(index));
        let mut value = match (sent?, old) {
            (None, Some(old)) => old.clone(),
            (None, None) => column_type.default_datum(),
            (Some(sent), old) => {
                let sent = column_type.conform(sent).map_err(|expected| {
                    let table = &layout.table;
                    Error::custom(format_args!(
                        "column {name} of table {table}: expected {expected}"
                    ))
                })?;
                match old {
                    Some(old) if is_difference && column_type.is_sent_as_difference() => {
                        diff::apply(old, sent)
                    }
                    _ => sent,
                }
            }
        };
        interner.intern(&mut value);
        values.push(value);
    }
    Ok(Row::from_shared(Arc::clone(&layout.columns), values.into()))
}

#[cfg(test)]
mod tests;
