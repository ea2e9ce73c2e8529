//! Operators' requests about timers, messages and dead letters.

use std::collections::BTreeMap;

use actix_web::HttpResponse;
use consensus_core::{
    GroupId,
    effects::{EffectCommand, EffectQuery, Item, Kind, PAGE_LIMIT, Table},
    internal::users_key,
};
use serde::Deserialize;

use super::{Request, admin::groups, ok, read_parameters};
use crate::{
    answers::{Affected, Items, ListedItem},
    base::{
        error::{Code, Error, Result},
        json::to_value,
        runtime::join_all,
    },
    config::sharding::root_id,
    group::{calls::call::Call, delivery::item_id, hosted::Group},
    node::operations::{backup::resume, outbox},
};

/// A table, and the command that changes one of its items.
pub(super) struct Change {
    table: Table,
    /// Makes the command from the revision of the item.
    command: fn(u64) -> EffectCommand,
}

pub(super) const DROP_MESSAGE: Change =
    Change { table: Table::Outbox, command: |revision| EffectCommand::Acknowledge(vec![revision]) };
pub(super) const DROP_LETTER: Change =
    Change { table: Table::DeadLetters, command: EffectCommand::DropLetter };
pub(super) const RETRY_LETTER: Change =
    Change { table: Table::DeadLetters, command: EffectCommand::RetryLetter };

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    group: Option<String>,
    key: Option<String>,
    name: Option<String>,
}

fn parameters(request: &Request) -> Result<Parameters> {
    read_parameters(&request.http, "?key=KEY&name=NAME for a timer, or ?group=NAME to resume")
}

/// Asks a group for the number of items in a table, and for a page of them.
fn read(group: &Group, table: Table, key: Option<String>, after: u64) -> Call<(u64, Vec<Item>)> {
    Call::of_effect_query(group.sink(), &EffectQuery::List { table, key, after })
}

/// Answers with one page of the earliest items in a table, over all groups of a family.
pub(super) async fn list(request: Request, table: Table) -> Result<HttpResponse> {
    let key = parameters(&request)?.key;
    let mut total = 0;
    let mut by_time = BTreeMap::new();
    for group in groups(&request.node, &request.path[0])? {
        let (count, items) = read(&group, table, key.clone(), 0).await?;
        let root = root_id(&group.name);
        total += count;
        for item in items {
            let order = (item.time(), root, item.revision(), item.key().to_vec());
            by_time.insert(order, item);
        }
    }
    let mut page = Vec::new();
    let mut bytes = 0;
    for ((_, root, ..), item) in by_time.iter().take(PAGE_LIMIT.items) {
        if bytes >= PAGE_LIMIT.bytes {
            break;
        }
        bytes += item.size();
        page.push(describe(*root, item));
    }
    ok(&Items { total, items: page })
}

fn describe(group: GroupId, item: &Item) -> ListedItem {
    let name = match item.kind() {
        Kind::DeadLetter if item.name().is_empty() => "the command panicked".to_owned(),
        Kind::DeadLetter => to_value(item.name()).unwrap_or_default().to_string(),
        _ => item.name_text().into_owned(),
    };
    ListedItem {
        id: item_id(group, item),
        key: item.key_text().into_owned(),
        name,
        time_ms: item.time().0,
        // Other kinds use that field for something else.
        period_ms: item.period().filter(|_| item.kind() == Kind::Timer),
        value: to_value(item.value()).unwrap_or_default(),
    }
}

pub(super) async fn cancel_timer(request: Request) -> Result<HttpResponse> {
    let Parameters { key, name: Some(name), .. } = parameters(&request)? else {
        return Err(Error::invalid("the timer is not named; add ?name=NAME"));
    };
    let catalog = &request.node.catalog;
    let name_of_group = &request.path[0];
    // The timers of a keyspace are listed under their stored keys, which begin with a table.
    let is_keyspace = catalog.first_group(name_of_group)?.kind.is_keyspace();
    let placed_by = key.as_deref().map(|key| users_key(key, is_keyspace));
    let group = catalog.group_of(name_of_group, placed_by)?;
    if group.protocol.is_byzantine() {
        return Err(Error::new(
            Code::WrongProtocol,
            "under pbft, only a command can cancel a timer",
        ));
    }
    let cancel = EffectCommand::CancelTimer { key: key.unwrap_or_default(), name };
    match Call::<u64>::of_effect_command(group.sink(), &cancel).await? {
        0 => Err(Error::invalid("there is no such timer; see `timers list`")),
        changed => ok(&Affected { changed, unchanged: 0 }),
    }
}

/// Changes the item with an id, or `all` that the table has now.
pub(super) async fn change(
    request: Request,
    Change { table, command }: Change,
) -> Result<HttpResponse> {
    let [name, id, _] = &request.path;
    let wants_all = id == "all";
    // An id ends with the revision of its item, so reading can begin just before that item.
    let revision = id.split_once('-').and_then(|(_, revision)| revision.parse::<u64>().ok());
    let after = revision.unwrap_or(0).saturating_sub(1);
    let mut affected = Affected::default();
    let mut groups = groups(&request.node, name)?;
    if wants_all && table == Table::Outbox {
        let dropped = outbox::drop_all(groups).await?;
        affected.changed = dropped.messages;
        // During an update, these still drop their messages one by one.
        groups = dropped.outdated_groups;
    }
    for group in groups {
        // The first count bounds the loop, which therefore ends even if new items keep coming.
        let (mut remaining, mut page) = read(&group, table, None, after).await?;
        page.retain(|item| wants_all || item_id(root_id(&group.name), item) == *id);
        while let Some(last_revision) = page.last().map(Item::revision) {
            let calls = page.iter().map(|item| {
                Call::<u64>::of_effect_command(group.sink(), &command(item.revision()))
                    .into_future()
            });
            for changed in join_all(calls).await {
                if changed? > 0 {
                    affected.changed += 1;
                } else {
                    affected.unchanged += 1;
                }
            }
            remaining = if wants_all { remaining - page.len() as u64 } else { 0 };
            (_, page) = read(&group, table, None, last_revision).await?;
            page.truncate(remaining as usize);
        }
    }
    if !wants_all && affected.changed + affected.unchanged == 0 {
        return Err(Error::invalid(format!(
            "{name:?} has no message {id:?}; give an id from `list`, or `all`"
        )));
    }
    ok(&affected)
}

pub(super) async fn resume(request: Request) -> Result<HttpResponse> {
    let only = parameters(&request)?.group;
    let node = &request.node;
    if only.is_none() && node.catalog.is_starting() {
        return Err(Error::new(Code::Starting, "the node may host more groups soon; try again"));
    }
    let list_groups = || match &only {
        Some(name) => groups(node, name),
        None => Ok(node.groups.all().into_values().collect()),
    };
    let has_whole_families = only.as_ref().is_none_or(|name| node.catalog.is_family(name));
    ok(&resume::resume(list_groups, has_whole_families).await?)
}
