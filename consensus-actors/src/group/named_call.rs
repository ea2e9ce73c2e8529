//! A call as a tool sends it: an operation by name, and its arguments as JSON or as text.

use bytes::Bytes;
use consensus_core::{Operation, StateMachine};
use serde::de::DeserializeOwned;

use crate::{
    base::{
        arguments::{Arguments, OperationName},
        error::{Code, Error, Result},
        suggest::{did_you_mean, listed},
    },
    config::sharding::family_or_own_name,
    group::{calls::encoding::encode, eventual::request::EventualOptions},
};

/// A call as a tool sends it.
#[derive(Clone, Debug)]
pub(crate) struct NamedCall<'a> {
    /// The key of the state, if the group belongs to a family.
    pub(crate) state: Option<&'a str>,
    /// The command or query.
    pub(crate) name: &'a str,
    pub(crate) arguments: Arguments<'a>,
    pub(crate) eventual: EventualOptions,
}

/// Finds an operation by name. If there is none, the error lists the known operations.
pub(super) fn find_operation(
    group: &str,
    kind: &str,
    call: &NamedCall<'_>,
    operations: &'static [Operation],
    others: &'static [Operation],
) -> Result<&'static Operation> {
    let name = call.name;
    if let Some(operation) = operations.iter().find(|operation| operation.name == name) {
        return Ok(operation);
    }
    let message = if others.iter().any(|operation| operation.name == name) {
        let state = match call.state {
            Some(_) => format!("/v1/groups/{}/keys/KEY", family_or_own_name(group)),
            None => format!("/v1/groups/{group}"),
        };
        let (other, way) = match kind {
            "command" => ("query", format!("GET {state}/queries/{name}")),
            _ => ("command", format!("POST {state}/commands/{name}")),
        };
        format!("{name:?} is a {other} of {group:?}, not a {kind}; use {way}")
    } else {
        // The caller may have meant an operation of the other kind.
        let names = |of: &'static [Operation]| of.iter().map(|operation| operation.name);
        let meant = did_you_mean(name, names(operations).chain(names(others)));
        let known = listed(names(operations));
        let known_others = listed(names(others));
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

/// Builds and encodes a command. Also returns whether it may share an entry of the log.
pub(crate) fn encode_command<S: StateMachine>(
    operation: &Operation,
    call: &NamedCall<'_>,
) -> Result<(Bytes, bool)> {
    let command = build(operation, call)?;
    Ok((encode(&command)?, S::may_batch(&command)))
}

pub(crate) fn encode_query<S: StateMachine>(
    operation: &Operation,
    call: &NamedCall<'_>,
) -> Result<Bytes> {
    encode::<S::Query>(&build(operation, call)?)
}

pub(crate) fn build<T: DeserializeOwned>(operation: &Operation, call: &NamedCall<'_>) -> Result<T> {
    call.arguments
        .build(OperationName { name: operation.name, key: call.state })
        .map_err(|reason| invalid_arguments(operation, &reason))
}

pub(crate) fn invalid_arguments(operation: &Operation, reason: &str) -> Error {
    let wanted: Vec<_> = operation
        .arguments
        .iter()
        .map(|argument| format!("{}: {}", argument.name, argument.kind))
        .collect();
    let wanted = if wanted.is_empty() { "no arguments".to_owned() } else { wanted.join(", ") };
    let message = format!("{reason}; {:?} takes {wanted}", operation.name);
    Error::invalid(message)
}
