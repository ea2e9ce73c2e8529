//! Operators' requests about timers, messages and dead letters.

use std::collections::BTreeMap;

use actix_web::HttpResponse;
use consensus_core::{
    GroupId,
    effects::{EffectCommand, EffectQuery, Item, Kind, PAGE_LIMIT, Table},
};
use serde::Deserialize;

use super::{Request, admin::groups, ok, read_parameters};
use crate::{
    answers::{Affected, Items, ListedItem},
    base::{
        arguments::to_json,
        error::{Code, Error, Result},
        runtime::join_all,
    },
    config::sharding::root_id,
    group::{calls::call::Call, delivery::item_id},
    node,
    node::Group,
};

/// A table, and the command that changes one of its items.
type Change = (Table, fn(u64) -> EffectCommand);

pub(super) const DROP_MESSAGE: Change = (Table::Outbox, |it| EffectCommand::Acknowledge(vec![it]));
pub(super) const DROP_LETTER: Change = (Table::DeadLetters, EffectCommand::DropLetter);
pub(super) const RETRY_LETTER: Change = (Table::DeadLetters, EffectCommand::RetryLetter);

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

fn read(group: &Group, table: Table, key: Option<String>, after: u64) -> Call<(u64, Vec<Item>)> {
    Call::of_effect_query(group.sink(), &EffectQuery::List { table, key, after })
}

pub(super) async fn list(request: Request, table: Table) -> Result<HttpResponse> {
    let (key, mut total, mut first) = (parameters(&request)?.key, 0, BTreeMap::new());
    for group in groups(&request.node, &request.path[0])? {
        let ((count, items), id) =
            (read(&group, table, key.clone(), 0).await?, root_id(&group.name));
        total += count;
        first.extend(
            items.into_iter().map(|it| ((it.time(), id, it.revision(), it.key().to_vec()), it)),
        );
    }
    let mut bytes = 0;
    let first = first.iter().take(PAGE_LIMIT.items).take_while(|(_, item)| {
        bytes += item.size();
        bytes - item.size() < PAGE_LIMIT.bytes
    });
    ok(&Items {
        total,
        items: first.map(|((_, group, ..), item)| describe(*group, item)).collect(),
    })
}

fn describe(group: GroupId, item: &Item) -> ListedItem {
    let name = match item.kind() {
        Kind::DeadLetter if item.name().is_empty() => "the command panicked".to_owned(),
        Kind::DeadLetter => to_json(item.name()).unwrap_or_default().to_string(),
        _ => item.name_text().into_owned(),
    };
    ListedItem {
        id: item_id(group, item),
        key: item.key_text().into_owned(),
        name,
        time_ms: item.time().0,
        period_ms: item.period(),
        value: to_json(item.value()).unwrap_or_default(),
    }
}

pub(super) async fn cancel_timer(request: Request) -> Result<HttpResponse> {
    let Parameters { key, name: Some(name), .. } = parameters(&request)? else {
        return Err(Error::new(Code::InvalidArgument, "the timer is not named; add ?name=NAME"));
    };
    let group = request.node.group_of(&request.path[0], key.as_deref())?;
    if group.protocol.is_byzantine() {
        return Err(Error::new(
            Code::WrongProtocol,
            "under pbft, only a command can cancel a timer",
        ));
    }
    match Call::<u64>::of_effect_command(
        group.sink(),
        &EffectCommand::CancelTimer { key: key.unwrap_or_default(), name },
    )
    .await?
    {
        0 => Err(Error::new(Code::InvalidArgument, "there is no such timer; see `timers list`")),
        changed => ok(&Affected { changed, unchanged: 0 }),
    }
}

/// Changes the item with an id, or `all` that the table has now.
pub(super) async fn change(request: Request, (table, command): Change) -> Result<HttpResponse> {
    let ([name, id, _], mut affected) = (&request.path, Affected::default());
    let revision = id.split_once('-').and_then(|(_, revision)| revision.parse::<u64>().ok());
    for group in groups(&request.node, name)? {
        let (mut left, mut items) =
            read(&group, table, None, revision.unwrap_or(0).saturating_sub(1)).await?;
        items.retain(|it| id == "all" || item_id(root_id(&group.name), it) == *id);
        while let Some(last) = items.last().map(Item::revision) {
            let calls = items.iter().map(|it| {
                Call::<u64>::of_effect_command(group.sink(), &command(it.revision())).into_future()
            });
            for changed in join_all(calls).await {
                *if changed? > 0 { &mut affected.changed } else { &mut affected.unchanged } += 1;
            }
            left = if id == "all" { left - items.len() as u64 } else { 0 };
            items = read(&group, table, None, last).await?.1;
            items.truncate(left as usize);
        }
    }
    if id != "all" && affected.changed + affected.unchanged == 0 {
        return Err(Error::new(
            Code::InvalidArgument,
            format!("{name:?} has no message {id:?}; give an id from `list`, or `all`"),
        ));
    }
    ok(&affected)
}

pub(super) async fn resume(request: Request) -> Result<HttpResponse> {
    let only = parameters(&request)?.group;
    let node = &request.node;
    if only.is_none() && node.is_starting() {
        return Err(Error::new(Code::Starting, "the node may host more groups soon; try again"));
    }
    let list_groups = || match &only {
        Some(name) => groups(node, name),
        None => Ok(node.groups.all().into_values().collect()),
    };
    let has_whole_families = only.as_ref().is_none_or(|name| node.is_family(name));
    ok(&node::resume(list_groups, has_whole_families).await?)
}
