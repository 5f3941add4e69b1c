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
pub(crate) type StaticStr = &'static str;

fn intern(text: String) -> StaticStr {
    static INTERNED: Mutex<BTreeSet<StaticStr>> = Mutex::new(BTreeSet::new());
    let mut strings = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
    let interned = strings.get(&*text).copied().unwrap_or_else(|| text.leak());
    strings.insert(interned);
    interned
}

/// Deserialises a single [`StaticStr`].
pub(crate) fn string<'de, D: Deserializer<'de>>(input: D) -> Result<StaticStr, D::Error> {
    String::deserialize(input).map(intern)
}

/// Deserialises an optional [`StaticStr`].
pub(crate) fn option<'de, D: Deserializer<'de>>(input: D) -> Result<Option<StaticStr>, D::Error> {
    Ok(Option::deserialize(input)?.map(intern))
}

/// Deserialises a list of [`StaticStr`]s.
pub(crate) fn list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<StaticStr>, D::Error> {
    Ok(Vec::deserialize(input)?.into_iter().map(intern).collect())
}

/// Deserialises a map whose keys are [`StaticStr`]s.
pub(crate) fn keys<'de, D: Deserializer<'de>, V: Deserialize<'de>>(
    input: D,
) -> Result<BTreeMap<StaticStr, V>, D::Error> {
    let entries = BTreeMap::<String, V>::deserialize(input)?.into_iter();
    Ok(entries.map(|(key, value)| (intern(key), value)).collect())
}
