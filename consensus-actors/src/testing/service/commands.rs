//! Checks each command that a replica applies, and adds it to the story.

use std::{
    any::Any,
    cell::Cell,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, Location, catch_unwind},
    rc::Rc,
    time::Duration,
};

use consensus_core::{
    GroupId, Index, WallTime,
    internal::Keyspace,
    internal::is_encoded_error,
    msgpack::read_value,
    replica::{AnyState, Cause, Observed, Rejection, key_and_operation},
};

use super::{options::Allowed, story::Subject, world::World};
use crate::{
    base::json::Json,
    group::hosted::HostedType,
    replicated::simulate::describe,
    testing::simulator::{panics, platform::current_node},
};

const COMMAND_RULE: &str = "A command must be deterministic, and may change its behaviour only by \
    `cx.version()`. A state must be restored from a snapshot as it was saved.";

const UPCAST_RULE: &str = "Converting a state with `upcast` and then applying a command must give \
    the same state as applying the command and then converting.";

/// A condition on the states of one type.
pub(super) struct Invariant {
    pub(super) place: &'static Location<'static>,
    pub(super) was_checked: Rc<Cell<bool>>,
    pub(super) find_violation: FindViolation,
}

/// Returns the state as text, if it has the invariant's type and violates it.
type FindViolation = Box<dyn Fn(&dyn Any) -> Option<String>>;

/// The commands that some replica has applied.
#[derive(Default)]
pub(super) struct AppliedCommands(BTreeMap<CommandId, Applications>);

/// Identifies a command across replicas. One entry may have the same command several times.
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
    /// How many invariants the test had added when the command was first applied.
    invariant_count: Option<usize>,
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
        let Some(host) = current_node().and_then(|node| self.live_host(node)) else { return };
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

        let index = (!group.log.status.interferes_by_key).then_some(observed.index);
        let Observed { group, time, .. } = *observed;
        let id = CommandId { group, index, time, command: observed.command.to_vec() };
        let mut applied = self.applied.borrow_mut();
        let applications = applied.0.entry(id).or_default();
        // Each replica is checked, since during an update only some have the type of an invariant.
        let invariants = self.invariants.borrow();
        let count = *applications.invariant_count.get_or_insert(invariants.len());
        let tables = result.state.as_keyspace().into_iter().flat_map(Keyspace::tables);
        for state in tables.chain([&*result.state]) {
            self.check_invariants(invariants.get(..count).unwrap_or_default(), state, &subject);
        }
        if let Some(states) = result.state.as_indexed()
            && let Err(message) = states.check()
            && !self.allows(Allowed::Panics)
        {
            self.fail("index", message, Some(subject.clone()));
        }
        let position = applications.next_position(host.id, self.elapsed());
        match applications.results.get(position) {
            None => {
                applications.results.push(result);
                self.record_applied(observed, &subject, &command);
                self.check_reply(observed, &subject, &command);
            }
            // Without an index, equal commands of different entries may be mistaken for each other.
            Some(first) if index.is_some() && !first.agrees_with(&result) => {
                let message = format!(
                    "the replicas of {subject} differ after {}\n{}",
                    describe::operation(&command),
                    first.explain_difference(&result)
                );
                self.fail("divergence", message, Some(subject));
            }
            Some(_) => {}
        }
    }

    fn record_applied(&self, observed: &Observed<'_>, subject: &Subject, command: &[u8]) {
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
        self.record_about(subject.clone(), &source, text);
    }

    fn check_reply(&self, observed: &Observed<'_>, subject: &Subject, command: &[u8]) {
        if matches!(observed.reply, Err(Rejection::Panicked | Rejection::Undone))
            && !self.allows(Allowed::Panics)
            && let Some(panic) = panics::last()
        {
            let message = format!(
                "{subject} panics in {}: {panic}\nIf that is intended, add `allow(panics)`.",
                describe::operation(command)
            );
            self.fail(&panic.place, message, Some(subject.clone()));
        }
        let is_refused = match observed.reply {
            Ok(reply) => is_encoded_error(reply),
            // Such a command is tried again.
            Err(rejection) => !matches!(rejection, Rejection::NotYet | Rejection::Deferred),
        };
        let what = match observed.cause {
            Cause::Message => "message",
            Cause::Timer => "timer",
            Cause::Call | Cause::Transaction => return,
        };
        if is_refused && !self.allows(Allowed::DeadLetters) {
            let message = format!(
                "{subject} refuses the {what} {}, which becomes a dead letter\nIf that is \
                 intended, add `allow(dead_letters)`.",
                describe::operation(command)
            );
            self.fail("dead letter", message, Some(subject.clone()));
        }
    }

    fn check_invariants(&self, invariants: &[Invariant], state: &dyn Any, subject: &Subject) {
        for Invariant { place, find_violation, .. } in invariants {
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

    fn agrees_with(&self, other: &Self) -> bool {
        self.encoded == other.encoded || self.equals_restored(other) || other.equals_restored(self)
    }

    /// Returns whether this node would have the same state if it restored a snapshot of the other
    /// node, which may run another release. Digests ignore the fields that may differ.
    fn equals_restored(&self, other: &Self) -> bool {
        let digest = self.kind.digest;
        self.restore(other).is_some_and(|restored| digest(&*restored) == digest(&*self.state))
    }

    /// Returns the state of the other node as this node's release reads it, if it can.
    fn restore(&self, other: &Self) -> Option<Box<dyn AnyState>> {
        if other.form() > self.form() {
            return None;
        }
        let mut restored = self.state.copy(None);
        restored.read_from(other.form(), &mut &other.encoded[..]).ok()?;
        Some(restored)
    }

    fn form(&self) -> u32 {
        self.kind.state.program.form()
    }

    fn explain_difference(&self, other: &Self) -> String {
        let (old, new) = if other.form() < self.form() { (other, self) } else { (self, other) };
        let both = format!("{}\n{}", old.describe(), new.describe());
        if old.form() < new.form()
            && let Some(converted) = new.restore(old)
        {
            let converted = Self::new(old.node, new.kind, converted);
            return format!(
                "{both}\n`upcast` does not turn the first state into the second:\n  before \
                 `upcast`: {}\n  after `upcast`:  {}\n{UPCAST_RULE}",
                old.as_json(),
                converted.as_json()
            );
        }
        // Two updated nodes may have converted their states at different points of the log.
        if new.form() > 1 {
            format!("{both}\n{COMMAND_RULE}\n{UPCAST_RULE}")
        } else {
            format!("{both}\n{COMMAND_RULE}")
        }
    }

    fn describe(&self) -> String {
        let version = self.kind.state.program.version();
        format!("n{} with version {version}: {}", self.node, self.as_json())
    }

    fn as_json(&self) -> String {
        let state = read_value(&self.encoded).map(|Json(value)| value.to_string());
        format!("{:.400}", state.unwrap_or_default())
    }
}
