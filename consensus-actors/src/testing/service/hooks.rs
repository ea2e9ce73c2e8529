//! Follows each call and message of the program, and causes their faults.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Outcome,
    effects::{Item, Kind},
    replica::{Observer, key_and_operation},
};
use tokio::time::{Instant, sleep};

use super::{
    options::Fault,
    programs::{Author, TURN},
    story::{Line, Subject},
    world::World,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::LocalFuture,
        simulation::{CallNumber, Hooks, Operation, set_hooks},
    },
    replicated::simulate::describe,
    testing::simulator::platform::{current_node, spawn},
};

/// How often these faults strike, in thousandths of their occasions.
const LOST_REPLIES: u64 = 60;
const LOST_OUTCOMES: u64 = 100;
const LATE_REPLIES: u64 = 20;
const LATE_REPLIES_TO_SINGLETONS: u64 = 300;
const LATE_MESSAGES: u64 = 200;
const REPEATED_SINK_CALLS: u64 = 300;

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// Connects the nodes on this thread to a world, or to none.
pub(super) fn set_world(world: Option<Rc<World>>) {
    set_hooks(world.clone().map(|world| world as Rc<dyn Hooks>));
    WORLD.set(world);
}

pub(super) fn current_world() -> Option<Rc<World>> {
    WORLD.with_borrow(Clone::clone)
}

/// The calls that the program has made, as far as the story still needs them.
#[derive(Default)]
pub(super) struct OpenCalls {
    next_number: u64,
    unanswered: BTreeMap<CallNumber, OpenCall>,
    /// The commands that may still be applied, the oldest first. A log does not say who has sent a
    /// command, so the story looks that up here.
    unapplied: Vec<Unapplied>,
}

struct OpenCall {
    author: Author,
    operations: Vec<Operation>,
}

struct Unapplied {
    call: CallNumber,
    author: String,
    subject: Subject,
    command: Vec<u8>,
}

impl OpenCalls {
    /// Returns whether a running program waits for an answer.
    pub(super) fn is_any_unanswered(&self) -> bool {
        self.unanswered.values().any(|call| !call.author.has_ended())
    }

    pub(super) fn take_author(&mut self, subject: &Subject, command: &[u8]) -> Option<String> {
        let is_same = |sent: &Unapplied| sent.subject == *subject && sent.command == command;
        let position = self.unapplied.iter().position(is_same)?;
        Some(self.unapplied.remove(position).author)
    }
}

impl Hooks for World {
    fn observer(&self) -> Observer {
        |observed| {
            if let Some(world) = current_world() {
                world.on_applied(&observed);
            }
        }
    }

    fn skipped(&self) -> Duration {
        self.programs.skipped.get()
    }

    fn hold_message(self: Rc<Self>, message: &Item) -> LocalFuture<()> {
        let recipient = message.name_text().into_owned();
        let mut delay = Duration::ZERO;
        if self.storm.is_on()
            && let Some(mut random) = self.fault(Fault::LateMessage, message.value(), LATE_MESSAGES)
        {
            delay = Duration::from_millis(random.between(100, 2_000));
            let (subject, content) = describe_message(message);
            self.record_about(subject, "fault", format!("{content} is held back for {delay:?}"));
        }
        let message = message.clone();
        Box::pin(async move {
            self.storm.sleep_unless_healed(delay).await;
            let are_all_down = &self.outboxes.are_recipients_down;
            let was_held = are_all_down.get();
            while are_all_down.get() || self.storm.held_recipients.borrow().contains(&recipient) {
                sleep(TURN).await;
            }
            if message.kind() == Kind::SinkMessage {
                self.outboxes.begin_sink_call(message, was_held);
            }
        })
    }

    fn repeats_sink_call(&self, message: &Item) -> bool {
        self.outboxes.end_sink_call(message, false);
        let (subject, content) = describe_message(message);
        self.record_about(subject.clone(), "sink", content);
        // This fault never ends, because it cannot disturb the test's own calls.
        let repeats = self.fault(Fault::RepeatedSink, message.value(), REPEATED_SINK_CALLS);
        if repeats.is_some() {
            self.record_about(subject, "fault", "the sink will get that message again".to_owned());
        }
        repeats.is_some()
    }

    fn on_failed_sink_call(&self, message: &Item) {
        self.outboxes.end_sink_call(message, true);
    }

    fn on_write_discarded(&self, group: &str, field: &str) {
        let subject = Subject::new(group, None);
        let warning = format!(
            "what commands write to the new field `{field}` of {subject} is lost until the group \
             has switched; let them check `cx.version()`"
        );
        if self.warnings.borrow_mut().insert(warning.clone()) {
            self.record("warning", warning);
        }
    }

    fn are_outboxes_shrunk(&self) -> bool {
        self.outboxes.are_shrunk()
    }

    fn hold_cancellation(self: Rc<Self>, singleton: &str) -> LocalFuture<()> {
        let mut delay = Duration::ZERO;
        if self.storm.is_on()
            && let Some(node) = current_node()
            && let Some(mut random) = self.fault(Fault::Election, singleton.as_bytes(), 1_000)
        {
            delay = Duration::from_millis(random.between(3_000, 5_000));
            let text =
                format!("n{node} no longer leads, but runs {singleton:?} for {delay:?} more");
            self.record("fault", text);
        }
        Box::pin(async move { self.storm.sleep_unless_healed(delay).await })
    }

    fn loses_outcome(&self, attempt: &str, may_be_lost: bool) -> bool {
        self.record("saga", attempt);
        let is_lost = may_be_lost
            && self.storm.is_on()
            && self.fault(Fault::LostReply, attempt.as_bytes(), LOST_OUTCOMES).is_some();
        if is_lost {
            self.record("fault", "the outcome of that step is lost");
        }
        is_lost
    }

    fn reply_delay(&self, call: CallNumber) -> Option<Duration> {
        let calls = self.open_calls.borrow();
        let OpenCall { author, operations } = calls.unanswered.get(&call)?;
        if !self.storm.is_on() || author.process.is_none() || author.has_ended() {
            return None;
        }
        let is_singleton = &*author.role == "singleton";
        let chance = if is_singleton { LATE_REPLIES_TO_SINGLETONS } else { LATE_REPLIES };
        let operation = operations.first()?;
        let (key, _) = key_and_operation(&operation.request)?;
        let mut random = self.fault(Fault::LateReply, &operation.request, chance)?;
        let delay_ms =
            if is_singleton { random.between(1_000, 3_000) } else { random.between(50, 500) };
        let delay = Duration::from_millis(delay_ms);
        // A singleton meets its successor only if its node loses the lead while it waits.
        if is_singleton && self.fault(Fault::Election, &operation.request, 800).is_some() {
            spawn(current_world()?.depose_singletons_of(author.process.as_ref()?.node_run.node));
        }
        self.storm.last_reply_at.update(|known| known.max(Some(Instant::now() + delay)));
        let text = format!("the reply to {author} is late by {delay:?}");
        self.record_about(Subject::new(&operation.group, key), "fault", text);
        Some(delay)
    }

    fn run_as_program(&self, role: &str, step: &mut dyn FnMut()) {
        // `settle` asks the participants from outside of any node.
        let Some(node) = current_node() else { return step() };
        if let Some(host) = self.live_host(node) {
            self.activity.update(|count| count + 1);
            self.programs.run(&host.program, role, step);
        }
    }

    fn run_as_framework(&self, step: Box<dyn FnOnce()>) {
        self.programs.run_as_framework(step);
    }

    fn begin_call(&self, operations: &dyn Fn() -> Vec<Operation>) -> Option<CallNumber> {
        let author = self.programs.author()?;
        self.activity.update(|count| count + 1);
        let operations = operations();
        if operations.iter().any(|operation| operation.is_command) {
            self.outboxes.on_command(&author.role);
        }
        let mut calls = self.open_calls.borrow_mut();
        let call = CallNumber(calls.next_number);
        calls.next_number += 1;
        for operation in operations.iter().filter(|operation| operation.is_command) {
            if let Some((key, command)) = key_and_operation(&operation.request) {
                let subject = Subject::new(&operation.group, key);
                let author = author.to_string();
                calls.unapplied.push(Unapplied { call, author, subject, command });
            }
        }
        calls.unanswered.insert(call, OpenCall { author, operations });
        Some(call)
    }

    fn end_call(&self, call: CallNumber, replies: Result<&[Bytes], &Error>) -> Result {
        let open = self.open_calls.borrow_mut().unanswered.remove(&call);
        let Some(open) = open.filter(|open| !open.author.has_ended()) else { return Ok(()) };
        // The groups of a transaction may apply their commands after its caller has the answer.
        let may_still_apply = match replies {
            Ok(replies) => replies.len() > 1,
            Err(error) => error.outcome() == Outcome::Unknown,
        };
        if !may_still_apply {
            self.open_calls.borrow_mut().unapplied.retain(|sent| sent.call != call);
        }
        self.record_result(&open, replies);
        if replies.is_ok() { self.lose_reply_by_chance(&open) } else { Ok(()) }
    }
}

impl World {
    pub(super) fn record_about(&self, subject: Subject, source: &str, text: String) {
        self.story.add(Line { subject: Some(subject), ..Line::new(self.elapsed(), source, text) });
    }

    /// Adds the answers to queries and all errors to the story. A command in a log is added when it
    /// is applied.
    fn record_result(&self, call: &OpenCall, replies: Result<&[Bytes], &Error>) {
        for (position, operation) in call.operations.iter().enumerate() {
            let Some((key, request)) = key_and_operation(&operation.request) else { continue };
            let is_in_log = operation.is_command && !operation.group.is_empty();
            let result = match replies {
                Ok(_) if is_in_log => continue,
                Ok(replies) => describe::reply(&replies[position]),
                Err(error) if error.outcome() == Outcome::Unknown => {
                    format!("unknown outcome: {error}")
                }
                Err(error) => format!("fails: {error}"),
            };
            let text = format!("{} -> {result}", describe::operation(&request));
            self.story.add(Line {
                subject: Some(Subject::new(&operation.group, key)),
                is_query: !operation.is_command,
                ..Line::new(self.elapsed(), &call.author.to_string(), text)
            });
        }
    }

    fn lose_reply_by_chance(&self, call: &OpenCall) -> Result {
        let command = call.operations.iter().find(|operation| operation.is_command);
        let is_of_test = call.author.process.is_none();
        let Some(command) = command.filter(|_| self.storm.is_on() && !is_of_test) else {
            return Ok(());
        };
        if self.fault(Fault::LostReply, &command.request, LOST_REPLIES).is_none() {
            return Ok(());
        }
        let key = key_and_operation(&command.request).and_then(|(key, _)| key);
        let text = format!("the reply to {} is lost", call.author);
        self.record_about(Subject::new(&command.group, key), "fault", text);
        let message = "the simulation has lost the reply; the call may have been applied";
        Err(Error::new(Code::Deadline, message).having(Outcome::Unknown))
    }
}

/// Returns whom a message concerns, and its content. For a sink, the key is that of the sender.
fn describe_message(message: &Item) -> (Subject, String) {
    let name = message.name_text().into_owned();
    if message.kind() == Kind::SinkMessage {
        let key = Some(message.key_text().into_owned()).filter(|key| !key.is_empty());
        return (Subject { name, key }, describe::reply(message.value()));
    }
    let (key, command) = key_and_operation(message.value()).unwrap_or_default();
    (Subject { name, key }, describe::operation(&command))
}
