//! Reads standalone database files (ovsdb(5)), which consist of a schema followed by one record per
//! transaction.
//!
//! The file is read as a stream, and only the requested columns are kept. Not a stable interface.

mod records;
#[cfg(test)]
mod tests;
mod transaction;

use std::{
    collections::BTreeMap,
    io::{self, Read},
};

use serde::{Deserialize, de::DeserializeSeed as _};
use serde_json::value::RawValue;

pub use self::records::is_database;
use self::{
    records::Records,
    transaction::{TransactionSeed, WrittenRow},
};
use crate::{
    cache::{Interner, build_row},
    snapshot::Snapshot,
    value::{Datum, Row, Uuid},
    wire::{
        monitor::MonitorRequest,
        schema::{Layout, SchemaError, layouts},
    },
};

/// The maximum schema size in bytes. OVN's schemas are about 20 kB.
const MAX_SCHEMA_BYTES: u64 = 4 << 20;
/// The maximum transaction size in bytes. After compaction, a single transaction holds the entire
/// database.
const MAX_RECORD_BYTES: u64 = 8 << 30;
/// The maximum number of rows across all requested tables. For scale, 500 dual-stack networks on
/// 500 nodes produce about a million.
const MAX_ROWS: usize = 4_000_000;

/// An error reading a database file. Messages are meant to be printed after the file name, and
/// never include row data.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum FileError {
    #[error("it is empty; copy it again")]
    Empty,
    #[error(
        "it is a clustered database; convert it with `ovsdb-tool cluster-to-standalone NEW OLD`"
    )]
    Clustered,
    #[error(
        "it does not begin with a schema, so it is either command output or only the end of a \
         database (a sosreport truncates large files); copy the file itself from /etc/ovn in \
         the node's pod"
    )]
    NoSchema,
    #[error("it is cut off before the end of its first transaction; copy it again")]
    CutOff,
    /// The given record (1-based) has a bad header or checksum, or is inconsistent with earlier
    /// records.
    #[error("record {0} is damaged; copy it again")]
    Damaged(u64),
    /// The given record exceeds the given size limit in MiB.
    #[error("record {0} is larger than {1} MiB")]
    LongRecord(u64, u64),
    #[error("it has more than {MAX_ROWS} rows in the required tables")]
    ManyRows,
    #[error(transparent)]
    Schema(#[from] SchemaError),
    #[error("it cannot be read completely ({0}); copy it again")]
    Io(io::ErrorKind),
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.kind())
    }
}

/// A database file whose schema has been read.
pub struct DatabaseFile<R> {
    records: Records<R>,
    schema: Box<RawValue>,
    name: String,
}

/// The database contents as of the last complete record in the file.
#[derive(Debug, Default)]
pub struct Contents {
    /// The rows of the requested tables.
    pub snapshot: Snapshot,
    /// The timestamp of the last dated transaction, in milliseconds since the epoch.
    pub at_ms: Option<i64>,
    /// Whether the last record was truncated and therefore dropped. This can happen if the file was
    /// copied while in use.
    pub is_cut_off: bool,
}

/// A row's representation during replay. Raw JSON takes half the memory of parsed values, which
/// lets `MAX_ROWS` rows fit in 1 GiB.
enum StoredRow {
    /// A row that has not changed since it was inserted. The record number is kept for errors.
    Inserted {
        json: Box<str>,
        record: u64,
    },
    Modified(Box<Row>),
}

impl StoredRow {
    fn into_row(self, layout: &Layout, interner: &mut Interner) -> Result<Row, FileError> {
        match self {
            Self::Inserted { json, record } => {
                let is_diff = false;
                parse_row(layout, None, &json, is_diff, interner).ok_or(FileError::Damaged(record))
            }
            Self::Modified(row) => Ok(*row),
        }
    }
}

/// Applies `values`, a JSON array with one element per column, to `old` or to the column defaults.
/// Returns `None` if the values are malformed.
fn parse_row(
    layout: &Layout,
    old: Option<&Row>,
    values: &str,
    is_diff: bool,
    interner: &mut Interner,
) -> Option<Row> {
    let values: Vec<Option<Datum>> = serde_json::from_str(values).ok()?;
    build_row(layout, old, values.into_iter().map(Ok), is_diff, interner).ok()
}

impl<R: Read> DatabaseFile<R> {
    /// Reads the schema. `file` must be UTF-8 without a byte order mark.
    ///
    /// # Errors
    /// Fails if the file does not begin with the schema of a standalone database.
    pub fn open(file: R) -> Result<Self, FileError> {
        #[derive(Deserialize)]
        struct SchemaName {
            name: String,
        }
        let mut records = Records::new(file);
        let schema = records.next(MAX_SCHEMA_BYTES, |json| Box::<RawValue>::deserialize(json))?;
        let schema = schema.ok_or(FileError::Empty)?;
        let SchemaName { name } =
            serde_json::from_str(schema.get()).map_err(|_| FileError::NoSchema)?;
        Ok(Self {
            records,
            schema,
            name,
        })
    }

    /// Returns the name of the database, such as `OVN_Southbound`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Replays the transactions, keeping only the tables and columns in `request`. Its conditions
    /// are ignored.
    ///
    /// # Errors
    /// Fails if a record is damaged, a limit is exceeded, or the schema lacks what `request` needs.
    pub fn read(mut self, request: &MonitorRequest) -> Result<Contents, FileError> {
        let layouts = layouts(self.schema.get().as_bytes(), &self.name, request)?;
        let mut tables: Vec<BTreeMap<_, StoredRow>> =
            layouts.iter().map(|_| BTreeMap::new()).collect();
        let mut contents = Contents::default();
        let mut interner = Interner::default();
        loop {
            let seed = TransactionSeed { layouts: &layouts };
            let record = self
                .records
                .next(MAX_RECORD_BYTES, |json| seed.deserialize(json));
            let transaction = match record {
                Ok(Some(transaction)) => transaction,
                Ok(None) => break,
                // Tolerate truncation only after the first transaction (record 2), because in a
                // compacted file that one holds all the rows.
                Err(FileError::CutOff) if self.records.number > 2 => {
                    contents.is_cut_off = true;
                    break;
                }
                Err(error) => return Err(error),
            };
            if transaction.rows.len() > MAX_ROWS {
                return Err(FileError::ManyRows);
            }

            let is_diff = transaction.is_diff;
            for written in transaction.rows {
                if let Some(layout) = layouts.get(written.table)
                    && let Some(rows) = tables.get_mut(written.table)
                {
                    self.apply_row(written, is_diff, layout, rows, &mut interner)?;
                }
            }
            if tables.iter().map(BTreeMap::len).sum::<usize>() > MAX_ROWS {
                return Err(FileError::ManyRows);
            }
            contents.at_ms = transaction.at_ms.or(contents.at_ms);
        }

        // Parse the rows that remain at the end.
        for (layout, stored) in layouts.into_iter().zip(tables) {
            let mut rows = Vec::with_capacity(stored.len());
            for (uuid, row) in stored {
                rows.push((uuid, row.into_row(&layout, &mut interner)?));
            }
            contents.snapshot.tables.insert(layout.table, rows);
        }
        Ok(contents)
    }

    /// Applies one insertion, modification or deletion from the current record to a table's `rows`.
    fn apply_row(
        &self,
        written: WrittenRow,
        is_diff: bool,
        layout: &Layout,
        rows: &mut BTreeMap<Uuid, StoredRow>,
        interner: &mut Interner,
    ) -> Result<(), FileError> {
        let WrittenRow { uuid, values, .. } = written;
        let Some(values) = values else {
            // The row was deleted. If it did not exist, the file is damaged.
            rows.remove(&uuid)
                .ok_or_else(|| self.records.damage_error())?;
            return Ok(());
        };
        let stored = match rows.remove(&uuid) {
            None => StoredRow::Inserted {
                json: values,
                record: self.records.number,
            },
            Some(old) => {
                let old = old.into_row(layout, interner)?;
                let row = parse_row(layout, Some(&old), &values, is_diff, interner)
                    .ok_or_else(|| self.records.damage_error())?;
                StoredRow::Modified(Box::new(row))
            }
        };
        rows.insert(uuid, stored);
        Ok(())
    }
}
