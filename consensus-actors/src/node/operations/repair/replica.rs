//! What each replica does for the node that compares or repairs its group.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Index, NodeId,
    internal::{Inspection, TableDigests},
    replica::AnyReplica,
    sorted::SortedMap,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::{
    base::json::to_value,
    group::{
        hosted::{Group, HostedType},
        replica::ReplicaHost,
    },
    node::{
        Shared,
        peer_questions::{Reading, RepairRequest},
    },
    surroundings::Limits,
};

/// How long a replica may take to reach the index at which it is read.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

/// A page ends after this time, since the replica's thread may also have to send heartbeats.
const PAGE_TIME: Duration = Duration::from_millis(25);

/// The fields of a larger state are not shown, and a longer value is cut.
const SHOWN_BYTES_MAX: usize = 1 << 20;
const SHOWN_CHARACTERS_MAX: usize = 200;

/// The values of a state as JSON, by the names of its fields. `None` if the key has no state.
pub(super) type Fields = Option<SortedMap<String, String>>;

/// The answer to a [`RepairRequest`].
#[derive(Serialize, Deserialize)]
pub(in crate::node) enum Answer {
    Done,
    Contents(TableDigests),
    Page(Page),
    Fields(Vec<Fields>),
    /// The encoded states, and their number.
    States(Bytes, usize),
    /// Another attempt may succeed.
    Busy(String),
    Failed(String),
}

/// A part of a replica at one index.
#[derive(Serialize, Deserialize)]
pub(in crate::node) struct Page {
    /// Each key with the hash of its state, in order.
    pub(super) hashes: Vec<(String, u64)>,
    /// The first key that the page lacks.
    pub(super) next: Option<String>,
    pub(super) tables: TableDigests,
    /// Hashes can be compared only if this is equal.
    pub(super) schema: u64,
    /// Whether the group does not use the format of this node's states yet.
    pub(super) is_converting: bool,
    pub(super) members: Vec<NodeId>,
}

/// Returns the members of a group that have its state.
pub(super) fn members_with_state(group: &Group) -> Vec<NodeId> {
    let membership = group.log.status.membership();
    membership.members().filter(|member| !membership.is_witness(*member)).collect()
}

/// Returns why the replicas of a group cannot be compared or repaired, if they cannot.
pub(super) fn obstacle(group: &Group) -> Option<&'static str> {
    if group.protocol.is_byzantine() {
        Some(
            "under pbft, no node may pause the others or choose their state; see \
             docs/failures.md#under-pbft",
        )
    } else if group.is_eventual() {
        Some("the replicas of an eventual group merge their states by themselves")
    } else if group.kind.keeps_sagas {
        Some("copying the logs of sagas could repeat their steps; replace the node that differs")
    } else {
        None
    }
}

/// Carries out a request on this node's replica of a group.
pub(in crate::node) async fn serve(node: &Shared, name: &str, request: RepairRequest) -> Answer {
    let Some(group) = node.groups.find(name) else {
        return Answer::Busy("it does not host the group".to_owned());
    };
    if let Some(obstacle) = obstacle(&group) {
        return Answer::Failed(obstacle.to_owned());
    }
    let answer = match request {
        RepairRequest::Hold(is_held) => {
            let held = group.log.replica().ask(move |host| host.hold_for_repair(is_held));
            held.await.map(|()| Answer::Done)
        }
        RepairRequest::Read(index, reading) => read_at(node, &group, Index(index), reading).await,
        RepairRequest::Resume(index) => resume(&group, Index(index)).await,
    };
    answer.unwrap_or_else(|| Answer::Failed("its replica has ended".to_owned()))
}

async fn resume(group: &Group, index: Index) -> Option<Answer> {
    if group.applied() < index {
        return Some(Answer::Busy("it has restarted".to_owned()));
    }
    // Without a new snapshot, a restart would convert the old one and replay the log again. A
    // corrected program could then compute other states for the keys that were not replaced.
    if let Err(error) = group.take_snapshot().await {
        return Some(Answer::Failed(error.to_string()));
    }
    let resumed = group.log.replica().ask(move |host| host.end_divergence(index)).await?;
    Some(resumed.map_or_else(Answer::Failed, |()| Answer::Done))
}

async fn read_at(node: &Shared, group: &Group, index: Index, reading: Reading) -> Option<Answer> {
    let mut applies = group.log.status.follow_applied();
    let caught_up = async {
        while group.applied() < index {
            applies.recv().await.ok();
        }
    };
    if timeout(CATCH_UP_LIMIT, caught_up).await.is_err() {
        return Some(Answer::Failed("it is behind the others; see `doctor`".to_owned()));
    }

    let reader = Reader {
        kind: group.kind,
        limits: node.surroundings.limits,
        members: members_with_state(group),
    };
    let is_long = is_long(group, &reading);
    let (answer, answered) = oneshot::channel();
    let needs_state = !matches!(reading, Reading::Contents);
    let job = move |host: &mut ReplicaHost| {
        if host.present_replica().is_none_or(|replica| replica.applied() != index) {
            let reason = "its log or its state has moved on while it was being read";
            return drop(answer.send(Answer::Busy(reason.to_owned())));
        }
        let read = move |replica: &AnyReplica| drop(answer.send(reader.answer(replica, reading)));
        if is_long {
            host.read_on_worker(needs_state, Box::new(read))
        } else {
            read(host.replica())
        }
    };
    group.log.replica().run(|host| host.with_state(Box::new(job)));
    answered.await.ok()
}

/// Returns whether the time of a reading grows with the size of the group.
pub(super) fn is_long(group: &Group, reading: &Reading) -> bool {
    !group.kind.has_keys || matches!(reading, Reading::Contents)
}

struct Reader {
    kind: &'static HostedType,
    limits: Limits,
    members: Vec<NodeId>,
}

impl Reader {
    fn answer(self, replica: &AnyReplica, reading: Reading) -> Answer {
        // A hand-over would not copy a replaced state again.
        if Inspection(replica).is_handing_over() {
            return Answer::Busy("the region is being split or merged".to_owned());
        }
        let read = catch_unwind(AssertUnwindSafe(|| self.read(Inspection(replica), reading)));
        // A row that cannot be read looks like a missing state, which a repair would then delete.
        if let Some(failure) = replica.read_failure() {
            return Answer::Failed(failure.to_string());
        }
        let read = read.unwrap_or_else(|_| Err("reading a state panics".to_owned()));
        read.unwrap_or_else(Answer::Failed)
    }

    fn read(self, replica: Inspection<'_>, reading: Reading) -> Result<Answer, String> {
        Ok(match reading {
            Reading::Contents => Answer::Contents(replica.contents()),
            Reading::Page { first, is_alone } => {
                Answer::Page(self.page(replica, &first, is_alone)?)
            }
            Reading::Fields(keys) => {
                Answer::Fields(keys.iter().map(|key| self.fields(replica, key)).collect())
            }
            Reading::States(keys) => {
                let (encoded, count) = replica.replacement(&keys, self.limits.command_bytes / 2)?;
                Answer::States(encoded, count)
            }
        })
    }

    fn page(self, replica: Inspection<'_>, first: &str, is_alone: bool) -> Result<Page, String> {
        let began = Instant::now();
        let mut hashes = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        for key in replica.keys(first).take_while(|key| !is_alone || *key == first) {
            let is_full = bytes >= self.limits.page_bytes || began.elapsed() >= PAGE_TIME;
            if is_full && !hashes.is_empty() {
                next = Some(key.into_owned());
                break;
            }
            let hash = replica.hash(&key, self.kind.digest).ok_or_else(|| {
                format!("the state {key:?} has no digest; see docs/failures.md#limits-of-repairs")
            })?;
            bytes += key.len() + size_of::<u64>();
            hashes.push((key.into_owned(), hash));
        }
        Ok(Page {
            hashes,
            next,
            tables: replica.tables(),
            schema: (self.kind.schema)(),
            is_converting: !replica.0.is_saveable(),
            members: self.members,
        })
    }

    fn fields(&self, replica: Inspection<'_>, key: &str) -> Fields {
        let encoded = replica.encode(key, SHOWN_BYTES_MAX).ok();
        let Some(mut state) = encoded.and_then(|encoded| to_value(&encoded).ok()) else {
            return Some(SortedMap::new());
        };
        if self.kind.has_keys {
            state = state.get_mut(key)?.take();
        }
        Some(match state {
            Value::Object(fields) => {
                fields.into_iter().map(|(name, value)| (name, shortened(&value))).collect()
            }
            whole => [("state".to_owned(), shortened(&whole))].into(),
        })
    }
}

/// Returns a value as JSON. A long one ends with a hash, so that different values stay different.
fn shortened(value: &Value) -> String {
    let text = value.to_string();
    if text.chars().count() <= SHOWN_CHARACTERS_MAX {
        return text;
    }
    let hash = twox_hash::XxHash3_64::oneshot(text.as_bytes());
    format!("{text:.SHOWN_CHARACTERS_MAX$}.. (hash {hash:016x})")
}
