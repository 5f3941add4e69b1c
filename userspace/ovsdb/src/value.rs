//! The OVSDB data model: UUIDs, atoms, column values and rows (RFC 7047, 5.1).

use std::{cmp::Ordering, collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

/// A row's UUID.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Uuid(pub uuid::Uuid);

impl Uuid {
    /// All zeros. No row has this UUID; as a transaction ID, it means that a monitor cannot be
    /// resumed.
    pub const NIL: Self = Self(uuid::Uuid::nil());

    /// Generates a random UUID, for inserts where the client assigns it.
    #[must_use]
    pub fn random() -> Self {
        Self(uuid::Uuid::new_v4())
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Uuid {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A scalar value. Atoms are totally ordered so that sets and maps can be sorted; reals follow IEEE
/// 754, 5.10.
#[derive(Clone, Debug)]
pub enum Atom {
    /// A signed 64-bit integer.
    Integer(i64),
    /// A double.
    Real(f64),
    /// `true` or `false`.
    Boolean(bool),
    /// A string, which must not contain NUL.
    String(Arc<str>),
    /// A reference to a row.
    Uuid(Uuid),
}

impl Ord for Atom {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a.cmp(b),
            (Self::Real(a), Self::Real(b)) => a.total_cmp(b),
            (Self::Boolean(a), Self::Boolean(b)) => a.cmp(b),
            (Self::String(a), Self::String(b)) => a.cmp(b),
            (Self::Uuid(a), Self::Uuid(b)) => a.cmp(b),
            _ => self.type_order().cmp(&other.type_order()),
        }
    }
}

impl PartialOrd for Atom {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Atom {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            // The cache interns strings, so equal ones usually have the same pointer.
            (Self::String(a), Self::String(b)) => Arc::ptr_eq(a, b) || a == b,
            _ => self.cmp(other).is_eq(),
        }
    }
}

impl Eq for Atom {}

impl Atom {
    /// Orders atoms of different types. A single column never mixes types.
    const fn type_order(&self) -> u8 {
        match self {
            Self::Integer(_) => 0,
            Self::Real(_) => 1,
            Self::Boolean(_) => 2,
            Self::String(_) => 3,
            Self::Uuid(_) => 4,
        }
    }

    fn string(&self) -> Option<Arc<str>> {
        match self {
            Self::String(text) => Some(Arc::clone(text)),
            _ => None,
        }
    }

    const fn integer(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => Some(*number),
            _ => None,
        }
    }

    const fn uuid(&self) -> Option<Uuid> {
        match self {
            Self::Uuid(uuid) => Some(*uuid),
            _ => None,
        }
    }
}

/// The value of one column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Datum {
    /// Exactly one value.
    Scalar(Atom),
    /// A sorted set. An optional column is a set of at most one value.
    Set(Vec<Atom>),
    /// A map, sorted by key.
    Map(Vec<(Atom, Atom)>),
}

impl Datum {
    /// Creates a set, sorting and deduplicating the values.
    pub fn set<T: Into<Atom>>(atoms: impl IntoIterator<Item = T>) -> Self {
        let mut atoms: Vec<Atom> = atoms.into_iter().map(Into::into).collect();
        atoms.sort_unstable();
        atoms.dedup();
        Self::Set(atoms)
    }

    /// Creates a map sorted by key. If a key is repeated, the last value wins.
    pub fn map<K: Into<Atom>, V: Into<Atom>>(pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        let mut pairs: Vec<(Atom, Atom)> = pairs
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        // Reverse, so that the last pair survives: the sort is stable, and `dedup_by` keeps the
        // first.
        pairs.reverse();
        pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
        pairs.dedup_by(|(a, _), (b, _)| a == b);
        Self::Map(pairs)
    }
}

impl From<i64> for Atom {
    fn from(value: i64) -> Self {
        Self::Integer(value)
    }
}

impl From<f64> for Atom {
    fn from(value: f64) -> Self {
        Self::Real(value)
    }
}

impl From<bool> for Atom {
    fn from(value: bool) -> Self {
        Self::Boolean(value)
    }
}

impl From<&str> for Atom {
    fn from(value: &str) -> Self {
        Self::String(value.into())
    }
}

impl From<String> for Atom {
    fn from(value: String) -> Self {
        Self::String(value.into())
    }
}

impl From<Arc<str>> for Atom {
    fn from(value: Arc<str>) -> Self {
        Self::String(value)
    }
}

impl From<&Arc<str>> for Atom {
    fn from(value: &Arc<str>) -> Self {
        Self::String(Arc::clone(value))
    }
}

impl From<Uuid> for Atom {
    fn from(value: Uuid) -> Self {
        Self::Uuid(value)
    }
}

impl<T: Into<Atom>> From<T> for Datum {
    fn from(value: T) -> Self {
        Self::Scalar(value.into())
    }
}

/// A table row, containing the monitored columns but not `_uuid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The column names, in the order of `values`.
    columns: Arc<[Arc<str>]>,
    /// The column values, shared between the cache and its readers to avoid copies.
    values: Arc<[Datum]>,
}

/// A column is missing or has an unexpected type or number of values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("column {column} is not {wanted}")]
pub struct RowError {
    /// The column's name.
    pub column: String,
    /// The expected type, such as `a string`.
    pub wanted: &'static str,
}

impl RowError {
    fn new(column: &str, wanted: &'static str) -> Self {
        let column = column.to_owned();
        Self { column, wanted }
    }
}

impl From<BTreeMap<Arc<str>, Datum>> for Row {
    fn from(row: BTreeMap<Arc<str>, Datum>) -> Self {
        let (columns, values): (Vec<_>, Vec<_>) = row.into_iter().unzip();
        Self::from_shared(columns.into(), values.into())
    }
}

impl Row {
    /// Builds a row from parallel lists of column names and values.
    ///
    /// # Errors
    /// Fails if the lists differ in length.
    pub fn new(columns: Arc<[Arc<str>]>, values: Vec<Datum>) -> Result<Self, RowError> {
        if columns.len() != values.len() {
            return Err(RowError::new(
                &columns.join(","),
                "paired with exactly one value per column name",
            ));
        }
        Ok(Self::from_shared(columns, values.into()))
    }

    /// Like [`Row::new`], but the caller guarantees that both lists have the same length.
    pub(super) fn from_shared(columns: Arc<[Arc<str>]>, values: Arc<[Datum]>) -> Self {
        Self { columns, values }
    }

    /// Iterates over column names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Datum)> {
        self.columns
            .iter()
            .map(|name| &**name)
            .zip(self.values.iter())
    }

    /// Returns the values, in the order of the columns.
    pub(super) fn values(&self) -> &[Datum] {
        &self.values
    }

    /// Returns the value of a column.
    #[must_use]
    pub fn get(&self, column: &str) -> Option<&Datum> {
        let index = self.columns.iter().position(|name| &**name == column)?;
        self.values.get(index)
    }

    /// Returns the values of a scalar or set column, or `None` for a map or a missing column.
    fn atoms(&self, column: &str) -> Option<&[Atom]> {
        match self.get(column)? {
            Datum::Scalar(atom) => Some(std::slice::from_ref(atom)),
            Datum::Set(atoms) => Some(atoms),
            Datum::Map(_) => None,
        }
    }

    /// Reads an optional column, returning `None` if it is empty.
    fn optional<T>(
        &self,
        column: &str,
        wanted: &'static str,
        read: impl Fn(&Atom) -> Option<T>,
    ) -> Result<Option<T>, RowError> {
        match self.atoms(column) {
            Some([]) => Ok(None),
            _ => self.required(column, wanted, read).map(Some),
        }
    }

    /// Reads a column with exactly one value. `wanted` describes its type for the error message.
    fn required<T>(
        &self,
        column: &str,
        wanted: &'static str,
        read: impl Fn(&Atom) -> Option<T>,
    ) -> Result<T, RowError> {
        let value = match self.atoms(column) {
            Some([atom]) => read(atom),
            _ => None,
        };
        value.ok_or_else(|| RowError::new(column, wanted))
    }

    /// Reads a string column.
    ///
    /// # Errors
    /// Fails if the column is missing, is an empty set or has the wrong type. Empty strings are
    /// allowed.
    pub fn string(&self, column: &str) -> Result<Arc<str>, RowError> {
        self.required(column, "a string", Atom::string)
    }

    /// Reads an optional string column.
    ///
    /// # Errors
    /// Fails if the column is missing or has the wrong type.
    pub fn optional_string(&self, column: &str) -> Result<Option<Arc<str>>, RowError> {
        self.optional(column, "an optional string", Atom::string)
    }

    /// Reads an integer column.
    ///
    /// # Errors
    /// Fails if the column is missing, is empty or has the wrong type.
    pub fn integer(&self, column: &str) -> Result<i64, RowError> {
        self.required(column, "an integer", Atom::integer)
    }

    /// Reads an optional integer column.
    ///
    /// # Errors
    /// Fails if the column is missing or has the wrong type.
    pub fn optional_integer(&self, column: &str) -> Result<Option<i64>, RowError> {
        self.optional(column, "an optional integer", Atom::integer)
    }

    /// Reads a boolean column.
    ///
    /// # Errors
    /// Fails if the column is missing, is empty or has the wrong type.
    pub fn boolean(&self, column: &str) -> Result<bool, RowError> {
        self.required(column, "a boolean", |atom| match atom {
            Atom::Boolean(value) => Some(*value),
            _ => None,
        })
    }

    /// Reads a column that refers to one row.
    ///
    /// # Errors
    /// Fails if the column is missing, is empty or has the wrong type.
    pub fn uuid(&self, column: &str) -> Result<Uuid, RowError> {
        self.required(column, "a uuid", Atom::uuid)
    }

    /// Reads a set of row references. A scalar is treated as a single-element set.
    ///
    /// # Errors
    /// Fails if the column is missing or has the wrong type.
    pub fn uuids(&self, column: &str) -> Result<Vec<Uuid>, RowError> {
        self.read_set(column, "a set of uuids", Atom::uuid)
    }

    /// Reads a set of strings. A scalar is treated as a single-element set.
    ///
    /// # Errors
    /// Fails if the column is missing or has the wrong type.
    pub fn strings(&self, column: &str) -> Result<Vec<Arc<str>>, RowError> {
        self.read_set(column, "a set of strings", Atom::string)
    }

    fn read_set<T>(
        &self,
        column: &str,
        wanted: &'static str,
        read: impl Fn(&Atom) -> Option<T>,
    ) -> Result<Vec<T>, RowError> {
        self.atoms(column)
            .and_then(|atoms| atoms.iter().map(read).collect())
            .ok_or_else(|| RowError::new(column, wanted))
    }

    /// Reads a map from strings to strings, such as `external_ids`.
    ///
    /// # Errors
    /// Fails if the column is missing or has the wrong type.
    pub fn string_map(&self, column: &str) -> Result<BTreeMap<Arc<str>, Arc<str>>, RowError> {
        let string_pair = |(key, value): &(Atom, Atom)| key.string().zip(value.string());
        let map = match self.get(column) {
            Some(Datum::Map(pairs)) => pairs.iter().map(string_pair).collect(),
            _ => None,
        };
        map.ok_or_else(|| RowError::new(column, "a map of strings"))
    }
}
