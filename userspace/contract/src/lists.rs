//! List types that bound memory use when deserialising an agent's JSON.

use std::{
    fmt,
    marker::PhantomData,
    ops::{Deref, DerefMut},
};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, IgnoredAny, SeqAccess},
};

/// Number of entries to keep from lists that grow with the number of networks and nodes.
const TRUNCATED_ENTRIES: usize = 50;
/// Maximum length of a [`List`]. For comparison, an agent has at most 200 open incidents.
const MAX_ENTRIES: usize = 1_000;

/// A list that fails to deserialise if it has more than 1,000 entries.
///
/// The limit is needed because a parsed entry can be far larger than its JSON.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct List<T>(pub Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for List<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.0
    }
}

impl<T> DerefMut for List<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        &mut self.0
    }
}

impl<T> FromIterator<T> for List<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self(items.into_iter().collect::<Vec<_>>())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Visitor<T> {
            type Value = List<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<List<T>, A::Error> {
                let mut list = Vec::new();
                while let Some(item) = items.next_element()? {
                    if list.len() == MAX_ENTRIES {
                        let error = format!("a list has more than {MAX_ENTRIES} entries");
                        return Err(de::Error::custom(error));
                    }
                    list.push(item);
                }
                Ok(List(list))
            }
        }

        deserializer.deserialize_seq(Visitor(PhantomData))
    }
}

/// A list that is truncated to 50 entries when deserialised or collected. Use `untruncated` to
/// keep all entries.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct TruncatedList<T> {
    pub kept: Vec<T>,
    /// Number of entries dropped by truncation.
    #[serde(skip)]
    pub left_out: usize,
}

impl<T> TruncatedList<T> {
    /// Creates an untruncated list for serialisation.
    pub fn untruncated(items: impl IntoIterator<Item = T>) -> Self {
        Self {
            kept: items.into_iter().collect(),
            left_out: 0,
        }
    }
}

impl<T> Default for TruncatedList<T> {
    fn default() -> Self {
        Self {
            kept: Vec::new(),
            left_out: 0,
        }
    }
}

impl<T> FromIterator<T> for TruncatedList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut items = items.into_iter().fuse();
        Self {
            kept: items.by_ref().take(TRUNCATED_ENTRIES).collect(),
            left_out: items.count(),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for TruncatedList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Visitor<T> {
            type Value = TruncatedList<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(
                self,
                mut items: A,
            ) -> Result<TruncatedList<T>, A::Error> {
                std::iter::from_fn(|| items.next_element::<T>().transpose()).collect()
            }
        }

        deserializer.deserialize_seq(Visitor(PhantomData))
    }
}

/// The length of a list. Deserialises from either the list itself or the plain number printed by
/// `--dry-run=counts`.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Count(pub usize);

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Count;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list or a number")
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Count, E> {
                let number = u32::try_from(number).map_err(E::custom)?;
                Ok(Count(number as usize))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Count, A::Error> {
                let mut length = 0;
                while let Some(IgnoredAny) = items.next_element()? {
                    length += 1;
                }
                Ok(Count(length))
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_is_truncated_only_when_deserialised() {
        let json = serde_json::to_string(&TruncatedList::untruncated(0..70)).unwrap();
        let parsed: TruncatedList<u8> = serde_json::from_str(&json).unwrap();
        assert_eq!(
            (parsed.kept, parsed.left_out),
            ((0..50).collect::<Vec<_>>(), 20)
        );
    }
}
