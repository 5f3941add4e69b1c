//! Serde helpers for deserialising the `&'static str` fields in the agent's JSON responses.
//!
//! Each distinct string is interned and leaked. The leak is bounded because the strings are all
//! compile-time constants in the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use serde::{Deserialize, Deserializer};

/// A constant string. The alias keeps serde's derive from borrowing the field from the input.
pub(crate) type Word = &'static str;

fn intern(text: String) -> Word {
    static WORDS: Mutex<BTreeSet<Word>> = Mutex::new(BTreeSet::new());
    let mut words = WORDS.lock().unwrap_or_else(PoisonError::into_inner);
    let word = words.get(&*text).copied().unwrap_or_else(|| text.leak());
    words.insert(word);
    word
}

/// Deserialises a single [`Word`].
pub(crate) fn one<'de, D: Deserializer<'de>>(input: D) -> Result<Word, D::Error> {
    String::deserialize(input).map(intern)
}

/// Deserialises an optional [`Word`].
pub(crate) fn option<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Word>, D::Error> {
    Ok(Option::deserialize(input)?.map(intern))
}

/// Deserialises a list of [`Word`]s.
pub(crate) fn list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Word>, D::Error> {
    Ok(Vec::deserialize(input)?.into_iter().map(intern).collect())
}

/// Deserialises a map whose keys are [`Word`]s.
pub(crate) fn keys<'de, D: Deserializer<'de>, V: Deserialize<'de>>(
    input: D,
) -> Result<BTreeMap<Word, V>, D::Error> {
    let entries = BTreeMap::<String, V>::deserialize(input)?.into_iter();
    Ok(entries.map(|(key, value)| (intern(key), value)).collect())
}
