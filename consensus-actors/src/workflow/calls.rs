//! The operations that take effect once: calls, transactions and sagas.
//!
//! All attempts at one have the same idempotency key. Such keys expire, so a run stops repeating a
//! call or the start of a saga well before that. A transaction needs no such limit, because it
//! also marks its run.

use std::{sync::Arc, time::Duration};

use consensus_core::{WallTime, client::Ask, replica::KEY_LIFETIME};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use twox_hash::XxHash3_64;

use super::{
    attempt::{Action, Attempted, Policy, Setback, StepCx, stored},
    commands::Command,
    definition::Stop,
    flow::Flow,
    history::{Deadline, Kind, Outcome},
    limits::{check_size, encode_value, shortened},
    replay::Request,
    tools::encode_argument,
    values::read_stored,
};
use crate::{
    base::error::{Code, Error, ErrorFields, Result},
    group::calls::{
        call::Call,
        encoding::{command_request, decode},
        pending_call::HostedGroupInfo,
    },
    saga::{Saga, SagaDefinition, Sagas},
    transactions::{Parts, Transaction},
};

const KEY_MAY_HAVE_EXPIRED: &str = "an earlier attempt may have taken effect, and its idempotency \
    key may have expired; check the receiver, and then use `workflow skip` if it has taken effect, \
    or else `workflow retry --force`";

const REPLY_LOST: &str = "the operation has taken effect, but its reply is no longer stored; give \
                          it with `workflow skip`";

impl Flow {
    /// Calls a command exactly once, or a query, and records the reply.
    ///
    /// A command must go to a group or family with a log that this node hosts, and must not have an
    /// idempotency key of its own.
    ///
    /// # Errors
    /// [`Stop::Cancelled`]. The errors of the call are not returned, since it is repeated.
    pub async fn call<R, K>(&mut self, name: &'static str, call: Call<R, K>) -> Result<R, Stop>
    where
        R: Serialize + DeserializeOwned,
    {
        let call: Call<()> = call.retyped();
        let keeper = keeper_of_key(&call);
        let keeper = self.or_stuck(format_args!("the call {name:?} is invalid"), keeper).await;
        let lifetime = keeper.as_ref().map(|group| group.status.key_lifetime());
        let code = async move |step| attempt_call(call, keeper, step).await;
        let outcome = self.perform(request::<R>(Kind::Call, name, lifetime, code)).await;
        self.decode(name, read_stored, outcome).await
    }

    /// Commits a transaction exactly once, and records its replies. Pass it without `key`, `scope`
    /// and `commit`.
    ///
    /// The inner error has [`Code::Refused`]: a call has refused the transaction, and no attempt can
    /// commit any more.
    ///
    /// # Errors
    /// [`Stop::Cancelled`]. After other errors, the transaction is repeated.
    pub async fn transaction<T>(
        &mut self,
        name: &'static str,
        transaction: Transaction<T>,
    ) -> Result<Result<T::Output>, Stop>
    where
        T: Parts<Output: Serialize + DeserializeOwned>,
    {
        // An earlier attempt by release 0.1.4 has the same key, and so must have the same calls.
        let names_origins = self.replay.history.has_present_rules();
        let code = async move |step: StepCx| {
            let position_of_mark = transaction.call_count();
            let transaction = transaction.with_commands(&|group, command| {
                start_of_child(group, command, &step).filter(|_| names_origins)
            })?;
            let marked = transaction.for_run(step.key(), mark_committed(&step))?;
            match marked.commit().await {
                Ok(replies) => stored(encode_value(&replies)),
                Err(error) => after_aborted_transaction(error, position_of_mark, &step),
            }
        };
        match self.perform(request::<T::Output>(Kind::Transaction, name, None, code)).await {
            Outcome::Refused(encoded) => {
                Ok(Err(self.or_stuck(name, decode_refusal(&encoded)).await))
            }
            outcome => self.decode(name, read_stored, outcome).await.map(Ok),
        }
    }

    /// Starts a saga exactly once, waits for its end, and records its output.
    ///
    /// # Errors
    /// [`Stop::Rejected`] if the saga was undone, and [`Stop::Cancelled`].
    pub async fn saga<S>(
        &mut self,
        name: &'static str,
        sagas: &Sagas,
        input: S,
    ) -> Result<S::Output, Stop>
    where
        S: SagaDefinition<Output: Serialize>,
    {
        let code = async move |step| attempt_saga(sagas, input, step).await;
        let request = request::<S::Output>(Kind::Saga, name, Some(KEY_LIFETIME), code);
        let outcome = self.perform(request).await;
        self.decode(name, read_stored, outcome).await
    }
}

/// Returns the request for an operation with the result `T`.
fn request<'a, T: Serialize + DeserializeOwned>(
    kind: Kind,
    name: &'static str,
    key_lifetime: Option<Duration>,
    code: impl AsyncFnOnce(StepCx) -> Attempted + 'a,
) -> Request<'a> {
    let action = Action {
        policy: Policy::default(),
        code: Box::new(move |step| Box::pin(async move { code(step).await })),
        encode_result: encode_argument::<T>,
    };
    let deadline = key_lifetime.map(|lifetime| Deadline::After(repeatable_for(lifetime)));
    Request { action: Some(action), ..Request::new(kind, name, deadline) }
}

/// Returns for how long attempts may begin. Half of the remaining lifetime is for the last attempt,
/// and half for differences between clocks.
fn repeatable_for(key_lifetime: Duration) -> Duration {
    key_lifetime / 4 * 3
}

/// Returns the group that will store the idempotency key of a call; `None` for a query.
fn keeper_of_key(call: &Call<()>) -> Result<Option<HostedGroupInfo>> {
    let (receiver, _) = call.target();
    let reason = match (call.ask()?, receiver.group()) {
        (Ask::Query { .. }, _) => return Ok(None),
        (Ask::Command(_), Some(group)) if !receiver.is_eventual() => {
            return Ok(Some(group.clone()));
        }
        (Ask::Keyed { .. }, _) => "a workflow gives its calls their keys; leave out `.key(..)`",
        (Ask::Command(_) | Ask::Admin(_), _) => {
            "only a command to a group with a log on this node takes effect exactly once; call an \
             eventual group, or a client from `connect`, in a step"
        }
    };
    Err(Error::invalid(reason))
}

async fn attempt_call(
    mut call: Call<()>,
    keeper: Option<HostedGroupInfo>,
    step: StepCx,
) -> Attempted {
    if let Some(group) = keeper {
        let lifetime = group.status.key_lifetime();
        check_key_is_kept(&step, lifetime, group.status.voter_time())?;
        let (_, command) = call.target();
        if let Some(start) = start_of_child(&group, command, &step) {
            call = call.with_ask(start);
        }
        let wanted = call.own_deadline().unwrap_or(group.deadline);
        call = call.key(step.key()).deadline(wanted.min(lifetime / 8));
    }
    let answer = call.encoded_answer().await?;
    stored(check_size(answer.reply))
}

/// If a command starts a run, returns it with an origin that a restored parent gives it again.
fn start_of_child(group: &HostedGroupInfo, command: &[u8], step: &StepCx) -> Option<Result<Ask>> {
    if !group.is_workflow {
        return None;
    }
    let Ok(Command::Start { input, .. }) = decode(command) else { return None };
    let origin = Some(XxHash3_64::oneshot(step.key().as_bytes()));
    Some(command_request(&Command::Start { input, origin }))
}

/// Checks that the receiver still knows the key of any earlier attempt. The lifetime may have changed
/// since the operation began, and any clock may lag, so the least favourable values count.
fn check_key_is_kept(
    step: &StepCx,
    lifetime: Duration,
    time_of_receiver: WallTime,
) -> Result<(), Setback> {
    let assignment = &step.assignment;
    let now = assignment.now().max(time_of_receiver).max(assignment.surroundings.clocks.wall());
    let by_present_lifetime = assignment.task.since + repeatable_for(lifetime);
    let is_too_late = now >= by_present_lifetime
        || assignment.task.deadline.is_some_and(|by_former_lifetime| now >= by_former_lifetime);
    if is_too_late {
        return Err(Setback::Lasting(KEY_MAY_HAVE_EXPIRED.to_owned()));
    }
    Ok(())
}

fn mark_committed(step: &StepCx) -> Call<()> {
    let command =
        Command::MarkCommitted { history: step.assignment.history, position: step.position };
    Call::new(Arc::clone(&step.assignment.run), command_request(&command))
}

fn after_aborted_transaction(error: Error, position_of_mark: usize, step: &StepCx) -> Attempted {
    if error.code() != Code::Refused {
        return Err(error.into());
    }
    // The mark is also refused if the run has gone on, but then this attempt's report is ignored.
    if step.assignment.task.attempts.is_committed || error.refused_call() == Some(position_of_mark)
    {
        return Err(Setback::Final(REPLY_LOST.to_owned()));
    }
    Ok(Outcome::Refused(encode_value(&StoredRefusal(error))?))
}

#[derive(Serialize, Deserialize)]
struct StoredRefusal(#[serde(with = "ErrorFields")] Error);

pub(super) fn decode_refusal(encoded: &[u8]) -> Result<Error> {
    decode(encoded).map(|StoredRefusal(error)| error)
}

async fn attempt_saga<S>(sagas: &Sagas, input: S, step: StepCx) -> Attempted
where
    S: SagaDefinition<Output: Serialize>,
{
    let saga = if let Some(started) = sagas.with_key(step.key()).await?.first() {
        sagas.run::<S>(started.id)
    } else {
        check_key_is_kept(&step, KEY_LIFETIME, WallTime::default())?;
        sagas.start_once(step.key(), input).await?
    };
    match saga.wait().await? {
        Saga::Completed(output) => stored(encode_value(&output)),
        Saga::Compensated { cause, .. } => Ok(Outcome::Rejected(shortened(&cause))),
        Saga::Stuck { hint, .. } => Err(Setback::Lasting(format!("the saga is stuck: {hint}"))),
        Saga::Abandoned => {
            let error = "the saga was abandoned; use `workflow skip` or `workflow abandon`";
            Err(Setback::Final(error.to_owned()))
        }
    }
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        const OF_FAULTY_CODE: [Code; 8] = [
            Code::Forbidden,
            Code::InvalidArgument,
            Code::KeyReused,
            Code::Panicked,
            Code::TooLarge,
            Code::Undecodable,
            Code::UnknownOperation,
            Code::WrongProtocol,
        ];
        if error.code() == Code::AlreadyAnswered {
            Self::Final(REPLY_LOST.to_owned())
        } else if OF_FAULTY_CODE.contains(&error.code()) {
            Self::Lasting(error.to_string())
        } else {
            Self::Passing(error.to_string())
        }
    }
}
