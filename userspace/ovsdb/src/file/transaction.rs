//! Deserialises one transaction record from a database file, keeping only the requested tables and
//! columns.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::MAX_ROWS;
use crate::{value::Uuid, wire::schema::Layout};

/// A row's unparsed values, by column name.
type RawRow = BTreeMap<String, Box<RawValue>>;

/// A row that a transaction inserts, modifies or deletes.
pub(super) struct WrittenRow {
    /// The table's index in the request.
    pub(super) table: usize,
    pub(super) uuid: Uuid,
    /// A JSON array with one element per column, using `null` for columns that weren't written.
    /// `None` for a deleted row.
    pub(super) values: Option<Box<str>>,
}

/// A transaction's changes to the requested tables. It must be read in full before being applied,
/// because `_is_diff` may appear last and the record may be truncated.
#[derive(Default)]
pub(super) struct Transaction {
    /// The changed rows, capped at [`MAX_ROWS`] + 1 so that the caller can detect when the limit is
    /// exceeded.
    pub(super) rows: Vec<WrittenRow>,
    /// Whether sets and maps in modified rows are diffs rather than full values.
    pub(super) is_diff: bool,
    /// The commit time, in milliseconds since the epoch.
    pub(super) at_ms: Option<i64>,
}

/// Parses a transaction, skipping any table that isn't in the given layouts.
pub(super) struct TransactionSeed<'a> {
    pub(super) layouts: &'a [Layout],
}

impl<'de> DeserializeSeed<'de> for TransactionSeed<'_> {
    type Value = Transaction;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Transaction, D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for TransactionSeed<'_> {
    type Value = Transaction;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a transaction")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Transaction, A::Error> {
        let mut transaction = Transaction::default();
        while let Some(key) = map.next_key::<String>()? {
            let mut layouts = self.layouts.iter().enumerate();
            let requested_table = layouts.find(|(_, layout)| *layout.table == *key);
            if key == "_is_diff" {
                transaction.is_diff = map.next_value()?;
            } else if key == "_date" {
                transaction.at_ms = Some(map.next_value()?);
            } else if let Some((index, layout)) = requested_table {
                map.next_value_seed(TableSeed {
                    index,
                    layout,
                    rows: &mut transaction.rows,
                })?;
            } else {
                // Skip comments and tables that were not requested.
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(transaction)
    }
}

/// Parses the rows of one table, and appends them to `rows`.
struct TableSeed<'a> {
    index: usize,
    layout: &'a Layout,
    rows: &'a mut Vec<WrittenRow>,
}

impl<'de> DeserializeSeed<'de> for TableSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for TableSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("rows by UUID")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((uuid, row)) = map.next_entry::<Uuid, Option<RawRow>>()? {
            // Re-encode the requested columns in the format of `WrittenRow::values`.
            let columns = self.layout.columns.iter();
            let values = row.map(|row| {
                let values: Vec<_> = columns
                    .map(|name| row.get(&**name).map_or("null", |value| value.get()))
                    .collect();
                ["[", &values.join(","), "]"].concat().into()
            });
            if self.rows.len() <= MAX_ROWS {
                self.rows.push(WrittenRow {
                    table: self.index,
                    uuid,
                    values,
                });
            }
        }
        Ok(())
    }
}
