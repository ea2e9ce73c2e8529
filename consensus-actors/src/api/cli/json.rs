//! Reading the JSON bodies of a node's answers.

use consensus_core::sorted::SortedMap;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    answers::Groups,
    base::error::{Code, Error, Result},
};

/// Reads an answer. `--output json` prints the body itself, with the fields of later releases.
pub(super) fn typed<T: DeserializeOwned>(body: &Value) -> Result<T> {
    T::deserialize(body).map_err(|error| unknown_answer(&error))
}

pub(super) fn unknown_answer(error: &serde_json::Error) -> Error {
    Error::new(
        Code::Unreachable,
        format!("the answer is not that of a node: {error}; check --addr"),
    )
}

/// Returns a text without quotes, and all other values as JSON.
pub(super) fn plain_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the answer for each group, from the answer for the group or family `name`.
pub(super) fn by_group<T: DeserializeOwned>(
    body: &Value,
    name: &str,
) -> Result<SortedMap<String, T>> {
    let Groups { groups } = typed::<Groups<Option<SortedMap<String, Value>>>>(body)?;
    let groups = groups.unwrap_or_else(|| [(name.to_owned(), body.clone())].into());
    groups.into_iter().map(|(name, body)| Ok((name, typed(&body)?))).collect()
}
