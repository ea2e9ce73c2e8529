//! The program's handlers of messages.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    StateMachine, WallTime,
    effects::{Item, Sink},
    internal::SinkLimits,
    msgpack::read_value,
};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use crate::{
    base::{
        attempt::{Interruption, run_attempt},
        error::{Code, Error, Result},
        runtime::{LocalFuture, spawn_users},
        simulation::as_program,
    },
    group::{
        calls::{encoding::encode, source::Source},
        containment::Lookout,
        delivery::{SinkCall, SinkHandle},
    },
    node::{Node, extensions::lookouts::post_lookout},
    replicated::{Command, Replicated},
};

/// The highest concurrency of a sink. Its replies pass all gates, so this is their only bound.
const CONCURRENCY_MAX: usize = consensus_core::server::Limits::AT_ONCE_MAX;

/// A message to a sink.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Message<M> {
    /// The id, which is unique, also among clusters, and the same in each repeat.
    pub id: String,
    /// The key of the sending state; empty outside of families.
    pub key: String,
    /// The time of the command that has sent it.
    pub time: WallTime,
    /// What the command has sent.
    pub value: M,
}

/// Takes a message and its id, and returns the encoded reply, if the sink has one.
type Handler = Box<dyn Fn(Message<Item>) -> LocalFuture<Result<Option<Bytes>>>>;

/// Makes the handler on the sink's thread.
type NewHandler = Box<dyn FnOnce() -> Handler + Send>;

impl Node {
    /// Adds the handler of a sink: `node.sink(MAIL, async |mail| post(&mail.id, &mail.value).await)`.
    ///
    /// The leader of the sending group calls it for each message at least once, in order for each
    /// sending key. After an error, a panic or the sink's [time limit](Sink::time_limit), the call
    /// is repeated. The handler has a thread of its own, on which calls for different keys run
    /// concurrently.
    ///
    /// # Errors
    /// [`Code::Config`] if the node has a sink of this name, or if the sink's limits are invalid.
    pub fn sink<M: DeserializeOwned>(
        &self,
        sink: Sink<M>,
        handler: impl AsyncFn(Message<M>) -> Result + Send + 'static,
    ) -> Result {
        self.start_sink(sink.name(), SinkLimits::of(&sink), None, erase(handler, |()| Ok(None)))
    }

    /// Adds the handler of a sink that returns a command for the sending state, such as
    /// `Ok(order::Charged { receipt })`.
    ///
    /// The handler is called as that of [`sink`](Self::sink) is, and so at least once. Exactly one
    /// of its replies to a message is applied, before it gets that state's next message. The command
    /// may be `internal`. If it returns an `Err` or panics, it becomes a dead letter.
    ///
    /// # Errors
    /// Those of [`sink`](Self::sink).
    pub fn sink_with_reply<M: DeserializeOwned, R: Command>(
        &self,
        sink: Sink<M>,
        handler: impl AsyncFn(Message<M>) -> Result<R> + Send + 'static,
    ) -> Result {
        let handler = erase(handler, |reply: R| {
            let command: <R::State as StateMachine>::Command = reply.into();
            encode(&command).map(Some)
        });
        let replies_to = <R::State as Replicated>::NAME;
        self.start_sink(sink.name(), SinkLimits::of(&sink), Some(replies_to), handler)
    }

    fn start_sink(
        &self,
        name: &str,
        limits: SinkLimits,
        replies_to: Option<&'static str>,
        new_handler: NewHandler,
    ) -> Result {
        let SinkLimits { time, concurrency, .. } = limits;
        if time.is_zero() || !(1..=CONCURRENCY_MAX).contains(&concurrency) {
            let message = format!(
                "the sink {name:?} has a time limit of {time:?} and a concurrency of \
                 {concurrency}; give it a time above zero, and 1 to {CONCURRENCY_MAX} calls"
            );
            return Err(Error::new(Code::Config, message));
        }
        let (calls, received) = mpsc::unbounded_channel();
        self.shared.groups.add_sink(name, SinkHandle { calls, concurrency, replies_to })?;
        let lookout = post_lookout(&self.shared, format!("the sink {name:?}"), None);
        let run =
            move || -> LocalFuture<()> { Box::pin(serve(new_handler(), received, time, lookout)) };
        Ok(self.shared.surroundings.platform.run_on_own_thread("consensus-sink", Box::new(run))?)
    }
}

/// Hides the types of a handler's messages and replies.
fn erase<M: DeserializeOwned, R: 'static>(
    handler: impl AsyncFn(Message<M>) -> Result<R> + Send + 'static,
    encode_reply: fn(R) -> Result<Option<Bytes>>,
) -> NewHandler {
    Box::new(move || -> Handler {
        let handler = Rc::new(handler);
        Box::new(move |Message { id, key, time, value: item }| {
            let handler = Rc::clone(&handler);
            Box::pin(async move {
                let value = read_value(item.value()).map_err(|error| undecodable(&error))?;
                let reply = handler(Message { id, key, time, value }).await?;
                encode_reply(reply)
            })
        })
    })
}

/// Starts a task for each call of a sink, until the node stops.
async fn serve(
    handler: Handler,
    mut calls: mpsc::UnboundedReceiver<SinkCall>,
    limit: Duration,
    lookout: Lookout,
) {
    while let Some(SinkCall { id, message, key, result }) = calls.recv().await {
        let message = Message { id: id.clone(), key, time: message.time(), value: message };
        let handling = as_program("sink", Source::Sink.scope(handler(message)));
        let lookout = lookout.clone();
        spawn_users(async move {
            let handled = match lookout.run(&id, limit, run_attempt(handling, limit)).await {
                Ok(Ok(handled)) => handled,
                Ok(Err(interruption)) => Err(explain(&interruption)),
                Err(culprit) => {
                    Err(Error::new(Code::Quarantined, format!("the message {id} waits: {culprit}")))
                }
            };
            result.send(handled).ok();
        });
    }
}

fn undecodable(reason: &dyn std::fmt::Display) -> Error {
    let message = format!(
        "the sink cannot decode the message: {reason}; give it a type that also reads the \
         messages of earlier releases"
    );
    Error::new(Code::Undecodable, message)
}

fn explain(interruption: &Interruption) -> Error {
    match interruption {
        Interruption::Panicked(_) => Error::application("the handler has panicked"),
        Interruption::TimedOut(limit) => {
            let message = format!(
                "the handler took over {limit:?}; if it needs that, set `Sink::time_limit`"
            );
            Error::new(Code::Deadline, message).having(consensus_core::Outcome::Unknown)
        }
    }
}
