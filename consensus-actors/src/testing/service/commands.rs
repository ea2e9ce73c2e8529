//! Checks each command that a replica applies, and adds it to the story.

use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, Location, catch_unwind},
    time::Duration,
};

use consensus_core::{
    GroupId, Index, WallTime,
    divergence::StateDigest,
    msgpack::read_value,
    replica::{AnyState, Cause, Observed, Rejection, key_and_operation},
};
use serde_json::Value;

use super::{options::Allowed, story::Subject, world::World};
use crate::{
    base::json::Json,
    group::hosted::HostedType,
    replicated::simulate::describe,
    testing::simulator::{panics, platform::current_node},
};

/// The beginning of an encoded `Err`.
const ERROR_PREFIX: &[u8] = b"\x81\xa3Err";

/// A condition on the states of one type.
pub(super) struct Invariant {
    pub(super) place: &'static Location<'static>,
    pub(super) find_violation: FindViolation,
}

/// Returns the state as text, if it has the invariant's type and violates it.
type FindViolation = Box<dyn Fn(&dyn Any) -> Option<String>>;

/// The commands that some replica has applied.
#[derive(Default)]
pub(super) struct AppliedCommands(BTreeMap<CommandId, Applications>);

/// What all replicas know alike of a command. One entry may have the same command several times.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CommandId {
    group: GroupId,
    /// `None` under EPaxos, whose replicas order commands differently.
    index: Option<Index>,
    time: WallTime,
    command: Vec<u8>,
}

#[derive(Default)]
struct Applications {
    /// The state after each of the equal commands, from the replica that has applied it first.
    results: Vec<StateOnNode>,
    /// For each node: when it has last applied the entry, and how many of the equal commands.
    progress: BTreeMap<u64, (Duration, usize)>,
}

struct StateOnNode {
    node: u64,
    kind: &'static HostedType,
    state: Box<dyn AnyState>,
    encoded: Vec<u8>,
}

impl Applications {
    /// Returns which of the equal commands a node applies. A node applies all of an entry at one
    /// moment, and may do that again after a restart.
    fn next_position(&mut self, node: u64, now: Duration) -> usize {
        let earlier = self.progress.get(&node).filter(|(moment, _)| *moment == now);
        let position = earlier.map_or(0, |(_, count)| *count);
        self.progress.insert(node, (now, position + 1));
        position
    }
}

impl World {
    pub(super) fn on_applied(&self, observed: &Observed<'_>) {
        let Some(host) = current_node().and_then(|node| self.running(node)) else { return };
        let groups = &host.process.node.shared.groups;
        let Some(group) = groups.name(observed.group).and_then(|name| groups.find(&name)) else {
            return;
        };
        if group.kind.keeps_sagas || group.is_eventual() {
            return;
        }
        let Some((key, command)) = key_and_operation(observed.command) else { return };
        let subject = Subject::new(&group.name, key);
        let result = StateOnNode::new(host.id, group.kind, (observed.copy_state)());
        // During an update, only some replicas have the type of an invariant.
        self.check_invariants(&*result.state, &subject);

        let index = (!group.log.status.interferes_by_key).then_some(observed.index);
        let Observed { group, time, .. } = *observed;
        let id = CommandId { group, index, time, command: observed.command.to_vec() };
        let mut applied = self.applied.borrow_mut();
        let applications = applied.0.entry(id).or_default();
        let position = applications.next_position(host.id, self.elapsed());
        match applications.results.get(position) {
            None => {
                applications.results.push(result);
                self.tell_applied(observed, &subject, &command);
                self.check_reply(observed, &subject, &command);
            }
            // Without an index, equal commands of different entries may be mistaken for each other.
            Some(first) if index.is_some() && !first.agrees_with(&result) => {
                let [first, second] = [first, &result]
                    .map(|result| format!("n{}: {:.400}", result.node, result.json().to_string()));
                let message = format!(
                    "the replicas of {subject} differ after {}\n{first}\n{second}\nA command must \
                     be deterministic, and may change its behaviour only by `cx.version()`.",
                    describe::operation(&command)
                );
                self.fail("divergence", message, Some(subject));
            }
            Some(_) => {}
        }
    }

    fn tell_applied(&self, observed: &Observed<'_>, subject: &Subject, command: &[u8]) {
        let source = match observed.cause {
            Cause::Timer => "timer".to_owned(),
            Cause::Message => "message".to_owned(),
            Cause::Call | Cause::Transaction => {
                let author = self.open_calls.borrow_mut().take_author(subject, command);
                author.unwrap_or_else(|| "call".to_owned())
            }
        };
        let reply = observed.reply.map_or_else(|rejection| rejection.to_string(), describe::reply);
        let remark = if observed.cause == Cause::Transaction { " (transaction)" } else { "" };
        let text = format!("{} -> {reply}{remark}", describe::operation(command));
        self.tell_about(subject.clone(), &source, text);
    }

    fn check_reply(&self, observed: &Observed<'_>, subject: &Subject, command: &[u8]) {
        if observed.reply == Err(Rejection::Panicked)
            && !self.allows(Allowed::Panics)
            && let Some(panic) = panics::last()
        {
            let message = format!(
                "{subject} panics in {}: {panic}\nIf that is intended, add `allow(panics)`.",
                describe::operation(command)
            );
            self.fail(&panic.place, message, Some(subject.clone()));
        }
        let is_refused = observed.reply.map_or(true, |reply| reply.starts_with(ERROR_PREFIX));
        if observed.cause == Cause::Message && is_refused && !self.allows(Allowed::DeadLetters) {
            let message = format!(
                "{subject} refuses the message {}, which becomes a dead letter\nIf that is \
                 intended, add `allow(dead_letters)`.",
                describe::operation(command)
            );
            self.fail("dead letter", message, Some(subject.clone()));
        }
    }

    fn check_invariants(&self, state: &dyn Any, subject: &Subject) {
        for Invariant { place, find_violation } in self.invariants.borrow().iter() {
            let message = match catch_unwind(AssertUnwindSafe(|| find_violation(state))) {
                Ok(None) => continue,
                Ok(Some(state)) => format!("{subject} violates the invariant at {place}: {state}"),
                Err(_) => {
                    let panic = panics::last().unwrap_or_default();
                    format!("the invariant at {place} panics for {subject}: {panic}")
                }
            };
            self.fail(&place.to_string(), message, Some(subject.clone()));
        }
    }
}

impl StateOnNode {
    fn new(node: u64, kind: &'static HostedType, state: Box<dyn AnyState>) -> Self {
        let mut encoded = Vec::new();
        state.write_to(&mut encoded, Default::default()).ok();
        Self { node, kind, state, encoded }
    }

    fn digest(&self) -> Option<StateDigest> {
        (self.kind.digest)(&*self.state)
    }

    fn agrees_with(&self, other: &Self) -> bool {
        // A digest takes longer, but ignores the fields that may differ.
        if self.encoded == other.encoded || self.digest() == other.digest() {
            return true;
        }
        // A converted state, or one with a field that may differ, cannot be compared by its values.
        let is_comparable = self.kind.state.program.form() == other.kind.state.program.form()
            && self.kind.trusted_field.or(other.kind.trusted_field).is_none();
        let is_same_type = (*self.state).type_id() == (*other.state).type_id();
        !is_same_type && (!is_comparable || agree_on_common_fields(&self.json(), &other.json()))
    }

    fn json(&self) -> Value {
        read_value(&self.encoded).map(|Json(value)| value).unwrap_or_default()
    }
}

/// Compares the states of two releases, of which one may have further fields.
fn agree_on_common_fields(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => one.iter().all(|(name, value)| {
            other.get(name).is_none_or(|other| agree_on_common_fields(value, other))
        }),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| agree_on_common_fields(one, other))
        }
        _ => one == other,
    }
}
