//! Finds the operations in the request of a remote client.

use consensus_core::{
    Interface, Operation,
    client::Request,
    codec::Decode,
    effects::{EffectCommand, EffectQuery},
    eventual::Action,
    operation_name, pbft,
    replica::{Batch, Body, Envelope},
};

use crate::group::eventual::inbox::remote_request;

/// Returns the names of the operations in a request, each with whether it is a command.
///
/// Returns `None` if a part is not a declared operation under its own name. Such a request needs
/// an operator, because replicas also read the framework's commands, aliases and variant numbers.
pub(crate) fn operations(
    request: &Request,
    interface: Interface,
    is_signed: bool,
) -> Option<Vec<(&'static str, bool)>> {
    let (entries, queries) = match request {
        Request::Propose(signed) if is_signed => {
            let body = pbft::Request::decode_all(signed.clone()).ok()?.body;
            (body.commands.clone(), body.queries.clone())
        }
        Request::Propose(entry) => (vec![entry.clone()], Vec::new()),
        Request::Query { query, .. } => (Vec::new(), vec![query.clone()]),
        Request::Admin(_) => return None,
    };
    let mut found = Vec::new();
    for entry in entries {
        match Envelope::of_entry(entry).ok()?.body {
            Body::Open => {}
            Body::InSession { command, .. } | Body::Keyed { command, .. } => {
                let batch = Batch::in_command(&command);
                let single = batch.is_none().then_some(&*command);
                for command in batch.into_iter().flatten().chain(single) {
                    found.push((command_name(interface, command)?, true));
                }
            }
        }
    }
    for query in queries {
        found.extend(query_names(interface, &query)?);
    }
    Some(found)
}

/// Returns the operation in a request to an eventual group, as [`operations`] does.
pub(crate) fn eventual_operation(
    request: &Request,
    interface: Interface,
) -> Option<Vec<(&'static str, bool)>> {
    match remote_request(request)?.action {
        Action::Command(command) => Some(vec![(find(interface.commands, &command)?, true)]),
        Action::Query(query) => query_names(interface, &query),
        Action::Delete => Some(vec![("delete", true)]),
    }
}

fn command_name(interface: Interface, command: &[u8]) -> Option<&'static str> {
    match EffectCommand::in_request(command) {
        Some(EffectCommand::Delete(_)) => Some("delete"),
        Some(EffectCommand::Fenced { command, .. }) => find(interface.commands, &command),
        Some(_) | None => find(interface.commands, command),
    }
}

fn query_names(interface: Interface, query: &[u8]) -> Option<Vec<(&'static str, bool)>> {
    let named = |query: &[u8]| Some((find(interface.queries, query)?, false));
    let inner = match EffectQuery::in_request(query) {
        Some(EffectQuery::Within(_, inner)) => EffectQuery::in_request(&inner),
        other => other,
    };
    match inner {
        Some(EffectQuery::Scan(range)) => {
            [Some(("scan", false))].into_iter().chain(range.query.as_deref().map(named)).collect()
        }
        Some(EffectQuery::Events { .. } | EffectQuery::FormerBounds) => {
            Some(vec![("events", false)])
        }
        Some(EffectQuery::WithCursor(query)) => Some(vec![named(&query)?]),
        Some(_) | None => Some(vec![named(query)?]),
    }
}

pub(in crate::node) fn find(known: &[Operation], encoded: &[u8]) -> Option<&'static str> {
    let name = operation_name(encoded)?;
    known.iter().map(|operation| operation.name).find(|known| *known == name)
}

#[cfg(test)]
mod tests {
    use consensus_core::{Index, WallTime, codec::Encode, replica::GroupCommand};

    use super::*;

    // Goal: a command cannot hide from the application's rule. Method: its other encodings.
    #[test]
    fn only_a_declared_name_is_an_operation() {
        let interface = Interface {
            commands: &[Operation { name: "add", arguments: &[], doc: "" }],
            queries: &[],
        };
        let find = |command: &[u8]| {
            let body = Body::Keyed { key: "k".into(), digest: 0, command: command.to_vec().into() };
            operations(
                &Request::Propose(Envelope { at: WallTime(0), body }.encoded().into()),
                interface,
                false,
            )
        };
        assert_eq!(find(b"\x81\xa3add\x80"), Some(vec![("add", true)]));
        assert_eq!(find(b"\x81\x00\x80"), None);
        assert_eq!(find(b"\x81\xa4plus\x80"), None);
        let batch = |second| Batch::encode(&[&b"\x81\xa3add\x80"[..], second].map(Into::into));
        assert_eq!(find(&batch(b"\x81\xa3add\x80")), Some(vec![("add", true); 2]));
        assert_eq!(find(&batch(b"\x81\xa4plus\x80")), None);
        assert_eq!(find(&GroupCommand::PassOver { index: Index(1) }.encoded()), None);
    }
}
