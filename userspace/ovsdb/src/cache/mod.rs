//! The monitored rows, kept up to date by snapshots and differences.

mod diff;
mod interner;

use std::{collections::BTreeMap, sync::Arc};

use interner::Interner;
use serde::{
    Deserialize,
    de::{Error as _, IgnoredAny},
};
use serde_json::{Error, value::RawValue};

use super::{
    value::{Datum, Row, Uuid},
    wire::schema::Layout,
};

/// A row that came, changed or went. A row also comes or goes when the monitor's condition starts
/// or ceases to cover it.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Its table.
    pub table: Arc<str>,
    /// The row.
    pub uuid: Uuid,
    /// What it was; `None` for a new row.
    pub old: Option<Row>,
    /// What it is; `None` for one that is gone.
    pub new: Option<Row>,
}

/// The rows of every monitored table.
#[derive(Debug, Default)]
pub struct Cache {
    /// In the order of the request.
    tables: Vec<Table>,
    /// Shared texts.
    interner: Interner,
}

#[derive(Debug)]
struct Table {
    layout: Layout,
    /// A tree: a hash table whose rows come and go uses up its places, and doubles although it holds
    /// no more than before.
    rows: BTreeMap<Uuid, Row>,
}

/// Changes of rows by table (`<table-updates2>` in ovsdb-server(7)). Each row is read when its turn comes:
/// all of them at once would take as much memory again as the text.
type Updates<'a> = BTreeMap<String, &'a RawValue>;

/// What happened to a row.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RowUpdate<'a> {
    /// It is there, with these columns; others have their default.
    #[serde(alias = "initial", borrow)]
    Insert(BTreeMap<String, &'a RawValue>),
    /// These columns changed.
    #[serde(borrow)]
    Modify(BTreeMap<String, &'a RawValue>),
    /// It is gone, or the condition does not cover it any more.
    Delete(IgnoredAny),
}

impl Cache {
    /// Takes over the layouts of a new connection, for the same tables in the same order. Rows
    /// stay, so that the next snapshot yields only differences. `false` if the layouts are the
    /// ones it had.
    pub fn set_layouts(&mut self, layouts: Vec<Layout>) -> bool {
        if self.layouts().eq(&layouts) {
            return false;
        }
        let mut rows = std::mem::take(&mut self.tables)
            .into_iter()
            .map(|table| table.rows);
        let tables = layouts.into_iter().map(|layout| Table {
            layout,
            rows: rows.next().unwrap_or_default(),
        });
        self.tables = tables.collect();
        true
    }

    /// The layouts, in the order of the request.
    pub fn layouts(&self) -> impl Iterator<Item = &Layout> {
        self.tables.iter().map(|table| &table.layout)
    }

    /// The rows of a table, by its place in the request.
    pub fn rows(&self, table: usize) -> impl Iterator<Item = (Uuid, &Row)> {
        let rows = self.tables.get(table).into_iter();
        rows.flat_map(|table| table.rows.iter().map(|(uuid, row)| (*uuid, row)))
    }

    /// Hands out all rows, by table.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Arc<str>, Vec<(Uuid, Row)>)> {
        let tables = self.tables.into_iter();
        tables.map(|table| (table.layout.table, table.rows.into_iter().collect()))
    }

    /// Takes the result of `monitor_cond_since`: a snapshot, or the differences since the transaction that
    /// was named. Returns the newest transaction; nil if the server keeps none. `changes` receives
    /// only what differs.
    ///
    /// # Errors
    /// If it is malformed or does not fit the rows: a snapshot is needed then. `changes` holds what
    /// was done so far.
    pub fn monitor_reply(
        &mut self,
        result: &[u8],
        changes: &mut Vec<Change>,
    ) -> Result<Uuid, Error> {
        let (is_difference, transaction, updates): (bool, Uuid, Updates<'_>) =
            serde_json::from_slice(result)?;
        self.apply(&updates, !is_difference, changes)?;
        Ok(transaction)
    }

    /// Takes the params of an `update3` and returns its transaction; `None` if it belongs to another
    /// monitor.
    ///
    /// # Errors
    /// As [`Cache::monitor_reply`].
    pub fn update3(
        &mut self,
        params: &[u8],
        monitor: &str,
        changes: &mut Vec<Change>,
    ) -> Result<Option<Uuid>, Error> {
        let [owner, transaction, updates]: [&RawValue; 3] = serde_json::from_slice(params)?;
        if serde_json::from_str(owner.get()).ok() != Some(monitor) {
            return Ok(None);
        }
        let transaction = serde_json::from_str(transaction.get())?;
        self.apply(&serde_json::from_str(updates.get())?, false, changes)?;
        Ok(Some(transaction))
    }

    /// Tables and columns that were not requested are skipped.
    fn apply(
        &mut self,
        updates: &Updates<'_>,
        is_snapshot: bool,
        changes: &mut Vec<Change>,
    ) -> Result<(), Error> {
        for Table { layout, rows } in &mut self.tables {
            let updates: BTreeMap<Uuid, &RawValue> = match updates.get(&*layout.table) {
                Some(updates) => serde_json::from_str(updates.get())?,
                None => BTreeMap::new(),
            };
            if is_snapshot {
                // A list of many that doubles takes half as much again for a moment.
                changes.reserve_exact(updates.len().saturating_sub(rows.len()));
            }
            let mut change = |uuid, old, new| {
                changes.push(Change {
                    table: Arc::clone(&layout.table),
                    uuid,
                    old,
                    new,
                });
            };
            if is_snapshot {
                rows.retain(|uuid, row| {
                    let stays = updates.contains_key(uuid);
                    if !stays {
                        change(*uuid, Some(row.clone()), None);
                    }
                    stays
                });
            }
            for (uuid, update) in updates {
                let known = rows.get(&uuid);
                let new = match serde_json::from_str(update.get())? {
                    RowUpdate::Insert(columns) => {
                        Some(read_row(layout, None, &columns, &mut self.interner)?)
                    }
                    RowUpdate::Modify(columns) if known.is_some() && !is_snapshot => {
                        Some(read_row(layout, known, &columns, &mut self.interner)?)
                    }
                    RowUpdate::Delete(_) if !is_snapshot => None,
                    _ => {
                        let table = &layout.table;
                        return Err(Error::custom(format_args!(
                            "table {table}: a change of row {uuid}, which is not known"
                        )));
                    }
                };
                // A row that came and went between two messages was never seen.
                if known != new.as_ref() {
                    let old = match &new {
                        Some(row) => rows.insert(uuid, row.clone()),
                        None => rows.remove(&uuid),
                    };
                    change(uuid, old, new);
                }
            }
        }
        Ok(())
    }
}

/// The row that `columns` make of `old`, or of the defaults.
fn read_row(
    layout: &Layout,
    old: Option<&Row>,
    columns: &BTreeMap<String, &RawValue>,
    interner: &mut Interner,
) -> Result<Row, Error> {
    let mut values = Vec::with_capacity(layout.types.len());
    for (place, (name, kind)) in layout.columns.iter().zip(&layout.types).enumerate() {
        let old = old.and_then(|row| row.values().get(place));
        let sent = columns.get(&**name);
        let sent: Option<Datum> = sent.map(|it| serde_json::from_str(it.get())).transpose()?;
        let mut value = match (sent, old) {
            (None, Some(old)) => old.clone(),
            (None, None) => kind.default_datum(),
            (Some(sent), old) => {
                let sent = kind.conform(sent).map_err(|wanted| {
                    let table = &layout.table;
                    Error::custom(format_args!("column {name} of table {table}: not {wanted}"))
                })?;
                match old {
                    Some(old) if kind.is_sent_as_difference() => diff::apply(old, sent),
                    _ => sent,
                }
            }
        };
        interner.share(&mut value);
        values.push(value);
    }
    Ok(Row::from_shared(Arc::clone(&layout.columns), values.into()))
}

#[cfg(test)]
mod tests;
