//! Deserializers for the status of an agent of another version, which may have values that this one does not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::Value;

/// Deserializes a `T`. Any JSON that is not a valid `T`, such as an unknown variant, gives `T::default()`.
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

/// Reads a map without the entries whose keys are unknown.
///
/// # Errors
/// If the input is not a map, or any value is not a valid `V`, even under an unknown key.
pub fn known_keys<'de, D, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: DeserializeOwned + Ord,
    V: Deserialize<'de>,
{
    let entries = BTreeMap::<String, V>::deserialize(deserializer)?.into_iter();
    let known = |(key, value)| Some((K::deserialize(Value::String(key)).ok()?, value));
    Ok(entries.filter_map(known).collect())
}
