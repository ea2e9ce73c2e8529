//! Runs the function of a workflow against a history.
//!
//! Operations with an outcome return it at once. The assigned operation gets one attempt. The
//! function then goes on up to its next operation, where it *halts*: it waits for ever, and
//! [`drive`] drops it. So one report has both a result and the operation after it, and each
//! operation is in the log before its first attempt.

use std::{
    cell::{Cell, RefCell},
    future::{pending, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    task::Poll,
};

use consensus_core::{WallTime, internal::panic_message};

#[cfg(test)]
use super::wrong;
use super::{
    attempt::{Action, Assignment, describe_panic},
    brood::Launch,
    commands::{Next, Report, Said},
    history::{Deadline, Finish, History, Kind, LastOperations, Operation, Outcome, Planned},
    limits::{HISTORY_BYTES_MAX, NAME_BYTES_MAX, OPERATIONS_MAX, SAID_BYTES_MAX},
};
use crate::{
    base::{error::Result, known_bugs::mutant, runtime::LocalFuture},
    group::calls::source::{ForbiddenCall, forbid_calls},
};

const FOREIGN_AWAIT: &str = "the function awaits something other than an operation of `flow`; move \
                             that into `flow.step`, or use `flow.call` or `flow.sleep`";

const DROPPED_OPERATION: &str = "the function has dropped an operation before its end, as `timeout` \
                                 and `select!` do; use the step's `time_limit` instead";

const AWAITS_UPDATE: &str = "children and `select` need release 0.2 on all members of the group; \
                             the run goes on by itself once they have it";

/// An operation as the function asks for it.
pub(super) struct Request<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'static str,
    pub(super) deadline: Option<Deadline>,
    /// `None` for a wait.
    pub(super) action: Option<Action<'a>>,
    /// The signals of a `select`.
    pub(super) signals: Vec<String>,
    /// The children to start, unless the history has the operation.
    pub(super) children: Option<Launch>,
}

impl Request<'_> {
    pub(super) fn new(kind: Kind, name: &'static str, deadline: Option<Deadline>) -> Self {
        Self { kind, name, deadline, action: None, signals: Vec::new(), children: None }
    }
}

/// Why a replay has ended.
pub(super) enum Halt {
    /// The function has gone beyond its history.
    Reached(Next),
    /// It needs the outcome of an operation that is not assigned to this replay.
    Waiting,
    /// The attempt has no outcome.
    Unsuccessful(Report),
    /// The code does not fit the history, or breaks a rule.
    Fault(String),
}

/// What the function shares with [`drive`].
#[derive(Default)]
pub(super) struct Exchange {
    /// The outcome of the assigned operation.
    pub(super) finish: Cell<Option<Finish>>,
    pub(super) said: RefCell<Said>,
    halt: RefCell<Option<Halt>>,
    is_attempting: Cell<bool>,
}

impl Exchange {
    /// The first halt counts.
    fn set_halt(&self, halt: Halt) {
        self.halt.borrow_mut().get_or_insert(halt);
    }
}

/// Notices an attempt that is dropped before its end.
struct AttemptGuard<'a>(&'a Exchange);

impl Drop for AttemptGuard<'_> {
    fn drop(&mut self) {
        if self.0.is_attempting.take() {
            self.0.set_halt(Halt::Fault(DROPPED_OPERATION.to_owned()));
        }
    }
}

/// The function's place in its history.
pub(super) struct Replay {
    pub(super) assignment: Rc<Assignment>,
    pub(super) history: History,
    pub(super) exchange: Rc<Exchange>,
    /// The position of the next operation.
    position: usize,
    last_operations: LastOperations,
    /// When the operations so far have ended.
    pub(super) time: WallTime,
    /// Whether the function is inside [`Flow::uncancellable`](super::Flow::uncancellable).
    pub(super) is_uncancellable: bool,
}

impl Replay {
    pub(super) fn new(assignment: Rc<Assignment>, history: History) -> Self {
        Self {
            assignment,
            time: history.began_at,
            history,
            exchange: Rc::default(),
            position: 0,
            last_operations: LastOperations::default(),
            is_uncancellable: false,
        }
    }

    /// Returns whether the function has passed all recorded operations.
    pub(super) fn is_beyond_history(&self) -> bool {
        self.position == self.history.entries.len()
    }

    /// Returns where a retry of the failed run would go on.
    pub(super) fn last_operations(&self) -> Option<LastOperations> {
        self.assignment.has_switched.then_some(self.last_operations)
    }

    /// Adds to what the report shows and answers. An earlier report has what the function says before
    /// the end of its history.
    pub(super) fn say(&self, add: impl FnOnce(&mut Said) -> Result) {
        if !self.is_beyond_history() || !self.assignment.has_switched {
            return;
        }
        let mut said = self.exchange.said.borrow_mut();
        let added = add(&mut said);
        let answers = said.answers.iter().map(|(_, answer)| answer);
        let bytes: usize =
            answers.chain(&said.progress).map(|value| value.len() + size_of::<u128>()).sum();
        let reason = match added {
            Ok(()) if bytes <= SAID_BYTES_MAX => return,
            Ok(()) => format!("between two operations, they may take {SAID_BYTES_MAX} bytes"),
            Err(error) => error.to_string(),
        };
        self.exchange
            .set_halt(Halt::Fault(format!("a progress or an answer is invalid: {reason}")));
    }

    /// Returns the outcomes of operations that run concurrently, or halts.
    pub(super) async fn perform(&mut self, requests: Vec<Request<'_>>) -> Vec<Outcome> {
        match self.try_perform(requests).await {
            Ok(outcomes) => outcomes,
            Err(halt) => self.halt(halt).await,
        }
    }

    async fn try_perform(&mut self, mut requests: Vec<Request<'_>>) -> Result<Vec<Outcome>, Halt> {
        if self.exchange.halt.borrow().is_some() {
            return Err(Halt::Waiting);
        }
        let positions = self.position..self.position + requests.len();
        if !requests.is_empty() && self.is_beyond_history() {
            mutant! { wrong::starts_unplanned_step(self, self.position, &mut requests[0]).await }
            return Err(self.plan(requests).map_or_else(Halt::Fault, Halt::Reached));
        }
        for (position, request) in positions.clone().zip(&requests) {
            self.compare(position, request).map_err(Halt::Fault)?;
        }
        if let Some(assigned) = self.assignment.task.position.filter(|at| positions.contains(at)) {
            let finish = self.attempt(assigned, &mut requests[assigned - positions.start]).await?;
            self.exchange.finish.set(Some(finish.clone()));
            self.history.entries[assigned].finish = Some(finish);
        }
        self.position = positions.end;
        if !positions.is_empty() {
            let is_uncancellable = self.is_uncancellable;
            self.last_operations = LastOperations { first: positions.start, is_uncancellable };
        }
        let mut outcomes = Vec::with_capacity(requests.len());
        for entry in &self.history.entries[positions] {
            let Finish { at, outcome } = entry.finish.clone().ok_or(Halt::Waiting)?;
            self.time = self.time.max(at);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    pub(super) async fn attempt(
        &self,
        position: usize,
        request: &mut Request<'_>,
    ) -> Result<Finish, Halt> {
        let action = request.action.take().ok_or(Halt::Waiting)?;
        let _guard = AttemptGuard(&self.exchange);
        self.exchange.is_attempting.set(true);
        let occurrence = self.history.occurrence(position, request.name);
        let key = self.assignment.idempotency_key(request.name, &occurrence);
        let attempted = action.attempt(&self.assignment, position, key).await;
        self.exchange.is_attempting.set(false);
        attempted.map_err(Halt::Unsuccessful)
    }

    /// Checks that the history has room for new operations.
    fn plan(&self, requests: Vec<Request<'_>>) -> Result<Next, String> {
        if self.position + requests.len() > OPERATIONS_MAX
            || self.history.result_bytes() >= HISTORY_BYTES_MAX
        {
            return Err(format!(
                "the history has {} operations with {} bytes of results, and no room for {} more; \
                 the limits are {OPERATIONS_MAX} and {HISTORY_BYTES_MAX}, so deploy code that calls \
                 `flow.restart` at this point, or that begins fewer steps at once",
                self.position,
                self.history.result_bytes(),
                requests.len()
            ));
        }
        let mut planned = Vec::with_capacity(requests.len());
        for Request { kind, name, deadline, signals, children, .. } in requests {
            if matches!(kind, Kind::Select | Kind::Children) && !self.assignment.has_switched {
                return Err(AWAITS_UPDATE.to_owned());
            }
            if name.len() > NAME_BYTES_MAX {
                return Err(format!("a name may have {NAME_BYTES_MAX} bytes; shorten {name:?}"));
            }
            let operation = Operation { kind, name: name.to_owned() };
            let is_uncancellable = self.is_uncancellable;
            planned.push(Planned { operation, deadline, is_uncancellable, signals, children });
        }
        Ok(Next::Begin(planned))
    }

    fn compare(&self, position: usize, request: &Request<'_>) -> Result<(), String> {
        let is_recorded = self.history.entries.get(position).is_some_and(|entry| {
            entry.operation.kind == request.kind && entry.operation.name == request.name
        });
        if is_recorded {
            return Ok(());
        }
        Err(self.mismatch(position, &request.kind.with_name(request.name)))
    }

    fn mismatch(&self, position: usize, in_code: &str) -> String {
        let recorded = match self.history.entries.get(position) {
            Some(entry) => entry.operation.to_string(),
            None => "no further concurrent step".to_owned(),
        };
        format!(
            "at position {position}, the history has {recorded}, but the code has {in_code}; deploy \
             code that keeps the recorded operations for runs of version {}",
            self.history.version
        )
    }

    /// Returns how to drop the signal that the function has just received, if an operator can do that.
    pub(super) fn advice_to_drop_signal(&self) -> String {
        let kind = self.history.entries.last().map(|last| last.operation.kind);
        if !self.is_beyond_history() || !matches!(kind, Some(Kind::Signal | Kind::Select)) {
            return String::new();
        }
        format!(", or drop the signal with `workflow skip NAME KEY {}`", self.position - 1)
    }

    /// Returns the halt of a function that ends or restarts here. `in_code` names that for errors.
    pub(super) fn leave(&self, in_code: &str, next: Next) -> Halt {
        if self.position < self.history.entries.len() {
            return Halt::Fault(self.mismatch(self.position, in_code));
        }
        Halt::Reached(next)
    }

    /// Ends the replay. The future is never ready.
    pub(super) fn halt<T>(&self, halt: Halt) -> impl Future<Output = T> + use<T> {
        self.exchange.set_halt(halt);
        pending()
    }
}

/// Polls a function until it halts.
pub(super) async fn drive(mut function: LocalFuture<Halt>, exchange: &Exchange) -> Halt {
    poll_fn(|cx| {
        let poll = AssertUnwindSafe(|| forbid_calls(|| function.as_mut().poll(cx)));
        match (catch_unwind(poll), exchange.halt.take()) {
            (Err(panic), _) if panic.is::<ForbiddenCall>() => {
                Poll::Ready(Halt::Fault(FOREIGN_AWAIT.to_owned()))
            }
            (Err(panic), _) => Poll::Ready(Halt::Fault(describe_panic(panic_message(&*panic)))),
            (Ok(_), Some(halt)) | (Ok(Poll::Ready(halt)), None) => Poll::Ready(halt),
            (Ok(Poll::Pending), None) if exchange.is_attempting.get() => Poll::Pending,
            (Ok(Poll::Pending), None) => Poll::Ready(Halt::Fault(FOREIGN_AWAIT.to_owned())),
        }
    })
    .await
}
