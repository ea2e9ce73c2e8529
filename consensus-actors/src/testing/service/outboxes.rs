//! The fault that fills outboxes.
//!
//! No test sends enough messages for that. So the outboxes *shrink* instead, until one message fills
//! each. They stay so until the sinks have handled the messages that the fault has held back. If such a
//! sink waits for a command that the outbox refuses, they stay so for ever, as real ones would.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use consensus_core::effects::Item;

use super::world::World;

/// A message, in its encoding.
type MessageId = Vec<u8>;

#[derive(Default)]
pub(super) struct Outboxes {
    /// Whether all messages are held back.
    pub(super) are_recipients_down: Cell<bool>,
    running: RefCell<BTreeMap<MessageId, RunningCall>>,
    /// The messages that keep the outboxes shrunk.
    backlog: RefCell<BTreeMap<MessageId, Item>>,
}

/// A call of a sink that has not ended.
struct RunningCall {
    /// Whether the program's background work has sent a command meanwhile, perhaps for this call.
    may_call_back: bool,
}

impl Outboxes {
    pub(super) fn are_shrunk(&self) -> bool {
        self.are_recipients_down.get() || !self.backlog.borrow().is_empty()
    }

    /// Notes the beginning of a sink's call. `was_held` says that the fault has delayed it.
    pub(super) fn begin_sink_call(&self, message: Item, was_held: bool) {
        let id = message.encoded().to_vec();
        if was_held {
            self.backlog.borrow_mut().insert(id.clone(), message);
        }
        self.running.borrow_mut().insert(id, RunningCall { may_call_back: false });
    }

    /// Notes that the part of the program with this role sends a command.
    pub(super) fn on_command(&self, role: &str) {
        if matches!(role, "task" | "main" | "saga" | "singleton") {
            for call in self.running.borrow_mut().values_mut() {
                call.may_call_back = true;
            }
        }
    }

    /// Notes the end of a sink's call. A sink that fails for reasons of its own leaves the backlog,
    /// since the test may have switched its fake off, and may still expect its callers to be served.
    pub(super) fn end_sink_call(&self, message: &Item, has_failed: bool) {
        let call = self.running.borrow_mut().remove(message.encoded());
        let may_be_refused = has_failed && call.is_some_and(|call| call.may_call_back);
        if !may_be_refused {
            self.backlog.borrow_mut().remove(message.encoded());
        }
    }

    /// Notes that all outboxes are empty. A former leader's call may still have been awaited.
    pub(super) fn on_empty(&self) {
        self.backlog.take();
    }

    /// Names a sink for which the outboxes wait, for the report of a run that makes no progress.
    pub(super) fn describe_cycle(&self) -> Option<String> {
        let backlog = self.backlog.borrow();
        let sink = backlog.values().next()?.name_text();
        Some(format!(
            "\nA fault has filled the outboxes, which wait for the sink {sink:?}. If that sink \
             waits for a command of another task, the two form a cycle. Return the command from \
             `sink_with_reply`, or call it in the sink's own future."
        ))
    }
}

impl World {
    /// Causes the fault `full_outbox`.
    pub(super) async fn fill_outboxes(&self, duration: Duration) {
        self.record(
            "fault",
            format!("all messages wait for {duration:?}, and one fills an outbox"),
        );
        self.outboxes.are_recipients_down.set(true);
        self.storm.sleep_unless_healed(duration).await;
        self.outboxes.are_recipients_down.set(false);
    }
}
