//! Finds the operations in the request of a remote client.

use consensus_core::{
    GroupId, Interface, Operation,
    client::Request,
    codec::Decode,
    effects::{EffectCommand, EffectQuery},
    eventual::Action,
    operation_name, pbft,
    replica::{Batch, Body, Envelope, with_key_of},
};

use crate::{
    group::eventual::inbox::remote_request,
    net::access::{Intent, Reach},
};

/// Returns the operations in a request, each with the keys that it reaches.
///
/// Returns `None` if a part is not a declared operation under its own name. Such a request needs
/// an operator, because replicas also read the framework's commands, aliases and variant numbers.
pub(crate) fn operations(
    request: &Request,
    interface: Interface,
    group: GroupId,
    is_signed: bool,
) -> Option<Vec<Intent<'static>>> {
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
                    let name = command_name(interface, group, command)?;
                    found.push(Intent::command(name, reach_of(command)));
                }
            }
        }
    }
    for query in queries {
        found.extend(query_intents(interface, &query, reach_of(&query))?);
    }
    Some(found)
}

/// Returns the operation in a request to an eventual group, as [`operations`] does.
pub(crate) fn eventual_operation(
    request: &Request,
    interface: Interface,
) -> Option<Vec<Intent<'static>>> {
    let request = remote_request(request)?;
    // Here the key is a field of the request, and no part of the operation.
    let reach = Reach::Key(request.key.into());
    match request.action {
        Action::Command(command) => {
            Some(vec![Intent::command(find(interface.commands, &command)?, reach)])
        }
        Action::Query(query) => query_intents(interface, &query, reach),
        Action::Delete => Some(vec![Intent::command("delete", reach)]),
    }
}

/// Returns the key of an encoded command or query, which is the one by which it is routed.
pub(in crate::node) fn reach_of(operation: &[u8]) -> Reach<'static> {
    Reach::of_key(with_key_of(operation, |key| String::from_utf8_lossy(key).into_owned()))
}

fn command_name(interface: Interface, group: GroupId, command: &[u8]) -> Option<&'static str> {
    match EffectCommand::in_request(command) {
        // The group cannot check another group's token. A high one would lock the singleton out.
        Some(EffectCommand::Fenced { group: issuer, .. }) if issuer != group => None,
        Some(effect) if effect.deleted_key().is_some() => Some("delete"),
        Some(EffectCommand::Fenced { command, .. }) => find(interface.commands, &command),
        Some(_) | None => find(interface.commands, command),
    }
}

/// Returns what a query asks for. `reach` counts unless the query names its keys itself.
fn query_intents(
    interface: Interface,
    query: &[u8],
    reach: Reach<'static>,
) -> Option<Vec<Intent<'static>>> {
    let named = |query: &[u8], reach| {
        if EffectQuery::is_export(query) {
            return Some(Intent::export(reach));
        }
        Some(Intent::query(find(interface.queries, query)?, reach))
    };
    let listing = |query_for_each_key: Option<&[u8]>, scan: Intent<'static>| {
        let reach = scan.reach.clone();
        let mut intents = vec![scan];
        if let Some(query) = query_for_each_key {
            intents.push(named(query, reach)?);
        }
        Some(intents)
    };
    let inner = match EffectQuery::in_request(query) {
        Some(EffectQuery::Within(_, inner)) => EffectQuery::in_request(&inner),
        other => other,
    };
    match inner {
        Some(EffectQuery::Scan(range) | EffectQuery::ScanDown(range)) => {
            listing(range.query.as_deref(), Intent::query("scan", Reach::of_scan(&range)))
        }
        Some(EffectQuery::Lookup(lookup)) => {
            listing(lookup.query.as_deref(), Intent::lookup(&lookup))
        }
        Some(EffectQuery::Total(total)) => Some(vec![Intent::total(&total)]),
        Some(EffectQuery::Log(log)) => Some(vec![Intent::query("log", Reach::Key(log.key.into()))]),
        Some(EffectQuery::Changes(feed)) => listing(Some(&feed.query), Intent::feed(feed.prefix)),
        Some(EffectQuery::Events { key, .. }) => {
            Some(vec![Intent::query("events", Reach::of_key(key))])
        }
        Some(EffectQuery::FormerBounds) => Some(vec![Intent::query("events", Reach::All)]),
        Some(EffectQuery::WithCursor(query)) => Some(vec![named(&query, reach)?]),
        Some(_) | None => Some(vec![named(query, reach)?]),
    }
}

/// Returns the name of an encoded operation, if it is known. In a keyspace, any table may have it.
pub(in crate::node) fn find(known: &[Operation], encoded: &[u8]) -> Option<&'static str> {
    let name = operation_name(encoded)?;
    let without_table = |qualified: &'static str| Some(qualified.split_once('.')?.1);
    let names = known.iter().map(|operation| operation.name);
    names.clone().chain(names.filter_map(without_table)).find(|known| *known == name)
}

#[cfg(test)]
mod tests {
    use consensus_core::{Index, WallTime, codec::Encode, replica::GroupCommand};

    use super::*;

    // Goal: a client that may write cannot pose as a sink, by a reply or by the mark of its calls.
    #[test]
    fn requests_of_sinks_are_no_operations() {
        let interface = Interface {
            commands: &[Operation { name: "add", arguments: &[], doc: "" }],
            queries: &[],
        };
        let is_operation = |command: bytes::Bytes, mark: u8| {
            let body = Body::Keyed { key: "k".into(), digest: 0, command };
            let mut entry = Envelope { at: WallTime(0), body }.encoded();
            entry[0] |= mark;
            operations(&Request::Propose(entry.into()), interface, GroupId(1), false).is_some()
        };
        let command = bytes::Bytes::from_static(b"\x81\xa3add\x80");
        assert!(is_operation(command.clone(), 0));
        assert!(!is_operation(command.clone(), 0x20));
        assert!(!is_operation(EffectCommand::Complete { revision: 1, command }.to_request(), 0));
    }

    // Goal: a remote client cannot pass an export off as an ordinary scan or query.
    #[test]
    fn export_is_recognized_in_each_form() {
        let interface = Interface { commands: &[], queries: &[] };
        let query = Some(EffectQuery::Export.to_request());
        let lookup = consensus_core::index::Lookup { query: query.clone(), ..Default::default() };
        let range = consensus_core::scan::KeyRange { query, ..Default::default() };
        for form in [
            EffectQuery::Export,
            EffectQuery::Scan(range.clone()),
            EffectQuery::ScanDown(range),
            EffectQuery::Lookup(Box::new(lookup)),
        ] {
            let intents = query_intents(interface, &form.to_request(), Reach::All).unwrap();
            assert!(intents.iter().any(|intent| intent.is_export), "{form:?}");
        }
    }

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
                GroupId(1),
                false,
            )
        };
        assert_eq!(find(b"\x81\xa3add\x80"), Some(vec![Intent::command("add", Reach::All)]));
        assert_eq!(find(b"\x81\x00\x80"), None);
        assert_eq!(find(b"\x81\xa4plus\x80"), None);
        let batch = |second| Batch::encode(&[&b"\x81\xa3add\x80"[..], second].map(Into::into));
        assert_eq!(
            find(&batch(b"\x81\xa3add\x80")),
            Some(vec![Intent::command("add", Reach::All); 2])
        );
        assert_eq!(find(&batch(b"\x81\xa4plus\x80")), None);
        let fenced = |group| {
            let command = b"\x81\xa3add\x80"[..].into();
            EffectCommand::Fenced { group, name: "s".into(), token: 1, command }.to_request()
        };
        assert_eq!(find(&fenced(GroupId(1))), Some(vec![Intent::command("add", Reach::All)]));
        assert_eq!(find(&fenced(GroupId(2))), None);
        assert_eq!(find(&GroupCommand::PassOver { index: Index(1) }.encoded()), None);
    }
}
