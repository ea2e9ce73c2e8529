//! A call as a tool sends it: an operation by name, and its arguments as JSON or as text.

use bytes::Bytes;
use consensus_core::Operation;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    base::{
        arguments,
        arguments::OperationName,
        error::{Code, Error, Result},
        suggest::{did_you_mean, listed},
    },
    group::{calls::encoding::encode, eventual::request::EventualOptions},
};

/// The arguments of a command or query, as a tool sends them.
#[derive(Clone, Debug)]
pub(crate) enum Arguments {
    /// A JSON object.
    Json(serde_json::Map<String, Value>),
    /// Names and texts, as in a URL. Each text is read as the type that the operation expects.
    Text(Vec<(String, String)>),
}

/// A call as a tool sends it.
#[derive(Clone, Debug)]
pub(crate) struct NamedCall<'a> {
    /// The key of the state, if the group belongs to a family.
    pub(crate) state: Option<&'a str>,
    /// The command or query.
    pub(crate) name: &'a str,
    pub(crate) arguments: Arguments,
    pub(crate) eventual: EventualOptions,
}

/// Finds an operation by name. If there is none, the error lists the known operations.
pub(super) fn find_operation(
    group: &str,
    kind: &str,
    name: &str,
    operations: &'static [Operation],
    others: &'static [Operation],
) -> Result<&'static Operation> {
    if let Some(operation) = operations.iter().find(|operation| operation.name == name) {
        return Ok(operation);
    }
    let message = if others.iter().any(|operation| operation.name == name) {
        let (other, way) = match kind {
            "command" => ("query", format!("GET /v1/groups/{group}/queries/{name}")),
            _ => ("command", format!("POST /v1/groups/{group}/commands/{name}")),
        };
        format!("{name:?} is a {other} of {group:?}, not a {kind}; use {way}")
    } else {
        // The caller may have meant an operation of the other kind.
        let names = |of: &'static [Operation]| of.iter().map(|operation| operation.name);
        let meant = did_you_mean(name, names(operations).chain(names(others)));
        let (known, known_others) = (listed(names(operations)), listed(names(others)));
        let (kinds, other_kinds) = match kind {
            "command" => ("commands", "queries"),
            _ => ("queries", "commands"),
        };
        format!(
            "{group:?} has no {kind} {name:?}{meant}; its {kinds}: {known}; its {other_kinds}: \
             {known_others}"
        )
    };
    Err(Error::new(Code::UnknownOperation, message))
}

/// Builds a command or query from its name and arguments, and encodes it.
pub(crate) fn encode_call<T: Serialize + DeserializeOwned>(
    operation: &Operation,
    NamedCall { state, arguments, .. }: NamedCall<'_>,
) -> Result<Bytes> {
    let name = OperationName { name: operation.name, key: state };
    let parsed = match arguments {
        Arguments::Json(json) => arguments::from_json(name, json),
        Arguments::Text(pairs) => arguments::from_text(name, pairs),
    };
    encode::<T>(&parsed.map_err(|reason| invalid_arguments(operation, &reason))?)
}

fn invalid_arguments(operation: &Operation, reason: &str) -> Error {
    let wanted: Vec<_> = operation
        .arguments
        .iter()
        .map(|argument| format!("{}: {}", argument.name, argument.kind))
        .collect();
    let wanted = if wanted.is_empty() { "no arguments".to_owned() } else { wanted.join(", ") };
    let message = format!("{reason}; {:?} takes {wanted}", operation.name);
    Error::new(Code::InvalidArgument, message)
}
