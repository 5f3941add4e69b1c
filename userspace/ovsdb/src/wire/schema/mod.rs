//! Extracts the monitored columns' types from a database schema, and converts values to those types
//! (RFC 7047, 3.2).

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::monitor::{MonitorCondition, MonitorRequest};
use crate::value::{Atom, Datum, Uuid};

/// The type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AtomicType {
    /// A signed 64-bit integer.
    Integer,
    /// A double.
    Real,
    /// `true` or `false`.
    Boolean,
    /// A string.
    String,
    /// A reference to a row.
    Uuid,
}

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnType {
    /// The type of a value, or of a map's keys.
    pub(crate) key: AtomicType,
    /// The type of a map's values; `None` for a scalar or set.
    pub(crate) value: Option<AtomicType>,
    /// The minimum number of values: 0 or 1.
    pub(crate) min: u64,
    /// The maximum number of values, or `u64::MAX` if unlimited.
    pub(crate) max: u64,
}

/// The monitored columns of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The table's name.
    pub table: Arc<str>,
    /// The column names, in the same order as each row's values.
    pub columns: Arc<[Arc<str>]>,
    /// The columns' types, in the same order.
    pub types: Vec<ColumnType>,
}

/// Builds the `<monitor-cond-requests>` for the layouts' columns. `conditions` has one entry per
/// layout, in the same order.
pub(crate) fn monitor_requests<'a>(
    layouts: impl Iterator<Item = &'a Layout>,
    conditions: &'a [MonitorCondition],
) -> impl Serialize {
    #[derive(Serialize)]
    struct Request<'a> {
        columns: &'a [Arc<str>],
        r#where: &'a MonitorCondition,
    }
    layouts
        .zip(conditions)
        .map(|(layout, r#where)| {
            let columns = &*layout.columns;
            (&*layout.table, [Request { columns, r#where }])
        })
        .collect::<BTreeMap<_, _>>()
}

/// The schema is invalid or is missing a monitored table or column.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// The schema cannot be parsed.
    #[error("the schema of database {database} is malformed")]
    Malformed {
        /// The database's name.
        database: String,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// A required table or column is missing. Contains the full error message.
    #[error("{0}")]
    Missing(String),
    /// A column has a type that RFC 7047 doesn't define.
    #[error("column {column} of table {table} has the unknown type {kind}")]
    UnknownType {
        /// The table's name.
        table: String,
        /// The column's name.
        column: String,
        /// The type's raw JSON from the schema.
        kind: String,
    },
}

impl AtomicType {
    /// Returns the type's default value (RFC 7047, 5.2.1).
    fn default_atom(self) -> Atom {
        match self {
            Self::Integer => Atom::Integer(0),
            Self::Real => Atom::Real(0.0),
            Self::Boolean => Atom::Boolean(false),
            Self::String => Atom::String("".into()),
            Self::Uuid => Atom::Uuid(Uuid::NIL),
        }
    }

    /// Checks that `atom` has this type, and converts an integer to a real if needed. The error
    /// names the expected type.
    fn conform(self, atom: Atom) -> Result<Atom, &'static str> {
        match (self, atom) {
            #[expect(
                clippy::cast_precision_loss,
                reason = "the server stored this number as a double"
            )]
            (Self::Real, Atom::Integer(number)) => Ok(Atom::Real(number as f64)),
            (Self::Integer, atom @ Atom::Integer(_))
            | (Self::Real, atom @ Atom::Real(_))
            | (Self::Boolean, atom @ Atom::Boolean(_))
            | (Self::String, atom @ Atom::String(_))
            | (Self::Uuid, atom @ Atom::Uuid(_)) => Ok(atom),
            (Self::Integer, _) => Err("an integer"),
            (Self::Real, _) => Err("a real"),
            (Self::Boolean, _) => Err("a boolean"),
            (Self::String, _) => Err("a string"),
            (Self::Uuid, _) => Err("a uuid"),
        }
    }
}

impl ColumnType {
    /// Returns whether the column holds exactly one value.
    #[must_use]
    pub(crate) const fn is_scalar(&self) -> bool {
        self.value.is_none() && self.min == 1 && self.max == 1
    }

    /// Returns `true` if `modify` updates carry a diff for this column rather than its new value.
    /// This depends on the maximum number of values, so optional scalars are sent in full.
    #[must_use]
    pub(crate) const fn is_sent_as_difference(&self) -> bool {
        self.max > 1
    }

    /// Returns the value that the column takes when an `insert` omits it.
    #[must_use]
    pub fn default_datum(&self) -> Datum {
        let key = self.key.default_atom();
        // Only maps have a value type. A collection that may not be empty gets one default entry.
        match self.value {
            None if self.is_scalar() => Datum::Scalar(key),
            None if self.min == 0 => Datum::Set(Vec::new()),
            Some(_) if self.min == 0 => Datum::Map(Vec::new()),
            None => Datum::Set(vec![key]),
            Some(value_type) => Datum::Map(vec![(key, value_type.default_atom())]),
        }
    }

    /// Converts a value that was parsed without the schema to this column's type, and sorts it.
    ///
    /// # Errors
    /// Fails on a type mismatch, returning a description of the expected type such as `a map`.
    pub fn conform(&self, raw: Datum) -> Result<Datum, &'static str> {
        // `self.value` is `Some` for a map column, and `None` for a scalar or a set.
        match (self.value, raw) {
            (None, Datum::Scalar(atom)) if self.is_scalar() => {
                self.key.conform(atom).map(Datum::Scalar)
            }
            (None, Datum::Set(atoms)) if self.is_scalar() => match <[Atom; 1]>::try_from(atoms) {
                Ok([atom]) => self.key.conform(atom).map(Datum::Scalar),
                Err(_) => Err("exactly one value"),
            },
            // A single-element set may be encoded as a bare atom (RFC 7047, 5.1).
            (None, Datum::Scalar(atom)) => Ok(Datum::Set(vec![self.key.conform(atom)?])),
            (None, Datum::Set(atoms)) => atoms
                .into_iter()
                .map(|atom| self.key.conform(atom))
                .collect::<Result<Vec<_>, _>>()
                .map(Datum::set),
            (Some(value_type), Datum::Map(pairs)) => pairs
                .into_iter()
                .map(|(k, v)| Ok((self.key.conform(k)?, value_type.conform(v)?)))
                .collect::<Result<Vec<_>, _>>()
                .map(Datum::map),
            (Some(_), _) => Err("a map"),
            (None, Datum::Map(_)) => Err("a scalar or a set"),
        }
    }
}

#[derive(Deserialize)]
struct RawSchema<'a> {
    #[serde(default)]
    version: String,
    #[serde(borrow)]
    tables: HashMap<String, &'a RawValue>,
}

#[derive(Deserialize)]
struct RawTable<'a> {
    #[serde(borrow)]
    columns: HashMap<String, RawColumn<'a>>,
}

#[derive(Deserialize)]
struct RawColumn<'a> {
    #[serde(borrow, rename = "type")]
    kind: &'a RawValue,
}

/// A column type as it appears in the schema's JSON (`<type>` in RFC 7047, 3.2).
#[derive(Deserialize)]
#[serde(untagged)]
enum RawType {
    Atomic(AtomicType),
    Full {
        key: RawBase,
        value: Option<RawBase>,
        min: Option<u64>,
        max: Option<RawMax>,
    },
}

/// The type of a column's keys or values in the schema's JSON (`<base-type>`). Its constraints are
/// ignored.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawBase {
    Atomic(AtomicType),
    Constrained {
        #[serde(rename = "type")]
        kind: AtomicType,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawMax {
    Unlimited,
    #[serde(untagged)]
    Number(u64),
}

impl From<RawBase> for AtomicType {
    fn from(raw: RawBase) -> Self {
        let (RawBase::Atomic(kind) | RawBase::Constrained { kind }) = raw;
        kind
    }
}

impl From<RawType> for ColumnType {
    fn from(raw: RawType) -> Self {
        match raw {
            RawType::Atomic(key) => Self {
                key,
                value: None,
                min: 1,
                max: 1,
            },
            RawType::Full {
                key,
                value,
                min,
                max,
            } => Self {
                key: key.into(),
                value: value.map(Into::into),
                min: min.unwrap_or(1),
                max: match max {
                    None => 1,
                    Some(RawMax::Number(number)) => number,
                    Some(RawMax::Unlimited) => u64::MAX,
                },
            },
        }
    }
}

/// Extracts the layouts of the requested tables from a `get_schema` result, in the order of
/// `request`.
///
/// # Errors
/// Fails if the schema is malformed or is missing a requested table or required column. Other
/// tables are not validated.
pub fn layouts(
    schema: &[u8],
    database: &str,
    request: &MonitorRequest,
) -> Result<Vec<Layout>, SchemaError> {
    let malformed = |source| SchemaError::Malformed {
        database: database.to_owned(),
        source,
    };
    let schema: RawSchema<'_> = serde_json::from_slice(schema).map_err(malformed)?;
    let mut layouts = Vec::with_capacity(request.tables.len());
    for table_request in &request.tables {
        let name = &table_request.table;
        let version = &schema.version;
        let Some(table) = schema.tables.get(&**name) else {
            return Err(SchemaError::Missing(format!(
                "database {database} (schema {version}) has no table {name}: is it too old?"
            )));
        };
        let table: RawTable<'_> = serde_json::from_str(table.get()).map_err(malformed)?;

        let mut columns = Vec::new();
        let mut types = Vec::new();
        for column_request in &table_request.columns {
            let column = &column_request.name;
            let Some(raw) = table.columns.get(&**column) else {
                if !column_request.is_required {
                    continue;
                }
                return Err(SchemaError::Missing(format!(
                    "table {name} (schema {version}) has no column {column}: is the database too old?"
                )));
            };
            let kind = serde_json::from_str::<RawType>(raw.kind.get()).map_err(|_| {
                SchemaError::UnknownType {
                    table: table_request.table.to_string(),
                    column: column.to_string(),
                    kind: raw.kind.get().to_owned(),
                }
            })?;
            types.push(kind.into());
            columns.push(Arc::clone(column));
        }
        layouts.push(Layout {
            table: Arc::clone(&table_request.table),
            columns: columns.into(),
            types,
        });
    }
    Ok(layouts)
}

#[cfg(test)]
mod tests;
