//! Reading the JSON bodies of a node's answers.

use serde_json::Value;

/// Returns the items of a list, or none if there is no such list.
pub(super) fn items<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + Clone {
    value.get(name).and_then(Value::as_array).into_iter().flatten()
}

/// Returns a text without quotes, and all other values as JSON.
pub(super) fn plain_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the answer for each group, from the answer for the group or family `name`.
pub(super) fn by_group<'a>(body: &'a Value, name: &'a str) -> Vec<(&'a str, &'a Value)> {
    match body["groups"].as_object() {
        Some(groups) => groups.iter().map(|(name, body)| (name.as_str(), body)).collect(),
        None => vec![(name, body)],
    }
}
