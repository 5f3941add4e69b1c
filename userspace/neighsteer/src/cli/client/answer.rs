//! Reads the JSON that the running agent answers with. What it lacks is no error.

use serde_json::Value;

/// The items of a list; none of anything else.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The latest claim of a neighbour's address; null where only routers know it.
pub(crate) fn last_claim(neighbour: &Value) -> &Value {
    neighbour["claims"].get(0).unwrap_or(&Value::Null)
}

/// A value for people: a text as it is, the length of a list, `-` where there is none.
pub(crate) fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        Value::Bool(is_so) => if *is_so { "yes" } else { "no" }.to_owned(),
        Value::Array(list) => list.len().to_string(),
        other => other.to_string(),
    }
}

/// Puts values in the place of their paths in braces, such as `{counters.questions}`.
pub(crate) fn fill(template: &str, values: &Value) -> String {
    let parts = template.split(['{', '}']).enumerate();
    let parts = parts.map(|(position, part)| match position % 2 {
        0 => part.to_owned(),
        _ => shown(part.split('.').fold(values, |value, key| &value[key])),
    });
    parts.collect()
}
