//! The pins that this node's replicas keep for the cuts of any node.
//!
//! They end when the opener of their cut releases them or stops renewing them, and when they cost
//! this node too much. So a reader cannot fill its memory or its disk.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    NodeId, Time,
    client::CallError,
    replica::{Rejection, Reply},
    sorted::SortedMap,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::ended;
use crate::{
    base::{
        error::{Error, ErrorFields},
        known_bugs::KnownBug,
        runtime,
        sync::lock,
    },
    group::{hosted::Group, replica::ReplicaHost},
    node::{Shared, peer_questions::GroupAtCut},
};

/// The number of cuts for which a node keeps pins. Each change of a state looks at all of them.
pub(super) const CUTS_MAX: usize = 64;

/// How often the opener of a cut renews its pins, and how long they last without that.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(5);
const LEASE: Duration = Duration::from_secs(20);

/// How often a node checks the lease and the cost of its pins.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The pause before a query runs again that had to wait.
const QUERY_PAUSE: Duration = Duration::from_millis(20);

/// The cuts for which this node has pins, by their numbers.
#[derive(Default)]
pub(super) struct HeldCuts(Mutex<SortedMap<u64, HeldCut>>);

struct HeldCut {
    groups: Vec<Arc<Group>>,
    renewed_at: Instant,
    /// Set once the pins have ended for their cost. The entry stays, to tell readers why.
    shortage: Option<&'static str>,
}

/// Why a node has not pinned its groups.
#[derive(Serialize, Deserialize)]
pub(super) enum Obstacle {
    /// A replica is not at the index of the cut, or is not ready.
    Changed,
    InDoubt(String),
    /// This region does not serve the keys that the routes give it.
    Moved(String),
    TooManyCuts(NodeId),
}

/// An error, as a node sends it to a peer.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadFailure(#[serde(with = "ErrorFields")] pub(super) Error);

/// The free bytes of a node, as far as it knows them.
#[derive(Clone, Copy)]
struct Room {
    memory: u64,
    disk: u64,
}

impl Room {
    fn of(node: &Shared) -> Self {
        // A node in memory behaves the same on every machine.
        if node.is_in_memory() {
            return Self { memory: u64::MAX, disk: u64::MAX };
        }
        let disk = node.data().used_and_free().map_or(u64::MAX, |(_, free)| free);
        Self { memory: node.surroundings.platform.memory().free(), disk }
    }

    /// Returns what has shrunk by more than a quarter since `earlier`, if anything has.
    fn shortage_since(self, earlier: Self) -> Option<&'static str> {
        let has_shrunk = |free: u64, earlier_free: u64| free < earlier_free / 4 * 3;
        if has_shrunk(self.memory, earlier.memory) {
            return Some("memory");
        }
        has_shrunk(self.disk, earlier.disk).then_some("disk space")
    }
}

/// Pins groups if all are as the cut has found them. Returns the number of their undelivered
/// messages. After an error, the caller must release the cut.
pub(super) async fn pin(
    node: &Arc<Shared>,
    cut: u64,
    wanted: Vec<GroupAtCut>,
) -> Result<u64, Obstacle> {
    let mut groups = Vec::new();
    for at_cut in &wanted {
        let group = node.groups.find(&at_cut.name);
        groups.push(group.filter(|group| group.kind.has_keys).ok_or(Obstacle::Changed)?);
    }
    {
        let mut held = lock(&node.moments.pins.0);
        if held.len() >= CUTS_MAX || held.contains_key(&cut) {
            return Err(Obstacle::TooManyCuts(node.id));
        }
        let entry = HeldCut { groups: groups.clone(), renewed_at: Instant::now(), shortage: None };
        held.insert(cut, entry);
    }
    runtime::spawn(watch(Arc::downgrade(node), cut));
    // All groups are asked before the first answer is awaited, and so before any release.
    let ask = |(group, at_cut): (&Arc<Group>, GroupAtCut)| {
        with_state(group, move |host| pin_replica(host, cut, at_cut))
    };
    let answers = Vec::from_iter(groups.iter().zip(wanted).map(ask));
    let mut messages = 0;
    for (group, answer) in groups.iter().zip(answers) {
        let answer = group.log.status.unless_hanging(answer).await;
        messages += answer.and_then(Result::ok).ok_or(Obstacle::Changed)??;
    }
    Ok(messages)
}

fn pin_replica(host: &mut ReplicaHost, cut: u64, wanted: GroupAtCut) -> Result<u64, Obstacle> {
    let replica = host.present_replica().ok_or(Obstacle::Changed)?;
    if replica.applied() != wanted.index || replica.is_unconfirmed() || host.server.is_stopped() {
        return Err(Obstacle::Changed);
    }
    if !wanted.spans.iter().all(|span| replica.serves(span)) {
        return Err(Obstacle::Moved(wanted.name));
    }
    if replica.has_branch_in_doubt() && !KnownBug::MomentIgnoresDoubt.is_back() {
        return Err(Obstacle::InDoubt(wanted.name));
    }
    let messages = replica.effects().outbox().len() as u64;
    host.server.pin(cut);
    Ok(messages)
}

/// Runs a job on a group's replica, once no snapshot borrows its state. Jobs keep their order.
fn with_state<T: Send + 'static>(
    group: &Group,
    job: impl FnOnce(&mut ReplicaHost) -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (answer, answered) = oneshot::channel();
    group.log.replica().run(|host| host.with_state(Box::new(|host| drop(answer.send(job(host))))));
    answered
}

/// Answers a query from the pin of a group.
pub(super) async fn read(
    node: &Shared,
    cut: u64,
    name: &str,
    query: Bytes,
) -> Result<Bytes, ReadFailure> {
    let id = node.id;
    let group = match lock(&node.moments.pins.0).get(&cut) {
        Some(HeldCut { shortage: Some(shortage), .. }) => {
            Err(ended(format_args!("{id} has lost a quarter of its free {shortage} meanwhile")))
        }
        Some(held) => Ok(held.groups.iter().find(|group| group.name == name).cloned()),
        None => Err(ended(format_args!("{id} has restarted, or has lost touch with its reader"))),
    };
    let reply = match group.map_err(ReadFailure)? {
        Some(group) => query_replica(&group, cut, query).await,
        None => None,
    };
    let error = match reply {
        Some(Ok(answer)) => return Ok(answer),
        Some(Err(rejection)) => Error::of_call(&CallError::Unanswered(rejection), name),
        None => ended(format_args!(
            "an erasure has begun, or the replica of {name:?} on {id} was replaced or removed"
        )),
    };
    Err(ReadFailure(error))
}

/// Returns `None` if the replica no longer has the pin.
async fn query_replica(group: &Group, cut: u64, query: Bytes) -> Option<Reply> {
    let mut first_due: Option<Time> = None;
    loop {
        let query = query.clone();
        let answer = with_state(group, move |host| {
            let asked_at = first_due.unwrap_or_else(|| host.now());
            (asked_at, host.server.query_pin(cut, &query, asked_at))
        });
        let (asked_at, reply) = group.log.status.unless_hanging(answer).await?.ok()?;
        if reply != Some(Err(Rejection::Locked)) {
            return reply;
        }
        first_due = Some(asked_at);
        sleep(QUERY_PAUSE).await;
    }
}

pub(super) fn renew(node: &Shared, cut: u64) {
    if let Some(held) = lock(&node.moments.pins.0).get_mut(&cut) {
        held.renewed_at = Instant::now();
    }
}

pub(super) fn release(node: &Shared, cut: u64) {
    if let Some(held) = lock(&node.moments.pins.0).remove(&cut) {
        unpin(held.groups, cut);
    }
}

fn unpin(groups: Vec<Arc<Group>>, cut: u64) {
    for group in groups {
        with_state(&group, move |host| {
            if let Some(pin) = host.server.unpin(cut) {
                (host.context.workers)(Box::new(move || drop(pin)));
            }
        });
    }
}

/// Ends the pins of a cut when their lease is over, or when the node runs short of room.
async fn watch(node: Weak<Shared>, cut: u64) {
    let mut first_room = None;
    loop {
        // Most pins end before the first check, and then cost no look at the memory or the disk.
        sleep(CHECK_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        let renewed_at = lock(&node.moments.pins.0).get(&cut).map(|held| held.renewed_at);
        if renewed_at.is_none_or(|renewed_at| renewed_at.elapsed() >= LEASE) {
            return release(&node, cut);
        }
        let room = Room::of(&node);
        if let Some(shortage) = room.shortage_since(*first_room.get_or_insert(room))
            && let Some(held) = lock(&node.moments.pins.0).get_mut(&cut)
        {
            held.shortage.get_or_insert(shortage);
            unpin(std::mem::take(&mut held.groups), cut);
        }
    }
}
