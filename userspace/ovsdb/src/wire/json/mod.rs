//! Serialises and deserialises OVSDB values in their JSON wire format (RFC 7047, 5.1).

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, IgnoredAny, SeqAccess, Visitor},
};

use crate::value::{Atom, Datum, Uuid};

impl Serialize for Atom {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Integer(number) => serializer.serialize_i64(*number),
            Self::Real(number) => serializer.serialize_f64(*number),
            Self::Boolean(value) => serializer.serialize_bool(*value),
            Self::String(text) => serializer.serialize_str(text),
            Self::Uuid(uuid) => ("uuid", uuid).serialize(serializer),
        }
    }
}

impl Serialize for Datum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Scalar(atom) => atom.serialize(serializer),
            Self::Set(atoms) => ("set", atoms).serialize(serializer),
            Self::Map(pairs) => ("map", pairs).serialize(serializer),
        }
    }
}

/// Parses a value without consulting the schema, so a single-element set may be returned as a
/// scalar. Use [`super::schema::ColumnType::conform`] to convert it to the column's type.
impl<'de> Deserialize<'de> for Datum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DatumVisitor)
    }
}

impl<'de> Deserialize<'de> for Atom {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Datum::deserialize(deserializer)? {
            Datum::Scalar(atom) => Ok(atom),
            Datum::Set(_) | Datum::Map(_) => {
                Err(D::Error::custom("sets and maps cannot be nested"))
            }
        }
    }
}

/// The first element of a `[tag, value]` array.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Tag {
    Set,
    Map,
    Uuid,
}

struct DatumVisitor;

impl<'de> Visitor<'de> for DatumVisitor {
    type Value = Datum;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an OVSDB value (RFC 7047, 5.1)")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Datum, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Datum, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Datum, E> {
        i64::try_from(value)
            .map(Datum::from)
            .map_err(|_| E::custom("the number is too large for a signed 64-bit integer"))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Datum, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Datum, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Datum, A::Error> {
        let value = match seq.next_element()? {
            Some(Tag::Uuid) => seq.next_element::<Uuid>()?.map(Datum::from),
            Some(Tag::Set) => seq.next_element::<Vec<Atom>>()?.map(Datum::set),
            Some(Tag::Map) => seq.next_element::<Vec<(Atom, Atom)>>()?.map(Datum::map),
            None => None,
        };
        match (value, seq.next_element::<IgnoredAny>()?) {
            (Some(value), None) => Ok(value),
            _ => Err(A::Error::custom(
                "expected an array of exactly two elements",
            )),
        }
    }
}

#[cfg(test)]
mod tests;
