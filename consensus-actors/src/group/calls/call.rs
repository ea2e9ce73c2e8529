//! A call before it is sent: its deadline, the freshness that it requires, and whether its caller
//! wants a commit token.

use std::{
    fmt,
    future::IntoFuture,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    CommitToken, GroupId, Outcome, ReadLevel, StateMachine,
    client::{Answered, Ask, CallError},
    effects::{EffectCommand, EffectQuery},
    eventual::SessionToken,
    internal::is_encoded_error,
};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::{fence::Fence, step_keys::StepKey};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::{
        calls::{
            encoding::{command_request, decode, idempotency_key},
            pending_call::{CallSink, PendingCall},
            session::Past,
            source::Source,
        },
        eventual::request::EventualOptions,
    },
    telemetry::trace::Parent,
};

/// The encoded reply to a call, and the commit token of the state that it comes from.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) reply: Bytes,
    pub(crate) token: Option<CommitToken>,
    /// The token of an eventual group, which has no commit tokens.
    pub(crate) session: Option<Arc<SessionToken>>,
}

impl Answer {
    /// Converts the result of a call to `group` into the answer for its caller.
    pub(crate) fn from_result(
        result: std::result::Result<Answered, CallError>,
        group: GroupId,
        name: &str,
    ) -> Result<Self> {
        let Answered { reply, index } = result.map_err(|error| Error::of_call(&error, name))?;
        Ok(Self { reply, token: index.map(|index| CommitToken::new(group, index)), session: None })
    }

    /// Returns the token for the next call of a session, under any protocol.
    pub(crate) fn session_token(&self) -> Option<Arc<SessionToken>> {
        self.session.clone().or_else(|| Some(Arc::new(self.token?.into())))
    }
}

/// Returns whether a call failed because no leader was known.
pub(crate) fn lacks_leader(result: &std::result::Result<Answered, CallError>) -> bool {
    let unanswered = CallError::Deadline { leader: None, outcome: Outcome::NotApplied };
    result.as_ref().is_err_and(|error| *error == unanswered)
}

/// Refuses the commit token of another group, because its index has no meaning in this group.
pub(crate) fn check_token(token: Option<CommitToken>, group: GroupId, name: &str) -> Result {
    if token.is_none_or(|token| token.group() == group) {
        return Ok(());
    }
    let message = format!(
        "the commit token is of another group than {name:?}; read after a token that came with an \
         answer of {name:?}"
    );
    Err(Error::new(Code::ForeignToken, message))
}

/// The options that a caller sets for a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallOptions {
    pub(crate) eventual: EventualOptions,
    pub(crate) deadline: Option<Duration>,
    pub(crate) consistency: Option<ReadConsistency>,
}

/// The freshness that a caller requires of a query's answer. It overrides the level that the query
/// declares.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadConsistency {
    At(ReadLevel),
    After(CommitToken),
}

impl ReadConsistency {
    /// Changes the level of a query. Returns the commit token, if any. The receiver of the call
    /// must check that the token belongs to its group.
    pub(crate) fn apply(self, ask: &mut Ask) -> Option<CommitToken> {
        let (wanted, after) = match self {
            Self::At(level) => (level, None),
            Self::After(token) => (ReadLevel::After { index: token.index() }, Some(token)),
        };
        if let Ask::Query { level, .. } = ask {
            *level = wanted;
        }
        after
    }
}

/// Marker for the [`Call`] of a command.
#[derive(Debug)]
pub enum Writes {}

/// Marker for the [`Call`] of a query, which has options for its level, such as [`Call::stale`].
#[derive(Debug)]
pub enum Reads {}

/// Marker for the [`Call`] of a `#[command(tx)]`, which can be part of a transaction.
#[derive(Debug)]
pub enum Transacts {}

/// Marker for the [`Call`] of a `#[command(tx)]` that returns a `Result`. An error refuses the
/// transaction that the call is part of.
#[derive(Debug)]
pub enum MayRefuse {}

/// Marker for the [`Call`] of a `#[procedure]`, which can end a transaction. `K` is [`MayRefuse`] if
/// it returns a `Result`, and otherwise [`Transacts`].
#[derive(Debug)]
pub struct Procedure<K>(PhantomData<K>);

/// A marker for the [`Call`] of a command.
pub trait Changes {}

impl Changes for Writes {}
impl Changes for Transacts {}
impl Changes for MayRefuse {}
impl<K> Changes for Procedure<K> {}

/// A marker for a [`Call`] that can be part of a transaction: a query, or a `#[command(tx)]`.
#[diagnostic::on_unimplemented(
    message = "this command cannot be part of a transaction",
    label = "a plain `#[command]`",
    note = "mark its method `#[command(tx)]`: a transaction then tries it on a copy of the state, \
    and locks what it uses",
    note = "a `#[procedure]` is the last call of its transaction: add it with `.then(..)`"
)]
pub trait InTransaction<R> {
    /// What a committed transaction returns for the call.
    type Output;

    /// Returns the output for a reply; `None` if the reply refuses the transaction.
    fn output(reply: R) -> Option<Self::Output>;
}

impl<R> InTransaction<R> for Reads {
    type Output = R;

    fn output(reply: R) -> Option<R> {
        Some(reply)
    }
}

impl<R> InTransaction<R> for Transacts {
    type Output = R;

    fn output(reply: R) -> Option<R> {
        Some(reply)
    }
}

impl<T, E> InTransaction<std::result::Result<T, E>> for MayRefuse {
    type Output = T;

    fn output(reply: std::result::Result<T, E>) -> Option<T> {
        reply.ok()
    }
}

/// A call that has not been sent. `.await` sends it.
#[must_use = "a call does nothing until it is awaited"]
pub struct Call<R, K = Writes> {
    sink: Arc<dyn CallSink>,
    ask: Result<Ask>,
    options: CallOptions,
    /// Whether the command may share an entry of the log with others, if only its reply is needed.
    may_batch: bool,
    reply: PhantomData<fn() -> (R, K)>,
}

impl<R, K> Call<R, K> {
    pub(crate) fn new(sink: Arc<dyn CallSink>, ask: Result<Ask>) -> Self {
        Self { sink, ask, options: CallOptions::default(), may_batch: false, reply: PhantomData }
    }

    pub(crate) fn of_effect_command(sink: Arc<dyn CallSink>, command: &EffectCommand) -> Self {
        Self::new(sink, Ok(Ask::Command(command.to_request())))
    }

    pub(crate) fn of_effect_query(sink: Arc<dyn CallSink>, query: &EffectQuery) -> Self {
        Self::new(
            sink,
            Ok(Ask::Query { query: query.to_request(), level: ReadLevel::Linearizable }),
        )
    }

    /// Puts the operation, with the key of its state, into a request of the framework.
    pub(crate) fn wrapped<T, L>(self, wrap: impl FnOnce(Bytes) -> Bytes) -> Call<T, L> {
        let mut ask = self.ask.map(|ask| self.sink.address(ask));
        if let Ok(
            Ask::Command(operation)
            | Ask::Keyed { command: operation, .. }
            | Ask::Query { query: operation, .. },
        ) = &mut ask
        {
            *operation = wrap(operation.clone());
        }
        let sink = Arc::clone(self.sink.state().map_or(&self.sink, |(_, group)| group));
        Call { options: self.options, ..Call::new(sink, ask) }
    }

    /// Creates the call of a command.
    pub(crate) fn of_command<S: StateMachine>(
        sink: Arc<dyn CallSink>,
        command: &S::Command,
    ) -> Self {
        Self { may_batch: S::may_batch(command), ..Self::new(sink, command_request(command)) }
    }

    fn with<T>(mut self, value: Result<T>, set: impl FnOnce(&mut CallOptions, T)) -> Self {
        match value {
            Ok(value) => set(&mut self.options, value),
            // The first error is reported.
            Err(error) => self.ask = self.ask.and(Err(error)),
        }
        self
    }

    /// Sets the time that the call may take: a `Duration`, or text such as `"250ms"`, `"2s"`,
    /// `"1m"`.
    ///
    /// If there is no reply by then, the call fails. The error says whether a command may have been
    /// applied.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        self.with(deadline.into_duration(), |options, deadline| options.deadline = Some(deadline))
    }

    pub(crate) fn with_deadline(mut self, deadline: Option<Duration>) -> Self {
        self.options.deadline = deadline;
        self
    }

    pub(crate) fn with_consistency(self, consistency: Option<ReadConsistency>) -> Self {
        self.with(Ok(consistency), |options, consistency| options.consistency = consistency)
    }

    pub(crate) fn with_eventual(mut self, set: impl FnOnce(&mut EventualOptions)) -> Self {
        set(&mut self.options.eventual);
        self
    }

    pub(crate) fn in_session(self, past: &Arc<Past>) -> Self {
        Self { sink: past.attach(self.sink), ..self }
    }

    /// Requests a commit token with the reply. A read [`after`](Call::after) this token, on any
    /// node, sees the effect of the command. After the token of a query, a read sees at least what
    /// the query saw.
    pub fn token(self) -> WithToken<R, K> {
        WithToken { call: self }
    }

    /// Returns the receiver of the call, and the encoded operation.
    pub(crate) fn target(&self) -> (&dyn CallSink, &[u8]) {
        (&*self.sink, self.ask.as_ref().map_or(&[], |ask| super::encoding::operation(ask)))
    }

    /// Returns the receiver of the call, and the request.
    pub(crate) fn into_parts(self) -> (Arc<dyn CallSink>, Result<Ask>) {
        (self.sink, self.ask)
    }

    /// Gives the command an idempotency key, if the step of a saga sends it.
    #[inline]
    fn add_step_key(&mut self) -> Option<Box<StepKey>> {
        match StepKey::add_to(self.ask.as_mut().ok()?, &*self.sink) {
            Ok(key) => key.inspect(|_| self.may_batch = false),
            Err(error) => {
                self.ask = Err(error);
                None
            }
        }
    }

    /// Sends the call. Returns the channel for the answer, whose commit token no other command has.
    pub(crate) fn send(self) -> Result<oneshot::Receiver<Result<Answer>>> {
        self.send_as(false)
    }

    pub(crate) fn send_as(self, may_batch: bool) -> Result<oneshot::Receiver<Result<Answer>>> {
        let Self {
            sink, ask, options: CallOptions { mut eventual, deadline, consistency }, ..
        } = self;
        let mut ask = ask?;
        eventual.has_read_level = matches!(consistency, Some(ReadConsistency::At(_)));
        let after = consistency.and_then(|consistency| consistency.apply(&mut ask));
        let (answer, answered) = oneshot::channel();
        let call = PendingCall {
            ask,
            after,
            eventual,
            may_batch,
            source: Source::current(),
            fence: Fence::current(),
            age_ms: 0,
            deadline,
            answer: super::pending_call::Responder::new(answer),
            parent: Parent::current(),
        };
        #[cfg(feature = "simulation")]
        let answered = super::simulated::send(sink, call, answered);
        #[cfg(not(feature = "simulation"))]
        sink.accept(call);
        Ok(answered)
    }

    /// Sends the call. With `may_batch`, other commands may have the same commit token.
    pub(crate) async fn answer_as(self, may_batch: bool) -> Result<Answer> {
        await_answer(self.send_as(may_batch)?).await
    }

    /// Sends a call of the program that wants a token. In the step of a saga, it gets a key.
    pub(crate) async fn answer_with_token(mut self) -> Result<Answer> {
        let step_key = self.add_step_key();
        let answer = self.encoded_answer().await?;
        if let Some(key) = step_key {
            key.note_reply(is_encoded_error(&answer.reply));
        }
        Ok(answer)
    }

    /// Sends a call of the framework, and returns the encoded reply.
    pub(crate) async fn encoded_answer(self) -> Result<Answer> {
        await_answer(self.send()?).await
    }
}

#[cfg(feature = "workflows")]
impl<R, K> Call<R, K> {
    /// Returns the request, or why it cannot be sent.
    pub(crate) fn ask(&self) -> Result<&Ask> {
        self.ask.as_ref().map_err(Error::clone)
    }

    pub(crate) fn with_ask(self, ask: Result<Ask>) -> Self {
        Self { ask, ..self }
    }

    pub(crate) fn own_deadline(&self) -> Option<Duration> {
        self.options.deadline
    }

    /// Returns the same call for a caller that reads only the encoded reply.
    pub(crate) fn retyped(self) -> Call<()> {
        let Self { sink, ask, options, may_batch, .. } = self;
        Call { sink, ask, options, may_batch, reply: PhantomData }
    }
}

impl<R, K: Changes> Call<R, K> {
    /// Applies the command once for a key that the caller chooses, such as `"order-17"`. A call
    /// that repeats the key within the group's `idempotency_key_lifetime` gets the first reply.
    ///
    /// The same key with another command is refused, with
    /// [`Code::KeyReused`](crate::Code::KeyReused).
    pub fn key(mut self, key: impl AsRef<str>) -> Self {
        self.ask = self.ask.and_then(|ask| match ask {
            Ask::Command(command) | Ask::Keyed { command, .. } => {
                Ok(Ask::Keyed { key: idempotency_key(key.as_ref())?, command })
            }
            Ask::Query { .. } | Ask::Admin(_) => {
                let message = "only a command takes an idempotency key; leave it out";
                Err(Error::invalid(message))
            }
        });
        self
    }
}

impl<R> Call<R, Reads> {
    /// Requires an answer that sees every command that was answered anywhere before the call. This
    /// overrides the level that the query declares.
    pub fn linearizable(self) -> Self {
        self.with_consistency(Some(ReadConsistency::At(ReadLevel::Linearizable)))
    }

    /// Requires an answer that sees every command that was answered anywhere before the call,
    /// provided that the members' clocks differ in rate by no more than the setting `clock_drift`.
    /// This lets the leader answer without contacting other nodes. If it cannot, the query is
    /// linearizable.
    ///
    /// If the group's members use no leases, the call is refused, with
    /// [`Code::NoLeases`](crate::Code::NoLeases).
    pub fn lease(self) -> Self {
        self.with_consistency(Some(ReadConsistency::At(ReadLevel::Lease)))
    }

    /// Accepts an answer from a state that is up to `max_lag` old: a `Duration`, or text such as
    /// `"250ms"`.
    ///
    /// The called node answers at once from its own state if it can prove, by its own clock, that
    /// this state includes everything that was answered anywhere more than `max_lag` ago. Otherwise
    /// it asks the leader, as for a linearizable query. Without a leader the call fails at its
    /// deadline, with [`Code::TooStale`](crate::Code::TooStale).
    pub fn stale(self, max_lag: impl IntoDuration) -> Self {
        let max_lag = max_lag.into_duration();
        self.with(max_lag, |options, max_lag| {
            options.consistency = Some(ReadConsistency::At(ReadLevel::Stale { max_lag }));
        })
    }

    /// Requires an answer that sees the effect of a command, identified by the commit token that
    /// came with its reply. The called node waits until it has applied the command. It contacts no
    /// other node.
    ///
    /// A token of another group is refused, with [`Code::ForeignToken`](crate::Code::ForeignToken).
    /// If the node does not apply the command in time, the call fails with
    /// [`Code::Behind`](crate::Code::Behind).
    pub fn after(self, token: CommitToken) -> Self {
        self.with_consistency(Some(ReadConsistency::After(token)))
    }
}

impl<R, K> fmt::Debug for Call<R, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("options", &self.options).finish_non_exhaustive()
    }
}

impl<R: DeserializeOwned + Send + 'static, K: 'static> IntoFuture for Call<R, K> {
    type Output = Result<R>;
    type IntoFuture = Calling<R, K>;

    fn into_future(self) -> Calling<R, K> {
        Calling { call: Some(self), answered: None, step_key: None }
    }
}

/// The future of a call. The first poll sends the call. The output is the reply.
#[must_use = "a call does nothing until it is awaited"]
pub struct Calling<R, K = Writes> {
    call: Option<Call<R, K>>,
    /// The channel for the answer, once the call is sent.
    answered: Option<oneshot::Receiver<Result<Answer>>>,
    step_key: Option<Box<StepKey>>,
}

impl<R, K> fmt::Debug for Calling<R, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calling").field("call", &self.call).finish_non_exhaustive()
    }
}

impl<R: DeserializeOwned, K> Future for Calling<R, K> {
    type Output = Result<R>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<R>> {
        if let Some(mut call) = self.call.take() {
            self.step_key = call.add_step_key();
            let may_batch = call.may_batch;
            match call.send_as(may_batch) {
                Ok(answered) => self.answered = Some(answered),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        let answered = self.answered.as_mut().expect("a future is not polled once it is ready");
        let answer = ready!(Pin::new(answered).poll(cx));
        let answer = answer.unwrap_or_else(|_| Err(Error::stopping(Outcome::Unknown)));
        if let Some(key) = self.step_key.take()
            && let Ok(answer) = &answer
        {
            key.note_reply(is_encoded_error(&answer.reply));
        }
        Poll::Ready(answer.and_then(|answer| decode(&answer.reply)))
    }
}

/// A call that also returns a commit token. `.await` sends it and returns the reply and the token.
#[must_use = "a call does nothing until it is awaited"]
#[derive(Debug)]
pub struct WithToken<R, K = Writes> {
    call: Call<R, K>,
}

impl<R: DeserializeOwned + Send + 'static, K: 'static> IntoFuture for WithToken<R, K> {
    type Output = Result<(R, CommitToken)>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Answer { reply, token, .. } = self.call.answer_with_token().await?;
            Ok((decode(&reply)?, token.ok_or_else(Error::without_token)?))
        })
    }
}

/// Waits for the answer to a call.
pub(crate) async fn await_answer(answered: oneshot::Receiver<Result<Answer>>) -> Result<Answer> {
    answered.await.unwrap_or_else(|_| Err(Error::stopping(Outcome::Unknown)))
}
