//! The children for which a run waits, and the messages between a parent and its children.
//!
//! Children are a wait, so they take no ticket. Messages arrive once and in order: each child gets its
//! start before any order, and the parent counts only the first ending of each child.

use bytes::Bytes;
use consensus_core::{is_default, msgpack::read_value};
use serde::{Deserialize, Serialize};

use super::{
    commands::{Command, Receipt, Reply},
    history::{Ending, Outcome},
    limits::{CHILD_OVERHEAD_BYTES, CHILD_REASON_BYTES_MAX, DEPTH_MAX},
    record::{Record, RunCx, start_run},
};

const KEY_IS_TAKEN: &str = "the child was not started, because its key has a run already, such as \
                            an ancestor or a child of an earlier round; give each child a new key";

const TOO_DEEP: &str = "the child was not started, because it would have over 100 ancestors; end \
                        the recursion, or loop with `flow.restart`";

const CANNOT_RETRY: &str = "the child was not retried, because its run is deleted or never began";

/// The children that a function has asked for.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Launch {
    pub(super) family: String,
    pub(super) family_of_parent: String,
    /// The [origin](super::history::HistoryId::origin) of each child.
    pub(super) origin: u64,
    /// Their keys and inputs.
    pub(super) children: Vec<(String, Bytes)>,
    /// Whether they are only started, and know of no parent.
    pub(super) is_detached: bool,
    pub(super) ignores_endings: bool,
}

/// Where a child sends its ending.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Parent {
    pub(super) family: String,
    pub(super) key: String,
    /// Tells this wait from all others of that key.
    wait: u64,
    /// The child's place among the members.
    member: usize,
    /// The number of the child's ancestors.
    depth: u32,
    /// Whether the parent goes on in the same way after any ending, as a schedule does.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) ignores_ending: bool,
}

/// What a parent tells a child after its start.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChildOrder {
    Cancel,
    /// An operator may have dropped a message, so the child repeats its ending if it has one.
    Report,
    /// The child has failed in an earlier wait, and runs again for the present one.
    Retry {
        former_wait: u64,
        force: bool,
    },
}

/// The children of one operation. Once all have ended, its encoding is that operation's outcome.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Brood {
    pub(super) family: String,
    /// That of the first member.
    parent: Parent,
    /// The keys and endings. An output or a reason for which there was no room is empty.
    pub(super) members: Vec<(String, Option<Ending<Bytes>>)>,
    pub(super) open: usize,
    /// The bytes that are left for outputs and reasons, and those that reasons have taken.
    room: usize,
    reason_bytes: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    is_cancelled: bool,
}

impl Launch {
    /// Returns what the outcome takes, without outputs and reasons.
    pub(super) fn bytes_of_outcome(&self) -> usize {
        self.children.iter().map(|(key, _)| key.len() + CHILD_OVERHEAD_BYTES).sum()
    }
}

impl Parent {
    fn is_same_run(&self, other: &Self) -> bool {
        self.family == other.family && self.key == other.key
    }

    fn is_same_wait(&self, other: &Self) -> bool {
        self.is_same_run(other) && self.wait == other.wait
    }

    pub(super) fn send(&self, ending: Ending<Bytes>, cx: &mut dyn RunCx) {
        let ended = Command::ChildEnded { wait: self.wait, member: self.member, ending };
        cx.send_to_run(&self.family, &self.key, ended);
    }
}

impl Brood {
    /// Sends the starts. `room` is what the history has left for the outcome.
    pub(super) fn start(
        launch: Launch,
        grandparent: Option<&Parent>,
        room: usize,
        cx: &mut dyn RunCx,
    ) -> Self {
        let room = room.saturating_sub(launch.bytes_of_outcome());
        let Launch { family, family_of_parent, origin, children, is_detached, ignores_endings } =
            launch;
        let parent = Parent {
            family: family_of_parent,
            key: cx.own_key(),
            wait: cx.draw_number(),
            member: 0,
            ignores_ending: ignores_endings,
            depth: grandparent.map_or(1, |grandparent| grandparent.depth + 1),
        };
        let mut members = Vec::new();
        for (member, (key, input)) in children.into_iter().enumerate() {
            if is_detached {
                cx.send_to_run(&family, &key, Command::Start { input, origin: Some(origin) });
                continue;
            }
            let parent = Parent { member, ..parent.clone() };
            cx.send_to_run(&family, &key, Command::StartChild { input, origin, parent });
            members.push((key, None));
        }
        let open = members.len();
        Self { family, parent, members, open, room, reason_bytes: 0, is_cancelled: false }
    }

    pub(super) fn of_outcome(outcome: &Outcome) -> Option<Self> {
        let Outcome::Children(encoded) = outcome else { return None };
        read_value(encoded).ok()
    }

    pub(super) fn into_outcome(self) -> Outcome {
        Outcome::Children(rmp_serde::to_vec_named(&self).expect("it has only plain data").into())
    }

    pub(super) fn on_ended(&mut self, wait: u64, member: usize, mut ending: Ending<Bytes>) {
        let slot = self.members.get_mut(member).filter(|_| wait == self.parent.wait);
        let Some((_, slot @ None)) = slot else { return };
        match &mut ending {
            Ending::Completed(output) if output.len() <= self.room => self.room -= output.len(),
            Ending::Completed(output) => *output = Bytes::new(),
            Ending::Failed(reason) => {
                // Many failures must not take the room of the outputs.
                if reason.len() > self.room.min(CHILD_REASON_BYTES_MAX - self.reason_bytes) {
                    *reason = String::new();
                }
                self.room -= reason.len();
                self.reason_bytes += reason.len();
            }
            Ending::Cancelled | Ending::Abandoned => {}
        }
        *slot = Some(ending);
        self.open -= 1;
    }

    pub(super) fn cancel(&mut self, cx: &mut dyn RunCx) {
        if !std::mem::replace(&mut self.is_cancelled, true) {
            self.tell_open(ChildOrder::Cancel, cx);
        }
    }

    /// Asks the open children for their endings, and repeats their cancellation.
    pub(super) fn inquire(&mut self, cx: &mut dyn RunCx) {
        self.tell_open(ChildOrder::Report, cx);
        self.is_cancelled = false;
    }

    pub(super) fn has_failure(&self) -> bool {
        self.members.iter().any(|(_, ending)| matches!(ending, Some(Ending::Failed(_))))
    }

    /// Waits again for the children that have failed, and lets them run again.
    pub(super) fn retry_failed(&mut self, force: bool, cx: &mut dyn RunCx) {
        for (_, ending) in &mut self.members {
            if ending.take_if(|ending| matches!(ending, Ending::Failed(_))).is_some() {
                self.open += 1;
            }
        }
        self.room += std::mem::take(&mut self.reason_bytes);
        self.is_cancelled = false;
        let former_wait = std::mem::replace(&mut self.parent.wait, cx.draw_number());
        self.tell_open(ChildOrder::Retry { former_wait, force }, cx);
    }

    fn tell_open(&self, order: ChildOrder, cx: &mut dyn RunCx) {
        for (member, (key, ending)) in self.members.iter().enumerate() {
            if ending.is_none() {
                let parent = Parent { member, ..self.parent.clone() };
                cx.send_to_run(&self.family, key, Command::TellChild { parent, order });
            }
        }
    }
}

/// Starts a child, or tells its parent why not. A refusal would leave the parent waiting.
pub(super) fn on_start_child(
    run: &mut Option<Box<Record>>,
    input: Bytes,
    origin: u64,
    parent: Parent,
    cx: &mut dyn RunCx,
) -> Reply {
    // After `recover`, the parent's group may be older than the child's, and repeat a start.
    if let Some(child) = run.as_deref_mut().filter(|run| run.history.id.origin == origin)
        && let Some(known) = child.parent.as_deref_mut().filter(|known| known.is_same_run(&parent))
    {
        *known = parent.clone();
        return on_order(Some(child), parent, ChildOrder::Report, cx);
    }
    let reason = if run.as_ref().is_some_and(|record| !record.is_unstarted) {
        KEY_IS_TAKEN
    } else if parent.depth > DEPTH_MAX {
        TOO_DEEP
    } else {
        start_run(run, input, origin, Some(parent), cx);
        return Ok(Receipt::Accepted);
    };
    parent.send(Ending::Failed(reason.to_owned()), cx);
    Ok(Receipt::Ignored)
}

/// Applies a parent's order to the run of a key, which may be none of its children.
pub(super) fn on_order(
    run: Option<&mut Record>,
    parent: Parent,
    order: ChildOrder,
    cx: &mut dyn RunCx,
) -> Reply {
    let known = match order {
        ChildOrder::Retry { former_wait, .. } => Parent { wait: former_wait, ..parent.clone() },
        ChildOrder::Cancel | ChildOrder::Report => parent.clone(),
    };
    let child = run.filter(|run| run.parent.as_ref().is_some_and(|own| own.is_same_wait(&known)));
    let ending = match (child, order) {
        (Some(child), ChildOrder::Cancel) if child.is_open() => {
            return child.step(Command::Cancel {}, cx);
        }
        (_, ChildOrder::Cancel) => None,
        (Some(child), ChildOrder::Report) => child.ending().cloned(),
        (None, ChildOrder::Report) => Some(Ending::Abandoned),
        (Some(child), ChildOrder::Retry { force, .. }) => {
            child.parent = Some(Box::new(parent.clone()));
            match child.has_failed().then(|| child.reopen(force, cx)) {
                Some(Err(refusal)) => {
                    Some(Ending::Failed(format!("it was not retried: {refusal}")))
                }
                // An operator may have retried it alone.
                Some(Ok(_)) | None => child.ending().cloned(),
            }
        }
        (None, ChildOrder::Retry { .. }) => Some(Ending::Failed(CANNOT_RETRY.to_owned())),
    };
    if let Some(ending) = ending {
        parent.send(ending, cx);
    }
    Ok(Receipt::Accepted)
}
