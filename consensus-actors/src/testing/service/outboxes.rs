//! The faults that fill outboxes.
//!
//! No test sends enough messages for that. So the outboxes *shrink* instead, until one message fills
//! each. They stay so until certain calls of sinks have ended, which stand for the whole backlog. If
//! such a sink waits for a command that the outbox refuses, they stay so for ever, as real ones would.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

use consensus_core::effects::Item;

use super::{
    options::Fault,
    programs::Author,
    world::{Host, World},
};
use crate::testing::simulator::platform::current_node;

/// How often `sink_backlog` strikes, in thousandths of its occasions.
const BACKLOGS: u64 = 300;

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
    message: Item,
    host: Weak<Host>,
    /// Whether the program's background work has sent a command meanwhile, perhaps for this call.
    may_call_back: bool,
}

impl Outboxes {
    pub(super) fn are_shrunk(&self) -> bool {
        self.are_recipients_down.get() || !self.backlog.borrow().is_empty()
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

    fn add_to_backlog(&self, message: &Item) {
        self.backlog.borrow_mut().insert(message.encoded().to_vec(), message.clone());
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

    /// Notes that this node calls a sink. `was_held` says that `full_outbox` has delayed the call.
    pub(super) fn begin_sink_call(&self, message: Item, was_held: bool) {
        let Some(host) = current_node().and_then(|node| self.live_host(node)) else { return };
        if was_held {
            self.outboxes.add_to_backlog(&message);
        }
        let id = message.encoded().to_vec();
        let call = RunningCall { message, host: Rc::downgrade(&host), may_call_back: false };
        self.outboxes.running.borrow_mut().insert(id, call);
    }

    /// Notes a command for which a running sink may be waiting, and causes the fault `sink_backlog`.
    pub(super) fn on_command_beside_sinks(&self, author: &Author) {
        let Some(process) = &author.process else { return };
        let is_task = matches!(&*author.role, "task" | "main");
        if !is_task && !matches!(&*author.role, "saga" | "singleton") {
            return;
        }
        for call in self.outboxes.running.borrow_mut().values_mut() {
            call.may_call_back = true;
            let is_same_process = call.host.upgrade().is_some_and(|host| {
                host.id == process.node_run.node && !host.process.run_state.has_ended()
            });
            let may_strike =
                is_task && is_same_process && self.storm.is_on() && !self.outboxes.are_shrunk();
            if may_strike
                && self.fault(Fault::SinkBacklog, call.message.value(), BACKLOGS).is_some()
            {
                let sink = call.message.name_text();
                self.record("fault", format!("the outboxes are full until {sink:?} has returned"));
                self.outboxes.add_to_backlog(&call.message);
            }
        }
    }
}
