//! The transactions that groups have not finished. The leader of a region lists those of the region.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    GroupId, sorted,
    transaction::{Decision, Participant, Parts, Unfinished, WaitsFor},
};

use crate::{
    answers::{Locks, OpenTransaction},
    node::{
        Shared,
        peer_questions::{Question, ask_peers},
        regions::drain_and_move::has_placed_family,
    },
};

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer sends so many of its oldest transactions, which fit into a frame.
const SENT_MAX: usize = 1_000;

/// A row has so many locked keys, and so many bytes of each.
const KEYS_MAX: usize = 10;
const KEY_BYTES_MAX: usize = 128;

/// Returns a row for each group and transaction, or for each group of the transaction `only`.
pub(crate) async fn open_transactions(
    node: &Arc<Shared>,
    only: Option<&str>,
) -> Vec<OpenTransaction> {
    let mut found = transactions_here(node, only, true).await;
    // Any peer may have the last record of a commit. But with keys, a peer could invent one.
    let seeks_commit = only.is_some() && node.identity.auth.is_none();
    if has_placed_family(node) || seeks_commit {
        let answers = ask_peers::<Vec<OpenTransaction>>(
            node,
            &Question::Transactions(only.map(Into::into)),
            PEER_TIMEOUT,
        )
        .await;
        for row in answers.into_iter().flat_map(|(_, rows)| rows) {
            let is_repeat = only.is_some() && is_commit(&row) && found.iter().any(is_commit);
            if !is_repeat {
                found.push(row);
            }
        }
    }
    found
}

fn is_commit(row: &OpenTransaction) -> bool {
    row.state == "committed"
}

pub(in crate::node) async fn transactions_for_peer(
    node: &Shared,
    only: Option<&str>,
) -> Vec<OpenTransaction> {
    let mut found = transactions_here(node, only, false).await;
    sorted::sort_by_key(&mut found, |transaction| std::cmp::Reverse(transaction.age_ms));
    found.truncate(SENT_MAX);
    found
}

async fn transactions_here(
    node: &Shared,
    only: Option<&str>,
    with_unsharded: bool,
) -> Vec<OpenTransaction> {
    let mut found = Vec::new();
    for (name, group) in node.groups.all() {
        let is_listed =
            if group.is_placed() { group.status().leader == Some(node.id) } else { with_unsharded };
        // A commit is final, so even a replica without a leader can report it.
        let may_have_commit = only.is_some() && group.has_replica();
        if (is_listed || may_have_commit)
            && let Some(Ok(report)) = group.log.status.unless_hanging(group.transactions()).await
        {
            let rows = report.unfinished.iter().zip(&report.locks).map(|(unfinished, locks)| {
                OpenTransaction {
                    locks: locks.as_ref().map(describe_locks),
                    ..describe(node, &name, unfinished, report.now.since(unfinished.since))
                }
            });
            let rows = rows.filter(|row| is_listed || is_commit(row));
            found.extend(rows.filter(|row| only.is_none_or(|id| row.id == id)));
        }
    }
    found
}

fn describe_locks(parts: &Parts) -> Locks {
    let Parts::Keys(keys) = parts else { return Locks::default() };
    let clip = |key: &str| {
        if key.len() > KEY_BYTES_MAX {
            format!("{}…", &key[..key.floor_char_boundary(KEY_BYTES_MAX)])
        } else {
            key.to_owned()
        }
    };
    Locks {
        count: Some(keys.len()),
        keys: keys.iter().take(KEYS_MAX).map(|key| clip(key.as_str())).collect(),
    }
}

fn describe(node: &Shared, group: &str, unfinished: &Unfinished, age: Duration) -> OpenTransaction {
    let name = |id: &GroupId| {
        let name = node.groups.name(*id);
        name.map_or_else(|| format!("{id:?}"), |name| name.to_string())
    };
    let decision = |decision: &Decision| match decision {
        Decision::Commit => "commit".to_owned(),
        Decision::Abort => "abort".to_owned(),
    };
    let with_state = |state: &str| OpenTransaction {
        id: unfinished.id.to_string(),
        group: group.to_owned(),
        age_ms: age.as_millis() as u64,
        state: state.into(),
        ..OpenTransaction::default()
    };
    match &unfinished.waits_for {
        WaitsFor::Decision { home, .. } => {
            OpenTransaction { home: Some(name(home)), ..with_state("in_doubt") }
        }
        WaitsFor::Participants(participants) => {
            let participants = participants.iter().map(|participant| match participant {
                Participant::Group(id) => name(id),
                Participant::Service(name) => name.clone(),
            });
            OpenTransaction { waits_for: Some(participants.collect()), ..with_state("committed") }
        }
        WaitsFor::Operator { decision: own, actual, home, .. } => OpenTransaction {
            home: Some(name(home)),
            decision: Some(decision(own)),
            actual: Some(actual.as_ref().map(decision)),
            ..with_state("overridden")
        },
    }
}
