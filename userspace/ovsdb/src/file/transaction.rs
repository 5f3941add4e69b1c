//! The JSON of one transaction in a database file.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::MAX_ROWS;
use crate::{Uuid, wire::schema::Layout};

/// The index of a row's table, its UUID, and a JSON array with the written value or `null` for each column. A deleted row
/// has no array.
type WrittenRow = (usize, Uuid, Option<Box<str>>);

/// What a transaction changes in the requested tables. It can be applied only once all of it is read: `_is_diff` may
/// come last, and the record may be cut off.
#[derive(Default)]
pub(super) struct Transaction {
    /// The rows, truncated to [`MAX_ROWS`] + 1 so that the caller can detect the excess.
    pub(super) rows: Vec<WrittenRow>,
    /// Whether the sets and maps of a modified row are differences.
    pub(super) is_diff: bool,
    pub(super) at_ms: Option<i64>,
}

/// Parses a transaction, and skips the tables that have none of these layouts.
pub(super) struct TransactionSeed<'a>(pub(super) &'a [Layout]);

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
            let mut layouts = self.0.iter().enumerate();
            match (&*key, layouts.find(|(_, layout)| *layout.table == *key)) {
                ("_is_diff", _) => transaction.is_diff = map.next_value()?,
                ("_date", _) => transaction.at_ms = Some(map.next_value()?),
                (_, Some((index, layout))) => map.next_value_seed(Table {
                    index,
                    layout,
                    rows: &mut transaction.rows,
                })?,
                (_, None) => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(transaction)
    }
}

/// Parses the rows of one table, and appends them to `rows`.
struct Table<'a> {
    index: usize,
    layout: &'a Layout,
    rows: &'a mut Vec<WrittenRow>,
}

impl<'de> DeserializeSeed<'de> for Table<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Table<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("rows by UUID")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((uuid, row)) =
            map.next_entry::<Uuid, Option<BTreeMap<String, Box<RawValue>>>>()?
        {
            let columns = self.layout.columns.iter();
            let values = row.map(|row| {
                let values: Vec<_> = columns
                    .map(|name| row.get(&**name).map_or("null", |value| value.get()))
                    .collect();
                ["[", &values.join(","), "]"].concat().into()
            });
            if self.rows.len() <= MAX_ROWS {
                self.rows.push((self.index, uuid, values));
            }
        }
        Ok(())
    }
}
