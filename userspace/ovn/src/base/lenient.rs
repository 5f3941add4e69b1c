//! Deserializers that tolerate unknown values, for parsing the status reported by a different
//! version of the agent.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::Value;

/// Deserializes a `T`, falling back to `T::default()` if the JSON is not a valid `T` (an unknown
/// variant, for example).
///
/// # Errors
/// If the input is not JSON.
pub fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + Default,
{
    Ok(T::deserialize(Value::deserialize(deserializer)?).unwrap_or_default())
}

/// Deserializes a map, skipping entries with unknown keys.
///
/// # Errors
/// If the input is not a map, or any value is not a valid `V`, even under an unknown key.
pub(crate) fn known_keys<'de, D, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: DeserializeOwned + Ord,
    V: Deserialize<'de>,
{
    let entries = BTreeMap::<String, V>::deserialize(deserializer)?.into_iter();
    let known = |(key, value)| Some((K::deserialize(Value::String(key)).ok()?, value));
    Ok(entries.filter_map(known).collect())
}
