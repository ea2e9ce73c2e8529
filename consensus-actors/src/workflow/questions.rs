//! Signals with a reply. `answers.rs` has the replicated side.

use std::{fmt, marker::PhantomData, pin::Pin, sync::Arc};

use consensus_core::Outcome;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    answers::{GivenAnswer, QuestionStatus},
    commands::{Query, Receipt, Reply},
    definition::{AnswerType, Signal, SignalType},
    flow::Flow,
    limits::encode_value,
    runs::{query, unknown_run},
    values::read_stored,
};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::calls::{call::Call, encoding::decode, pending_call::CallSink},
    schema::{
        EventType, Schemas,
        deterministic::{Deterministic, SeenTypes},
    },
};

/// A signal with the value `T`, to which the run answers with an `A`:
/// `const MOVE: Question<Address, bool> = Question::named("move");`.
///
/// [`Flow::receive`] and [`Flow::select`] give the value together with an [`Asker`].
#[derive(Debug)]
pub struct Question<T, A> {
    pub(super) signal: Signal<T>,
    answer: PhantomData<fn() -> A>,
}

impl<T, A> Clone for Question<T, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T, A> Copy for Question<T, A> {}

impl<T, A> Question<T, A>
where
    T: Serialize + DeserializeOwned + Deterministic,
    A: Serialize + DeserializeOwned,
{
    /// Names the question. No signal of the workflow may have the same name.
    ///
    /// # Panics
    /// If the name is longer than 64 bytes.
    pub const fn named(name: &'static str) -> Self {
        Self { signal: Signal::named(name), answer: PhantomData }
    }

    /// Returns the question as an item of [`Workflow::SIGNALS`](super::Workflow::SIGNALS).
    pub const fn declared(self) -> SignalType {
        let answer = AnswerType { value: EventType::of::<A>(), schema: Schemas::of_type::<A> };
        SignalType { answer: Some(answer), ..self.signal.declared() }
    }
}

impl<T: Serialize + DeserializeOwned, A> From<Question<T, A>> for Signal<(T, Asker<A>)> {
    fn from(question: Question<T, A>) -> Self {
        Self { name: question.signal.name, read: read_stored }
    }
}

/// Stands for the caller of a question, who waits until you pass this to [`Flow::answer`]. To answer
/// after a restart, put it in the input that you give [`Flow::restart`].
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
#[must_use = "the caller waits until `flow.answer` gets this"]
pub struct Asker<A>(u64, #[serde(skip)] PhantomData<fn(A)>);

impl<A> Clone for Asker<A> {
    fn clone(&self) -> Self {
        Self(self.0, PhantomData)
    }
}

impl<A> fmt::Debug for Asker<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Asker").field(&self.0).finish()
    }
}

impl<A> Deterministic for Asker<A> {
    fn may_differ(_: &mut SeenTypes) -> bool {
        false
    }
}

impl Flow {
    /// Answers a question. The caller gets the answer once the function has reached its next operation
    /// or its end. It is no operation, so you can add it without a new version.
    pub fn answer<A: Serialize + DeserializeOwned>(&mut self, asker: Asker<A>, answer: A) {
        self.replay.say(|said| {
            said.answers.push((asker.0, encode_value(&answer)?));
            Ok(())
        });
    }
}

/// A question that has not been sent. `.await` sends it, and waits for the answer without a time limit.
///
/// # Errors
/// [`Code::UnknownRun`] if the run is not under way, or ends without an answer. Also the errors of any
/// call and of a watch. If you may ask again after those, add [`key`](Self::key).
#[must_use = "a question is sent once this is awaited"]
pub struct Asking<A> {
    pub(super) run: Arc<dyn CallSink>,
    pub(super) call: Call<Reply>,
    pub(super) answer: PhantomData<fn() -> A>,
}

impl<A> Asking<A> {
    /// Sets an idempotency key. A repeat with that key asks nothing, and gets the same answer.
    pub fn key(self, key: impl AsRef<str>) -> Self {
        Self { call: self.call.key(key), ..self }
    }

    /// Sets the [deadline](Call::deadline) for sending the question.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        Self { call: self.call.deadline(deadline), ..self }
    }
}

impl<A: DeserializeOwned + 'static> IntoFuture for Asking<A> {
    type Output = Result<A>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<A>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { run, call, .. } = self;
        let sending = call.into_future();
        Box::pin(async move {
            let Receipt::Asked(question) = sending.await?? else { return Err(unknown_run()) };
            decode(&wait_for_answer(&run, question).await?.value)
        })
    }
}

/// The question has been sent, so each error has the outcome `unknown`.
pub(super) async fn wait_for_answer(run: &Arc<dyn CallSink>, question: u64) -> Result<GivenAnswer> {
    let wait = async {
        let asking = query::<Option<QuestionStatus>>(run, &Query::EncodedAnswer { question });
        let mut statuses = asking.watch().await?;
        loop {
            let status = statuses.try_next().await?.flatten().ok_or_else(unknown_run)?;
            if let Some(answer) = answer_in(status)? {
                return Ok(answer);
            }
        }
    };
    wait.await.map_err(|error: Error| error.having(Outcome::Unknown))
}

/// Returns `None` while the question is open.
pub(super) fn answer_in(status: QuestionStatus) -> Result<Option<GivenAnswer>> {
    match status {
        QuestionStatus::Open => Ok(None),
        QuestionStatus::Answered(answer) => Ok(Some(answer)),
        QuestionStatus::Unanswered => {
            let message = "the run has ended without answering the question; see `workflow show`";
            Err(Error::new(Code::UnknownRun, message).having(Outcome::Unknown))
        }
        QuestionStatus::Unknown => {
            let message = "the run does not know this question, or has given too many answers since; \
                           see `workflow show`";
            Err(Error::new(Code::AlreadyAnswered, message).having(Outcome::Unknown))
        }
    }
}
