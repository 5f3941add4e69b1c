//! Wraps a response from the running agent, so that commands can use it as a typed value and still
//! print the original JSON.

use std::ops::Deref;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::Value;

/// An agent response, parsed as a `T`. It serialises back to the original JSON, including any
/// fields that this version does not recognise.
#[derive(Clone, Debug)]
pub(crate) struct Answer<T> {
    typed: T,
    json: Value,
}

impl<T> Answer<T> {
    /// Sets a field of the JSON. The parsed `T` does not change.
    pub(crate) fn set(&mut self, field: &str, value: Value) {
        if let Some(object) = self.json.as_object_mut() {
            object.insert(field.to_owned(), value);
        }
    }

    /// Removes a field from the JSON.
    pub(crate) fn omit(&mut self, field: &str) {
        if let Some(object) = self.json.as_object_mut() {
            object.remove(field);
        }
    }
}

impl<T> Deref for Answer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Answer<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let typed = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { typed, json })
    }
}

impl<T> Serialize for Answer<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::api::agent_status::AgentStatus;

    #[test]
    fn json_output_preserves_unknown_fields() {
        let sent = serde_json::json!({ "paused": true, "mode": "new", "new": [1] });
        let answer = Answer::<AgentStatus>::deserialize(&sent).unwrap();
        assert!(answer.paused);
        assert_eq!(serde_json::to_value(&answer).unwrap(), sent);
    }
}
