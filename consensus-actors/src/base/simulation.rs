//! The few places where a node cooperates with the simulation of a service.
//!
//! That simulation must tell the program's code from the framework's, and it causes some faults
//! that a network or a disk would cause too rarely. Without the feature `simulation`, [`hooks`] is
//! a constant `None`.

use std::{rc::Rc, time::Duration};

use consensus_core::{effects::Item, replica::Observer};

use super::runtime::LocalFuture;

/// What the simulation does for the node whose code is running.
pub(crate) trait Hooks {
    /// Returns the function that is told of each applied command.
    fn observer(&self) -> Observer;

    /// Returns how much time the test has skipped.
    fn skipped(&self) -> Duration;

    /// Waits until a message may be delivered.
    fn hold_message(self: Rc<Self>, message: &Item) -> LocalFuture<()>;

    /// Notes that a sink has handled a message. Returns whether it is to get that message again.
    fn repeats_sink_call(&self, message: &Item) -> bool;

    /// Notes that a sink has failed at a message.
    fn on_failed_sink_call(&self, message: &Item);

    /// Notes that a command has written to a new field before the group has switched.
    fn on_write_discarded(&self, group: &str, field: &str);

    /// Returns whether one message fills an outbox now.
    fn are_outboxes_shrunk(&self) -> bool;

    /// Waits until a singleton may be cancelled, after its node has stopped leading.
    fn hold_cancellation(self: Rc<Self>, singleton: &str) -> LocalFuture<()>;

    /// Notes the end of an attempt at a saga's step. Returns whether its outcome is to be lost.
    fn loses_outcome(&self, attempt: &str, may_be_lost: bool) -> bool;

    /// Returns for how long the answer to a call is to be held back.
    #[cfg(feature = "simulation")]
    fn reply_delay(&self, call: CallNumber) -> Option<Duration>;

    /// Runs a step of the program's code, unless its process has ended.
    #[cfg(feature = "simulation")]
    fn run_as_program(&self, role: &str, step: &mut dyn FnMut());

    /// Runs a step of the framework's code that the program has called.
    #[cfg(feature = "simulation")]
    fn run_as_framework(&self, step: Box<dyn FnOnce()>);

    /// Notes a call or a transaction. Returns `None` unless the program's code makes it.
    #[cfg(feature = "simulation")]
    fn begin_call(&self, operations: &dyn Fn() -> Vec<Operation>) -> Option<CallNumber>;

    /// Notes the replies to a call, or its error. Returns an error if they are to be lost.
    #[cfg(feature = "simulation")]
    fn end_call(
        &self,
        call: CallNumber,
        replies: Result<&[bytes::Bytes], &super::error::Error>,
    ) -> super::error::Result;
}

#[cfg(not(feature = "simulation"))]
pub(crate) use self::absent::{as_program, hooks};
#[cfg(feature = "simulation")]
pub(crate) use self::present::{CallNumber, Operation, as_program, hooks, set_hooks};

#[cfg(not(feature = "simulation"))]
mod absent {
    use super::{Hooks, Rc};

    #[inline(always)]
    pub(crate) fn hooks() -> Option<Rc<dyn Hooks>> {
        None
    }

    #[inline(always)]
    pub(crate) fn as_program<F: Future>(_role: &'static str, future: F) -> F {
        future
    }
}

#[cfg(feature = "simulation")]
mod present {
    use std::{cell::RefCell, future::poll_fn, task::Poll};

    use super::{Hooks, Rc};

    thread_local! {
        /// All nodes of a run share one thread.
        static HOOKS: RefCell<Option<Rc<dyn Hooks>>> = const { RefCell::new(None) };
    }

    /// A command or a query that the program sends.
    pub(crate) struct Operation {
        /// The name of a group or a participant. It is empty for an eventual group.
        pub(crate) group: String,
        /// The encoded request, with the key of its state. It is empty for a participant.
        pub(crate) request: Vec<u8>,
        pub(crate) is_command: bool,
    }

    /// Counts the calls of a run.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) struct CallNumber(pub(crate) u64);

    /// Returns the simulation of a service, if one runs on this thread.
    pub(crate) fn hooks() -> Option<Rc<dyn Hooks>> {
        HOOKS.try_with(|hooks| hooks.borrow().clone()).ok().flatten()
    }

    pub(crate) fn set_hooks(hooks: Option<Rc<dyn Hooks>>) {
        HOOKS.set(hooks);
    }

    /// Marks a future as the program's code. In a simulation, its sleeps then end when the test
    /// skips time, and the tasks that it spawns end with its node. `role` names it in reports.
    pub(crate) fn as_program<F: Future>(
        role: &'static str,
        future: F,
    ) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        poll_fn(move |cx| {
            let Some(simulation) = hooks() else { return future.as_mut().poll(cx) };
            let mut polled = Poll::Pending;
            simulation.run_as_program(role, &mut || polled = future.as_mut().poll(cx));
            polled
        })
    }
}
