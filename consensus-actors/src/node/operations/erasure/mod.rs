//! Removes from the files of all nodes the values that were deleted or overwritten.
//!
//! No file is searched. Each is replaced by one that is written from the present states. That takes
//! three stages, and each begins when all members have finished the one before:
//!
//! 1. *Settle.* Each replica catches up, and waits for the work that may still carry old values:
//!    transactions, hand-overs of keys, and the rounds of an eventual group. Nothing is removed yet,
//!    so this is where a node refuses.
//! 2. *Replicas.* Each replica takes a snapshot, and drops what came before it (`replica.rs`). A
//!    replica that is created meanwhile may copy old data from one that has not done so yet. So this
//!    stage is repeated until no node finds a new replica.
//! 3. *Journal.* No old entry can reach a node any more. It replaces its journal's files, and removes
//!    its seed (`files.rs`).
//!
//! Nothing of an erasure is stored. The operator's tool holds a cursor with the present step, and
//! any node can take it further. A node that restarts does its part of that step again (`task.rs`).

mod files;
mod replica;
mod task;

use std::{sync::Arc, time::Duration};

use consensus_core::{NodeId, replica::KEY_LIFETIME};
use tokio::time::{Instant, sleep};

use self::task::Progress;
pub(in crate::node) use self::task::{Erasures, serve};
pub(crate) use crate::node::peer_questions::ErasureScope;
use crate::{
    answers::{Erasure, numbers},
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    node::{
        Shared,
        directory::members::known_members,
        operations::polling::{self, Round},
        peer_questions::{ErasureStage, ErasureStep, Question},
    },
};

/// A request is answered after about this time, and waits so long for the answer of a peer.
const ANSWER_AFTER: Duration = Duration::from_secs(2);

/// How often the nodes are asked for their progress.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// For this long after its start, a node may not yet be connected to a peer that is up.
const CONNECTING_TIME: Duration = Duration::from_secs(10);

/// Takes the erasure with this cursor further for a moment. Without a cursor, it begins a new one.
pub(crate) async fn advance(
    node: &Arc<Shared>,
    cursor: Option<&str>,
    scope: ErasureScope,
) -> Result<Erasure> {
    node.check_membership()?;
    if scope.history_age.is_some_and(|age| age < KEY_LIFETIME) {
        let message = "history must be kept for a day, for callers that wait for a saga or repeat its start; \
                       choose 1d or more";
        return Err(Error::invalid(message));
    }
    let (id, stage) = match cursor {
        Some(cursor) => read_cursor(cursor)
            .ok_or_else(|| Error::invalid("`cursor` must be `next` of the last answer"))?,
        None => {
            check_members(node).await?;
            (node.surroundings.platform.random()?, ErasureStage::Settle)
        }
    };
    let mut step = ErasureStep { id, stage, scope };
    let deadline = Instant::now() + ANSWER_AFTER;
    loop {
        let polled = polling::until(deadline, POLL_EVERY, async || {
            let poll = poll(node, step).await?;
            Ok(if poll.waiting_for.is_empty() { Round::Done(poll) } else { Round::Waiting(poll) })
        });
        let Poll { nodes, waiting_for, has_new_replicas } = match polled.await? {
            Round::Done(poll) => poll,
            Round::Waiting(Poll { nodes, waiting_for, .. }) => {
                return Ok(Erasure {
                    done: false,
                    next: Some(cursor_of(step)),
                    nodes,
                    waiting_for,
                });
            }
        };
        step.stage = match step.stage {
            ErasureStage::Settle => ErasureStage::Replicas { round: 1 },
            ErasureStage::Replicas { round } if has_new_replicas => {
                ErasureStage::Replicas { round: round.wrapping_add(1) }
            }
            ErasureStage::Replicas { .. } => ErasureStage::Journal,
            ErasureStage::Journal => {
                tracing::info!(?nodes, "deleted values are erased");
                return Ok(Erasure { done: true, next: None, nodes, waiting_for });
            }
        };
    }
}

/// What the members have said of a step.
struct Poll {
    nodes: Vec<u64>,
    /// Empty if all have finished it.
    waiting_for: Vec<String>,
    has_new_replicas: bool,
}

async fn poll(node: &Arc<Shared>, step: ErasureStep) -> Result<Poll> {
    let members_before = members(node);
    let asked = members_before.clone().unwrap_or_default();
    let answers = join_all(asked.iter().map(|member| ask(node, *member, step))).await;
    let mut poll =
        Poll { nodes: numbers(asked.clone()), waiting_for: Vec::new(), has_new_replicas: false };
    for (member, answer) in asked.iter().zip(answers) {
        match answer {
            Some(Progress::Done { has_new_replicas }) => poll.has_new_replicas |= has_new_replicas,
            Some(Progress::Working(work)) => poll.waiting_for.push(format!("{member}: {work}")),
            Some(Progress::Refused(reason)) => {
                return Err(refusal(format!("{member} cannot erase: {reason}")));
            }
            None => poll.waiting_for.push(format!("{member} does not answer")),
        }
    }
    if members_before.is_none() || members(node) != members_before {
        poll.waiting_for.push("a change of members is not finished; see `members`".to_owned());
    }
    Ok(poll)
}

async fn ask(node: &Arc<Shared>, member: NodeId, step: ErasureStep) -> Option<Progress> {
    if member == node.id {
        return Some(serve(node, step));
    }
    node.questions.ask_within(member, &Question::Erase(step), ANSWER_AFTER).await
}

/// Returns `None` while the members change.
fn members(node: &Shared) -> Option<Vec<NodeId>> {
    let known = known_members(node);
    (!known.is_empty()).then(|| known.members().collect())
}

/// Refuses an erasure that could not finish, before any node begins with it.
async fn check_members(node: &Shared) -> Result {
    for peer in members(node).into_iter().flatten().filter(|member| *member != node.id) {
        while !node.identity.is_up(peer) && node.catalog.uptime() < CONNECTING_TIME {
            sleep(POLL_EVERY).await;
        }
        if !node.identity.is_up(peer) {
            return Err(refusal(format!(
                "{peer} is down, so its files cannot be erased; start it, or replace it and destroy \
                 its data directory"
            )));
        }
    }
    Ok(())
}

/// Returns the error that ends an erasure. After any other error, a node tries again.
fn refusal(reason: impl Into<String>) -> Error {
    Error::new(Code::OrderRefused, reason)
}

/// Returns an error after which a node tries again.
fn not_yet(reason: impl ToString) -> Error {
    Error::new(Code::Busy, reason.to_string())
}

fn cursor_of(ErasureStep { id, stage, .. }: ErasureStep) -> String {
    match stage {
        ErasureStage::Settle => format!("{id}-settle"),
        ErasureStage::Replicas { round } => format!("{id}-{round}"),
        ErasureStage::Journal => format!("{id}-journal"),
    }
}

fn read_cursor(cursor: &str) -> Option<(u64, ErasureStage)> {
    let (id, stage) = cursor.split_once('-')?;
    let stage = match stage {
        "settle" => ErasureStage::Settle,
        "journal" => ErasureStage::Journal,
        round => ErasureStage::Replicas { round: round.parse().ok()? },
    };
    Some((id.parse().ok()?, stage))
}
