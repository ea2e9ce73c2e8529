//! The requests of a transaction to its participants, and what their answers mean.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Index, Outcome, ReadLevel,
    client::Ask,
    internal::KeyTask,
    transaction::{
        Answer, Call, Decision, Event, Participant as ParticipantId, ProcedureInput, Role,
        TransactionCommand, TransactionQuery, Vote,
    },
};
use futures_util::FutureExt;
use tokio::time::sleep;

use super::{
    attempt::{Answered, Attempt, Received},
    branch::{Branch, HomeGroup, Plan, Target},
    participant::{self, BranchInfo},
    procedure::check_input,
    replies,
    services::{ask, ask_with_age, send},
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{encoding::check_size, pending_call::CallSink},
};

/// The pause before a request is repeated.
const PAUSE: Duration = Duration::from_millis(200);

impl Attempt {
    /// Announces the attempt to the former home: the group in which earlier releases would have
    /// stored its idempotency key.
    pub(super) fn begin(&mut self) {
        let HomeGroup { sink, key: Some(key), .. } = self.plan.home.clone() else { return };
        let command = TransactionCommand::Begin { id: self.id, key };
        let left = self.time_left();
        self.request(async move {
            match send(sink, &command, None, Some(left)).await {
                Ok(Answer::Done) => (Event::Begun, None, Answered::Nothing),
                // The coordinator ends the transaction, which has not changed anything.
                Ok(Answer::Repeated { replies, others }) => {
                    (Event::Deadline, None, Answered::Repeated(replies, others))
                }
                Ok(answer) => (Event::Deadline, None, Answered::Failed(describe(&answer))),
                Err(error) => (Event::Deadline, None, Answered::Failed(of_begin(error))),
            }
        });
    }

    /// Asks a group its queries.
    pub(super) fn read(&mut self, at: usize) {
        let Some((branch, sink)) = self.group_branch(at) else { return };
        let answer = self.query(sink, &TransactionQuery::Read(queries(branch)));
        let plan = Arc::clone(&self.plan);
        self.request(answer.map(move |answer| vote(&plan, at, answer)));
    }

    /// Asks a group whether its answers are unchanged.
    pub(super) fn check(&mut self, at: usize) {
        let Some((branch, sink)) = self.group_branch(at) else { return };
        let since = self.read_at.get(at).copied().unwrap_or_default();
        let query = TransactionQuery::IsUnchanged { since, queries: queries(branch) };
        let answer = self.query(sink, &query);
        self.request(async move {
            let is_unchanged = matches!(answer.await, Ok((Answer::IsUnchanged(true), _)));
            (Event::Checked(at, is_unchanged), Some(at), Answered::Nothing)
        });
    }

    /// Sends a linearizable query to a group.
    fn query(
        &self,
        sink: Arc<dyn CallSink>,
        query: &TransactionQuery,
    ) -> impl Future<Output = Result<(Answer, Index)>> + use<> {
        let ask_for = Ask::Query { query: query.to_request(), level: ReadLevel::Linearizable };
        ask(sink, ask_for, Some(self.time_left()))
    }

    /// Asks a participant to prepare its branch.
    pub(super) fn prepare(&mut self, at: usize, waits: bool) {
        let Some(branch) = self.plan.branches.get(at) else { return };
        let info = BranchInfo { id: self.id, home: self.home.info.id, expires: self.expires };
        let left = self.time_left();
        match branch.target {
            Target::Service { ref name, ref prepare, .. } => {
                let name = name.clone();
                let prepared = prepare(info);
                self.request(async move {
                    let prepared = tokio::time::timeout(left, prepared).await;
                    let (vote, answered) = vote_of_service(&name, prepared.ok());
                    (Event::Voted(at, vote), Some(at), answered)
                });
            }
            Target::Group { ref sink, .. } => {
                let sink = Arc::clone(sink);
                let command = TransactionCommand::Prepare {
                    id: info.id,
                    home: info.home,
                    expires: info.expires,
                    waits,
                    calls: branch.calls.clone(),
                    reports_time: self.times.contains_key(&at),
                };
                let request = Ask::Command(command.to_request_with(self.key_check(at).as_ref()));
                let answer = ask_with_age(sink, request, Some(left), self.first_began.elapsed());
                let plan = Arc::clone(&self.plan);
                self.request(answer.map(move |answer| vote(&plan, at, answer)));
            }
        }
    }

    /// Asks a group to try its calls again, if they have seen an earlier time than another's.
    pub(super) fn retime(&mut self, at: usize) {
        let latest = self.times.values().copied().max().unwrap_or_default();
        let is_early = self.times.get(&at).is_some_and(|time| *time < latest);
        let Some((_, sink)) = self.group_branch(at).filter(|_| is_early) else {
            let yes = (Event::Voted(at, Vote::Yes), Some(at), Answered::Nothing);
            return self.request(std::future::ready(yes));
        };
        let request = TransactionCommand::Retime { id: self.id, to: latest }.to_request();
        let answer = ask(sink, Ask::Command(request), Some(self.time_left()));
        let plan = Arc::clone(&self.plan);
        self.request(answer.map(move |answer| vote(&plan, at, answer)));
    }

    /// Returns the check of the idempotency key, if its scope is in this branch.
    fn key_check(&self, at: usize) -> Option<KeyTask> {
        let (_, key) = self.plan.scope().filter(|(scope, _)| *scope == at)?;
        Some(KeyTask::Check(key.clone()))
    }

    /// Asks the home to commit.
    pub(super) fn commit(&mut self) {
        let procedure = match self.input_of_procedure().transpose() {
            Ok(input) => input,
            Err(error) => {
                let no = (Event::Decided(Vote::No), None, Answered::Failed(error));
                return self.request(std::future::ready(no));
            }
        };
        let runs_in_commit = |at: &usize| matches!(self.roles[*at], Role::Home | Role::Procedure);
        let home = self.home_branch().filter(runs_in_commit);
        let is_prepared = self.coordinator.prepares_home();
        let branch = home.and_then(|at| self.plan.branches.get(at));
        let calls = if is_prepared { None } else { branch.map(|branch| branch.calls.clone()) };
        let positions = branch.map(|branch| branch.positions.clone()).unwrap_or_default();
        let must_finish = |role: &Role| matches!(role, Role::Service | Role::Group);
        let changed = self.roles.iter().zip(&self.plan.branches);
        let changed = changed.filter(|(role, _)| must_finish(role));
        let participants: Vec<ParticipantId> =
            changed.map(|(_, branch)| branch.participant()).collect();
        // Replies that do not fit into the entry are not kept for a repeat.
        let input_bytes = procedure.as_ref().map_or(0, |input| input.replies.len());
        let call_bytes = branch.map_or(0, Branch::bytes) + input_bytes;
        let fits = |replies: &Bytes| check_size(replies.len() + call_bytes).is_ok();
        let replies = self.plan.has_key().then(|| self.replies.encoded()).filter(fits);
        let task = if self.is_scope_apart() {
            Some(KeyTask::KeepReplies)
        } else {
            home.filter(|_| !is_prepared).and_then(|at| self.key_check(at))
        };

        let command = TransactionCommand::Commit {
            id: self.id,
            expires: self.expires,
            waits: self.coordinator.may_commit_wait(),
            key: self.home.key.clone(),
            calls: calls.unwrap_or_default(),
            participants,
            replies: replies.unwrap_or_default(),
            procedure,
        };
        let answer = self.send_commit(command, task);
        self.request(answer.map(move |answer| decision(answer, &positions)));
    }

    /// Returns what the procedure gets from the earlier calls, if there is a procedure.
    fn input_of_procedure(&self) -> Option<Result<ProcedureInput>> {
        let branch = &self.plan.branches[self.plan.procedure_branch()?];
        let replies = self.replies.as_list(branch.positions[0]);
        let not_before = self.times.values().copied().max().unwrap_or_default();
        let mut earlier = self.plan.branches.iter().filter(|branch| !branch.is_procedure);
        let follows_changes = earlier.any(|branch| {
            let is_command = |call: &Call| matches!(call, Call::Command(_));
            branch.group().is_none() || branch.calls.iter().any(is_command)
        });
        let checked = check_input(branch, &replies);
        Some(checked.map(|()| ProcedureInput { replies, not_before, follows_changes }))
    }

    /// Sends the entry that commits. For a singleton, it first checks that no later run has begun.
    fn send_commit(
        &self,
        command: TransactionCommand,
        task: Option<KeyTask>,
    ) -> impl Future<Output = Result<Answer>> + use<> {
        let home = Arc::clone(&self.home.sink);
        let left = self.time_left();
        let Some(fence) = self.plan.fence.clone() else {
            return send(home, &command, task.as_ref(), Some(left)).left_future();
        };
        let checked = async move {
            fence.check(left).await?;
            send(home, &command, task.as_ref(), Some(left)).await
        };
        checked.boxed_local().right_future()
    }

    /// Asks the home what it has decided, until it answers.
    pub(super) fn resolve(&mut self) {
        let command = TransactionCommand::Resolve { id: self.id, expires: self.expires };
        let sink = Arc::clone(&self.home.sink);
        self.request(async move {
            loop {
                let answer = send(Arc::clone(&sink), &command, None, None).await;
                match answer {
                    Ok(Answer::Decided(Some(decision))) => {
                        return (Event::Resolved(decision), None, Answered::Nothing);
                    }
                    Ok(Answer::Repeated { replies, others }) => {
                        let answered = Answered::Repeated(replies, others);
                        return (Event::Resolved(Decision::Commit), None, answered);
                    }
                    // The node ends. The groups finish the transaction without it.
                    Err(error) if error.code() == Code::Stopping => {
                        return (Event::Deadline, None, Answered::Nothing);
                    }
                    Ok(_) | Err(_) => sleep(PAUSE).await,
                }
            }
        });
    }

    /// Tells a participant the decision.
    ///
    /// A participant that does not answer is told again later: by the home if the transaction is
    /// committed. Otherwise it asks the home itself.
    pub(super) fn finish(&mut self, at: usize, decision: Decision) {
        let Some(branch) = self.plan.branches.get(at) else { return };
        let id = self.id;
        let received = move |is_finished: bool| {
            // The coordinator ignores `Begun` by now.
            let event = if is_finished { Event::Finished(at) } else { Event::Begun };
            (event, Some(at), Answered::Nothing)
        };
        match &branch.target {
            // The entry with the decision has also finished the branch that the home had prepared.
            Target::Group { info, .. }
                if info.id == self.home.info.id && decision == Decision::Commit =>
            {
                self.request(std::future::ready(received(true)));
            }
            Target::Group { sink, .. } => {
                let has_scope = self.plan.scope().is_some_and(|(scope, _)| scope == at);
                let stores_key = has_scope && decision == Decision::Commit;
                let task = stores_key.then(|| KeyTask::Store(self.kept_replies.clone()));
                let finish = TransactionCommand::Finish { id, decision };
                let answer = send(Arc::clone(sink), &finish, task.as_ref(), None);
                self.request(answer.map(move |answer| {
                    if let Ok(Answer::Finished { overridden: Some(_) }) = answer {
                        tracing::error!(
                            transaction = %id,
                            "an operator has decided otherwise for one participant: see `tx list`"
                        );
                    }
                    received(answer.is_ok())
                }));
            }
            Target::Service { service, .. } => {
                let service = Arc::clone(service);
                self.request(async move {
                    let result = match decision {
                        Decision::Commit => service.commit(id).await,
                        Decision::Abort => service.abort(id).await,
                    };
                    received(result.is_ok())
                });
            }
        }
    }

    fn group_branch(&self, at: usize) -> Option<(&Branch, Arc<dyn CallSink>)> {
        let branch = self.plan.branches.get(at)?;
        let Target::Group { sink, .. } = &branch.target else { return None };
        let sink = Arc::clone(sink);
        Some((branch, sink))
    }
}

fn queries(branch: &Branch) -> Vec<Bytes> {
    let queries = branch.calls.iter().filter_map(|call| match call {
        Call::Query(query) => Some(query.clone()),
        Call::Command(_) => None,
    });
    queries.collect()
}

/// Converts the answer of a group into its vote.
fn vote(plan: &Plan, at: usize, answer: Result<(Answer, Index)>) -> Received {
    let positions = plan.branches.get(at).map_or(&[][..], |branch| &branch.positions);
    let (vote, answered) = match answer {
        Ok((Answer::Accepted { replies }, index)) => (Vote::Yes, Answered::Replies(replies, index)),
        Ok((Answer::Tried { replies, at }, _)) => (Vote::Yes, Answered::Tried(replies, at)),
        Ok((Answer::Locked { .. }, _)) => (Vote::Conflict, Answered::Nothing),
        Ok((Answer::Expired, _)) => (Vote::Expired, Answered::Nothing),
        Ok((answer, _)) => (Vote::No, reason_for_no(answer, positions)),
        Err(error) => (Vote::Lost, Answered::Failed(error.of_aborted_transaction())),
    };
    (Event::Voted(at, vote), Some(at), answered)
}

/// Converts the home's answer to the commit. `positions` are those of the calls in that entry.
fn decision(answer: Result<Answer>, positions: &[usize]) -> Received {
    let (vote, answered) = match answer {
        // A branch that was prepared before has its replies already.
        Ok(Answer::Accepted { .. }) if positions.is_empty() => (Vote::Yes, Answered::Nothing),
        Ok(Answer::Accepted { replies }) => (Vote::Yes, Answered::Replies(replies, Index::ZERO)),
        Ok(Answer::Locked { .. }) => (Vote::Conflict, Answered::Nothing),
        Ok(Answer::Blocked { keys }) => (Vote::Conflict, Answered::Blocked(keys)),
        Ok(Answer::Expired) => (Vote::Expired, Answered::Nothing),
        Ok(answer) => (Vote::No, reason_for_no(answer, positions)),
        Err(error) if error.outcome() == Outcome::NotApplied => (Vote::No, Answered::Failed(error)),
        Err(_) => (Vote::Lost, Answered::Nothing),
    };
    (Event::Decided(vote), None, answered)
}

fn reason_for_no(answer: Answer, positions: &[usize]) -> Answered {
    let position = |call: u32| positions.get(call as usize).copied().unwrap_or_default() as u32;
    match answer {
        Answer::Repeated { replies, others } => Answered::Repeated(replies, others),
        Answer::Superseded => Answered::Superseded,
        Answer::Refused { call, reply } => {
            Answered::Refused(Answer::Refused { call: position(call), reply })
        }
        Answer::Failed { call, rejection } => {
            Answered::Refused(Answer::Failed { call: position(call), rejection })
        }
        other => Answered::Failed(describe(&other)),
    }
}

/// Converts the vote of a service; `None` if it has not answered in time.
pub(super) fn vote_of_service(
    name: &str,
    vote: Option<Result<participant::Vote>>,
) -> (Vote, Answered) {
    match vote {
        Some(Ok(participant::Vote::Yes(reply))) => {
            (Vote::Yes, Answered::Replies(vec![reply], Index::ZERO))
        }
        Some(Ok(participant::Vote::No(reason))) => {
            let message = format!("{name:?} refused the transaction: {reason}");
            (
                Vote::No,
                Answered::Refused(Answer::Refused { call: Answer::NO_CALL, reply: message.into() }),
            )
        }
        Some(Ok(participant::Vote::Conflict)) => (Vote::Conflict, Answered::Nothing),
        Some(Err(error)) => (Vote::Lost, Answered::Failed(error.of_aborted_transaction())),
        None => (Vote::Lost, Answered::Nothing),
    }
}

/// Returns the error of a transaction whose attempt could not begin.
pub(super) fn of_begin(error: Error) -> Error {
    match error.outcome() {
        // Only the replies of a committed transaction are long enough to be dropped.
        Outcome::Applied => replies::missing(),
        Outcome::NotApplied | Outcome::Unknown => error.of_unbegun_transaction(),
    }
}

/// Returns the error for a vote of no, whose call has its position in the whole transaction.
pub(super) fn describe(answer: &Answer) -> Error {
    match answer {
        Answer::Refused { call: Answer::NO_CALL, reply } => {
            Error::new(Code::Refused, String::from_utf8_lossy(reply))
        }
        Answer::Refused { call, reply } => {
            Error::refused(*call as usize, reply.clone(), crate::base::json::untyped)
        }
        Answer::Failed { call, rejection } => Error::of_failed_call(*call as usize, *rejection),
        Answer::Full => {
            let message = "the group has too many unfinished transactions; see `tx list`";
            Error::new(Code::Busy, message)
        }
        Answer::KeyReused => {
            let message = "this idempotency key was used for something else; use a new key for a \
                           new transaction. If you have only retried, an operator has forced a \
                           part to abort: see `tx list` before you repeat it with a new key";
            Error::new(Code::KeyReused, message)
        }
        Answer::Superseded => {
            let message = "a later call with the same idempotency key has taken over the \
                           transaction; its result counts";
            Error::new(Code::Conflict, message).having(Outcome::Unknown)
        }
        _ => Error::new(Code::Undecodable, "the group gave an unexpected answer"),
    }
}
