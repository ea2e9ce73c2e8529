//! Shows the rule a request to a whole group of a keyspace as one to its tables.

use std::borrow::Cow;

use consensus_core::internal::split_table;

use crate::{
    group::hosted::Group,
    net::access::{Intent, Reach},
};

/// The operations that the framework gives every family.
const BUILT_IN: [&str; 6] = ["scan", "events", "delete", "export", "total", "log"];

/// Returns the views of the tables that a request with stored keys reaches, each with the request as
/// that table's users would make it. `None` if it names a table or an operation that does not exist.
pub(super) fn by_table<'a>(
    group: &'a Group,
    intent: &'a Intent<'_>,
) -> Option<Vec<(&'a Group, Intent<'a>)>> {
    let (table, reach) = match &intent.reach {
        Reach::Key(stored) => {
            let (table, key) = split_table(stored);
            (Some(table), Reach::Key(Cow::Borrowed(key)))
        }
        Reach::Range { prefix, start, end } if prefix.contains('/') => {
            let (table, prefix) = split_table(prefix);
            // A bound in another table excludes all of this one's keys or none, so it is left out.
            let within =
                |bound: &str| Some(bound.strip_prefix(table)?.strip_prefix('/')?.to_owned());
            let start = within(start).unwrap_or_default();
            let end = end.as_deref().and_then(within);
            (Some(table), Reach::Range { prefix: prefix.to_owned(), start, end })
        }
        Reach::Range { .. } | Reach::All => (None, Reach::All),
    };
    // The rule must see the index of each lookup, because the cursor reveals values of that index.
    let index = match &intent.index {
        Some(index) => Some(index.strip_prefix(table?)?.strip_prefix('.')?.to_owned()),
        None => None,
    };
    let views = match table {
        Some(table) => std::slice::from_ref(group.view_of(table)?),
        None => &group.views,
    };
    let translated = Intent { reach, index, ..*intent };
    let in_view = |view: &'a Group| has_operation(view, intent).then(|| (view, translated.clone()));
    views.iter().map(|view| in_view(view)).collect()
}

/// Another table's name for an operation could be an alias of any method in this one.
fn has_operation(view: &Group, intent: &Intent<'_>) -> bool {
    let interface = view.kind.state.interface;
    let declared = if intent.is_command { interface.commands } else { interface.queries };
    BUILT_IN.contains(&intent.operation)
        || declared.iter().any(|operation| operation.name == intent.operation)
}
