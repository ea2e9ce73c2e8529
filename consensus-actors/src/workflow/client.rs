//! How Rust code starts and steers runs: through a client, or through the messages of a command.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    commands::{Command, Query, Receipt, Refusal},
    definition::{Signal, SignalType, Workflow, encode_input},
    history::Ending,
    limits::encode_value,
    progress::Shown,
    questions::{Asking, Question},
    runs::{BulkOrder, Runs, query, wait_for_end},
    state::{BY_STATUS, BY_VERSION, Run, RunCommand},
    view::{Description, Status, Summary},
};
use crate::{
    base::error::{Error, Result},
    group::calls::{
        call::{Call, MayRefuse, Reads},
        encoding::{decode, encode},
    },
    replicated::{TypedClient, client::Client, family::Family, lookup::Lookup},
};

/// The client of one run: `refunds.at("order-17")`.
///
/// The calls `start`, `signal` and `cancel` can be parts of a transaction.
pub struct RunClient<W: Workflow>(Client<Run<W>>);

impl<W: Workflow> Clone for RunClient<W> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<W: Workflow> From<Client<Run<W>>> for RunClient<W> {
    fn from(client: Client<Run<W>>) -> Self {
        Self(client)
    }
}

impl<W: Workflow> TypedClient<Run<W>> for RunClient<W> {
    fn untyped(client: &Self) -> &Client<Run<W>> {
        &client.0
    }
}

impl<W: Workflow> RunClient<W> {
    /// Starts the run. A repeat with the same input changes nothing, and another input is refused.
    pub fn start(&self, input: W) -> Call<Result<Receipt, Refusal>, MayRefuse> {
        self.send(encode_input(&input).map(Command::start))
    }

    /// Sends a signal, which the run keeps until it receives it. The reply is [`Receipt::Kept`]
    /// before the run's start, and [`Receipt::Ignored`] after its end. Add [`key`](Call::key) if
    /// you may repeat the call.
    pub fn signal<T: Serialize + DeserializeOwned>(
        &self,
        signal: Signal<T>,
        value: T,
    ) -> Call<Result<Receipt, Refusal>, MayRefuse> {
        let name = signal.name.to_owned();
        let value =
            encode_value(&value).and_then(|value| check_signal(W::SIGNALS, &name, value, false));
        self.send(value.map(|value| Command::Signal { name, value }))
    }

    /// Sends a question, and waits until the function answers it.
    pub fn ask<T: Serialize + DeserializeOwned, A>(
        &self,
        question: Question<T, A>,
        value: T,
    ) -> Asking<A> {
        let name = question.signal.name.to_owned();
        let value =
            encode_value(&value).and_then(|value| check_signal(W::SIGNALS, &name, value, true));
        let call = self.send(value.map(|value| Command::Ask { name, value }));
        Asking { run: self.0.sink(), call, answer: PhantomData }
    }

    /// Returns what the function has last passed to [`Flow::show`](super::Flow::show), if anything.
    pub fn progress<T: DeserializeOwned>(&self) -> Call<Option<Shown<T>>, Reads> {
        query(&self.0.sink(), &Query::Progress {})
    }

    /// Lets the run begin no attempt and no operation until [`resume`](Self::resume). The result of a
    /// running attempt counts, and its children go on.
    pub fn pause(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Pause {}))
    }

    /// Lets a paused run go on.
    pub fn resume(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Resume {}))
    }

    /// Lets the run's present wait, or else its next operation, return
    /// [`Stop::Cancelled`](super::Stop::Cancelled). An open step gets no further attempt.
    pub fn cancel(&self) -> Call<Result<Receipt, Refusal>, MayRefuse> {
        self.send(Ok(Command::Cancel {}))
    }

    /// Cancels a restored run without letting it catch up with the old cluster. Its clean-up then
    /// knows only the operations in the backup.
    pub fn cancel_now(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::CancelNow {}))
    }

    /// Repeats the open operations now, with the same idempotency keys. A failed run goes on from the
    /// operations that have made it fail.
    pub fn retry(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Retry { force: false }))
    }

    /// Also repeats a stuck operation that may then take effect twice. Check its receiver first.
    pub fn force_retry(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Retry { force: true }))
    }

    /// Gives a failing step or a stuck or held operation this result, instead of carrying it out.
    /// If the run is stuck on the signal at this position, it drops that and waits for the next one.
    pub fn skip(&self, position: usize, result: &impl Serialize) -> Call<Result<Receipt, Refusal>> {
        let json = serde_json::to_string(result)
            .map_err(|error| Error::invalid(format!("the result is not JSON: {error}")));
        self.send(json.map(|result| Command::Skip { position, result }))
    }

    /// Ends the run at once, without any clean-up. An attempt that has begun may still take effect.
    pub fn abandon(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Abandon { keep_for: W::KEEP_FOR }))
    }

    /// Lets a run go on that is held after a restore.
    pub fn release(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Release { force: false }))
    }

    /// Also releases a run whose idempotency keys may have expired, or that is cancelled and must
    /// catch up. Check its receivers first.
    pub fn force_release(&self) -> Call<Result<Receipt, Refusal>> {
        self.send(Ok(Command::Release { force: true }))
    }

    /// Returns what the run does; `None` if the key has no run.
    pub fn summary(&self) -> Call<Option<Summary>, Reads> {
        query(&self.0.sink(), &Query::Summary {})
    }

    /// Returns the run with its history; `None` if the key has no run.
    pub fn describe(&self) -> Call<Option<Description>, Reads> {
        query(&self.0.sink(), &Query::Describe {})
    }

    /// Waits until the run has ended, also while it is stuck. Dropping the future does not affect
    /// the run.
    ///
    /// # Errors
    /// [`Code::UnknownRun`](crate::Code::UnknownRun), and the errors of a [watch](Call::watch).
    /// You can then wait again.
    pub async fn wait(&self) -> Result<Ending<W::Output>> {
        wait_for_end(&self.0.sink()).await?.try_map(|output| decode(&output))
    }

    fn send<R, K>(&self, command: Result<Command>) -> Call<R, K> {
        match command {
            Ok(command) => Call::of_command::<Run<W>>(self.0.sink(), &RunCommand::new(command)),
            Err(error) => self.0.start(Err(error)),
        }
    }
}

/// Refuses a value that the workflow could not read as the signal of this name.
fn check_signal(
    declared: &[SignalType],
    name: &str,
    value: Bytes,
    is_question: bool,
) -> Result<Bytes> {
    let Some(signal) = declared.iter().find(|signal| signal.name == name) else { return Ok(value) };
    let checked = match signal.answer {
        Some(_) if !is_question => Err("it is a question".to_owned()),
        None if is_question => Err("it is no question".to_owned()),
        Some(_) | None => (signal.check)(&value),
    };
    checked.map(|()| value).map_err(|error| {
        let message = format!(
            "the workflow cannot read this as its signal {name:?}; see its `SIGNALS`: {error}"
        );
        Error::invalid(message)
    })
}

impl<W: Workflow> Family<Run<W>> {
    /// Finds runs by their status: `refunds.by_status().equal(Status::Stuck).keys()`.
    pub fn by_status(&self) -> Lookup<Run<W>, Status> {
        Lookup::new(self, BY_STATUS)
    }

    /// Finds unfinished runs by their [`Flow::version`](super::Flow::version).
    pub fn by_version(&self) -> Lookup<Run<W>, u32> {
        Lookup::new(self, BY_VERSION)
    }

    /// Releases all runs that are held after a restore, and returns their number. Those that need
    /// [`force_release`](RunClient::force_release) stay held.
    ///
    /// # Errors
    /// Those of any call. Some runs may have been released, so call it again.
    pub async fn release_all(&self) -> Result<usize> {
        Runs::of_family(self).order_all(BulkOrder::ReleaseHeld).await
    }

    /// Retries all stuck runs, and returns their number. Those that need
    /// [`force_retry`](RunClient::force_retry) stay stuck.
    ///
    /// # Errors
    /// Those of any call. Some runs may have been retried, so call it again.
    pub async fn retry_all(&self) -> Result<usize> {
        Runs::of_family(self).order_all(BulkOrder::RetryStuck).await
    }

    /// Does the same for all failed runs.
    ///
    /// # Errors
    /// Those of [`retry_all`](Self::retry_all).
    pub async fn retry_all_failed(&self) -> Result<usize> {
        Runs::of_family(self).order_all(BulkOrder::RetryFailed).await
    }

    /// Pauses all runs that are under way, and returns their number. Later runs are not paused.
    ///
    /// # Errors
    /// Those of any call. Some runs may have been paused, so call it again.
    pub async fn pause_all(&self) -> Result<usize> {
        Runs::of_family(self).order_all(BulkOrder::Pause).await
    }

    /// Resumes all paused runs, and returns their number.
    ///
    /// # Errors
    /// Those of any call. Some runs may have been resumed, so call it again.
    pub async fn resume_all(&self) -> Result<usize> {
        Runs::of_family(self).order_all(BulkOrder::Resume).await
    }
}

/// The message that starts a run: `cx.send(REFUNDS.at(order), Start(refund))`.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "it only wraps the input")]
pub struct Start<W>(pub W);

/// The message that cancels a run: `cx.send(REFUNDS.at(order), Cancel)`.
#[derive(Clone, Copy, Debug)]
pub struct Cancel;

/// The message that signals a run: `cx.send(REFUNDS.at(order), APPROVAL.with(true))`.
#[derive(Clone, Debug)]
pub struct SignalMessage<T>(Signal<T>, T);

impl<T> Signal<T> {
    /// Returns the message with which a command sends this signal.
    pub fn with(self, value: T) -> SignalMessage<T> {
        SignalMessage(self, value)
    }
}

/// `cx.send` documents this panic.
const MUST_BE_ENCODABLE: &str = "a message must be encodable in 1 MiB";

impl<W: Workflow> From<Start<W>> for RunCommand<W> {
    fn from(Start(input): Start<W>) -> Self {
        Self::new(Command::start(encode(&input).expect(MUST_BE_ENCODABLE)))
    }
}

impl<W> From<Cancel> for RunCommand<W> {
    fn from(_: Cancel) -> Self {
        Self::new(Command::Cancel {})
    }
}

impl<W, T: Serialize + DeserializeOwned> From<SignalMessage<T>> for RunCommand<W> {
    fn from(SignalMessage(signal, value): SignalMessage<T>) -> Self {
        let value = encode(&value).expect(MUST_BE_ENCODABLE);
        Self::new(Command::Signal { name: signal.name.to_owned(), value })
    }
}
