//! The [`NodeRequest`]s of a remote client. A request of a stream is repeated on each new connection.
//! A transaction is sent only once, since a second attempt could commit after the first has failed.

use std::collections::{BTreeMap, VecDeque};

use consensus_core::{
    Outcome,
    client::{Answered, Ask, Attempt, Attempted, Failure, Request},
};
use tokio::time::Instant;

use super::config::DEFAULT_DEADLINE;
use crate::{
    base::error::{Code, Error},
    group::calls::{
        call::Answer,
        encoding::decode,
        node_request::{NodeAnswer, NodeRequest},
        pending_call::PendingCall,
    },
};

/// The attempts of these requests have numbers above those of the client's calls.
const FIRST: u64 = 1 << 63;

#[derive(Default)]
pub(super) struct NodeCalls {
    calls: BTreeMap<u64, Open>,
    unsent: VecDeque<u64>,
    started: u64,
}

struct Open {
    call: PendingCall,
    deadline: Instant,
    is_transaction: bool,
    needs_leader: bool,
    /// `Unknown` once a transaction is sent.
    outcome: Outcome,
}

impl NodeCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn is_own(attempt: Attempt) -> bool {
        attempt.0 >= FIRST
    }

    /// Takes a call that has such a request, and returns any other.
    pub(super) fn start(&mut self, call: PendingCall) -> Option<PendingCall> {
        let Ask::Query { query, .. } = &call.ask else { return Some(call) };
        let Some(request) = NodeRequest::read(query) else { return Some(call) };
        let deadline = Instant::now() + call.deadline.unwrap_or(DEFAULT_DEADLINE);
        let is_transaction = matches!(
            request,
            NodeRequest::Transaction { .. } | NodeRequest::ScopedTransaction { .. }
        );
        let needs_no_leader = matches!(
            request,
            NodeRequest::Routes(_)
                | NodeRequest::RoutesNear { .. }
                | NodeRequest::ReadMoment { .. }
        );
        self.started += 1;
        self.calls.insert(
            FIRST + self.started,
            Open {
                call,
                deadline,
                is_transaction,
                needs_leader: !needs_no_leader,
                outcome: Outcome::NotApplied,
            },
        );
        self.unsent.push_back(FIRST + self.started);
        None
    }

    /// Returns the next request, which the caller must write.
    pub(super) fn next_request(&mut self, has_leader: bool) -> Option<Attempted> {
        loop {
            let is_due =
                |id| has_leader || self.calls.get(id).is_none_or(|call| !call.needs_leader);
            let place = self.unsent.iter().position(is_due)?;
            let number = self.unsent.remove(place)?;
            if let Some(open) = self.calls.get_mut(&number)
                && let Ask::Query { query, level } = open.call.ask.clone()
            {
                open.outcome =
                    if open.is_transaction { Outcome::Unknown } else { Outcome::NotApplied };
                return Some(Attempted {
                    attempt: Attempt(number),
                    request: Request::Query { query, level },
                });
            }
        }
    }

    pub(super) fn on_answer(
        &mut self,
        Attempt(number): Attempt,
        result: Result<Answered, Failure>,
    ) {
        let Some(open) = self.calls.remove(&number) else { return };
        let older = |_| {
            Error::new(
                Code::NotYet,
                "the node's release does not take this request from remote clients; update it",
            )
        };
        let answer = match result
            .map_err(older)
            .and_then(|answer| decode(&answer.reply).map_err(|error| error.having(open.outcome)))
        {
            Ok(NodeAnswer::Reply(reply)) => Ok(Answer { reply, token: None, session: None }),
            // The connection ends soon, and the next node takes the request.
            Ok(NodeAnswer::Error(error))
                if error.code() == Code::Stopping
                    && (error.outcome() == Outcome::NotApplied || !open.is_transaction) =>
            {
                return drop(
                    self.calls.insert(number, Open { outcome: Outcome::NotApplied, ..open }),
                );
            }
            Ok(NodeAnswer::Error(error)) | Err(error) => Err(error),
        };
        open.call.answer.send(answer);
    }

    pub(super) fn on_connection_ended(&mut self) {
        self.fail(&|open| open.outcome == Outcome::Unknown);
        self.unsent = self.calls.keys().copied().collect();
    }

    pub(super) fn tick(&mut self) {
        let now = Instant::now();
        self.fail(&|open| open.deadline <= now || open.call.answer.channel.is_closed());
    }

    fn fail(&mut self, is_over: &dyn Fn(&Open) -> bool) {
        for (_, Open { call, outcome, .. }) in self.calls.extract_if(.., |_, open| is_over(open)) {
            let message = match outcome {
                Outcome::Unknown => {
                    "the node's answer is lost, and the transaction may have committed; read the \
                     state, or retry it with the same `.key(..)`"
                }
                Outcome::NotApplied | Outcome::Applied => {
                    "no leader has answered in time; start the missing nodes, then call again"
                }
            };
            call.refuse(Error::new(Code::Deadline, message).having(outcome));
        }
    }
}
