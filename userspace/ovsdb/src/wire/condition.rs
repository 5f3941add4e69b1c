//! The clauses used to select rows in operations and monitors (`<condition>` in RFC 7047, 5.1).

use std::borrow::Cow;

use serde::ser::{Serialize, Serializer};

use crate::value::{Atom, Datum, Uuid};

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Function {
    /// The column equals the value.
    #[serde(rename = "==")]
    Equal,
    /// The column differs from the value.
    #[serde(rename = "!=")]
    NotEqual,
    /// The numeric column is less than the value.
    #[serde(rename = "<")]
    Less,
    /// The numeric column is less than or equal to the value.
    #[serde(rename = "<=")]
    LessOrEqual,
    /// The numeric column is greater than the value.
    #[serde(rename = ">")]
    Greater,
    /// The numeric column is greater than or equal to the value.
    #[serde(rename = ">=")]
    GreaterOrEqual,
    /// The set or map column contains all of the given elements.
    #[serde(rename = "includes")]
    Includes,
    /// The set or map column contains none of the given elements.
    #[serde(rename = "excludes")]
    Excludes,
}

/// A comparison between a column and a value.
#[derive(Clone, Debug, PartialEq)]
pub struct Clause {
    /// The column's name.
    pub(crate) column: Cow<'static, str>,
    /// The comparison operator.
    pub(crate) function: Function,
    /// The value that the column is compared with.
    pub(crate) value: Datum,
}

impl Clause {
    /// Returns a clause that compares `column` with `value`.
    pub fn new(
        column: impl Into<Cow<'static, str>>,
        function: Function,
        value: impl Into<Datum>,
    ) -> Self {
        Self {
            column: column.into(),
            function,
            value: value.into(),
        }
    }

    /// Returns a clause that matches if `column` equals `value`.
    pub fn equal(column: impl Into<Cow<'static, str>>, value: impl Into<Datum>) -> Self {
        Self::new(column, Function::Equal, value)
    }

    /// Returns a clause that matches the row with this UUID. The server finds it without a table
    /// scan.
    #[must_use]
    pub(crate) fn row(uuid: Uuid) -> Self {
        Self::equal("_uuid", Atom::Uuid(uuid))
    }
}

impl Serialize for Clause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.column, self.function, &self.value).serialize(serializer)
    }
}
