//! The typed streams of events and of answers.

use std::{
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use consensus_core::{
    StateMachine, WallTime,
    effects::{Emits, Item, Kind, Start},
};
use futures_core::Stream;
use serde::de::DeserializeOwned;

use super::{KeyedState, TypedClient, family::Family};
use crate::{
    base::error::Result,
    group::{
        calls::{
            call::{Call, Reads},
            encoding::{decode, operation},
        },
        streams::{
            Plan, Subscription, Topic,
            cursor::{Cursor, with_cursor},
        },
    },
};

/// An event, or the notice that a state was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event<T> {
    /// The key of the state; empty outside of families.
    pub key: String,
    /// The time of the command that has emitted it.
    pub time: WallTime,
    /// The event; `None` if the state was deleted.
    pub value: Option<T>,
}

/// Gives the client of a state with `#[replica(events = ..)]` the method `events`.
pub trait HasEvents<S: Emits> {
    /// Subscribes to the events of this state.
    fn events(&self) -> Subscribing<S::Event>;
}

impl<S: Emits + StateMachine, C: TypedClient<S>> HasEvents<S> for C {
    fn events(&self) -> Subscribing<S::Event> {
        let sink = C::untyped(self).sink();
        let plan = match sink.state() {
            Some((key, group)) => {
                Plan::new(vec![Arc::clone(group)], Topic::Events(Some(key.to_owned())))
            }
            None => Plan::new(vec![sink], Topic::Events(None)),
        };
        Subscribing(plan, PhantomData)
    }
}

impl<S: KeyedState + Emits> Family<S> {
    /// Subscribes to the events of all keys. Those of each key come in order.
    pub fn events(&self) -> Subscribing<S::Event> {
        Subscribing(Plan::new(self.sinks(), Topic::Events(None)), PhantomData)
    }
}

/// A subscription that has not begun. `.await` returns the [`Events`] from now on.
#[must_use = "a subscription begins when it is awaited"]
pub struct Subscribing<T>(pub(crate) Plan, PhantomData<fn() -> T>);

impl<T> Subscribing<T> {
    /// Begins after a cursor. It fails with [`Code::CursorTooOld`](crate::Code::CursorTooOld) if
    /// later events are no longer retained.
    pub fn after(mut self, cursor: Cursor) -> Self {
        self.0.cursor = Some(cursor);
        self
    }

    /// Begins at the oldest retained event, unless there is a cursor.
    pub fn oldest(mut self) -> Self {
        self.0.start = Start::Oldest;
        self
    }
}

impl<T: 'static> IntoFuture for Subscribing<T> {
    type Output = Result<Events<T>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(Events(self.0.open().await?, PhantomData)) })
    }
}

/// A stream of events. It ends with an error if its node stops or has no leader, or if it falls
/// behind the retained events.
pub struct Events<T>(Subscription, PhantomData<fn() -> T>);

impl<T: DeserializeOwned> Events<T> {
    /// Waits for the next event. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// The reason why the stream ends. Later calls return `None`.
    pub async fn try_next(&mut self) -> Result<Option<Event<T>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// Returns the place after the last event that was returned.
    pub fn cursor(&self) -> Cursor {
        self.0.cursor()
    }
}

impl<T: DeserializeOwned> Stream for Events<T> {
    type Item = Result<Event<T>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(next) = ready!(self.0.poll_item(cx)) else { return Poll::Ready(None) };
        let decode_event = |item: Item| {
            let value = if item.kind() == Kind::Event { Some(decode(item.value())?) } else { None };
            Ok(Event { key: self.0.key_of(&item), time: item.time(), value })
        };
        Poll::Ready(Some(next.and_then(decode_event)))
    }
}

/// A stream of the answers to a query. Each differs from the one before. Answers in between may be
/// skipped. It ends as [`Events`] do.
pub struct Watch<R>(pub(crate) Subscription, PhantomData<fn() -> R>);

impl<R: DeserializeOwned> Watch<R> {
    /// Waits for the next answer. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// The reason why the stream ends. Later calls return `None`.
    pub async fn try_next(&mut self) -> Result<Option<R>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }
}

impl<R: DeserializeOwned> Stream for Watch<R> {
    type Item = Result<R>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<R>>> {
        let Some(next) = ready!(self.0.poll_item(cx)) else { return Poll::Ready(None) };
        Poll::Ready(Some(next.and_then(|answer| decode(answer.value()))))
    }
}

impl<R: DeserializeOwned> Call<R, Reads> {
    /// Returns the answer, and the cursor of the state that gave it. The events after the cursor
    /// are exactly those that the answer does not include.
    ///
    /// # Errors
    /// Those of the query.
    pub async fn cursor(self) -> Result<(R, Cursor)> {
        let (answer, cursor) = with_cursor(self).await?;
        Ok((decode(&answer.reply)?, cursor))
    }

    /// Watches the query. The first answer is a linearizable one, except in an eventual group, where
    /// all answers have the level one.
    ///
    /// # Errors
    /// Those of the query.
    pub async fn watch(self) -> Result<Watch<R>> {
        let subscription = watch_plan(self)?.open().await?;
        Ok(Watch(subscription, PhantomData))
    }
}

/// Returns the plan of a stream of the answers to a query.
pub(crate) fn watch_plan<R, K>(query: Call<R, K>) -> Result<Plan> {
    // Wrapping puts the key of the state into the query, which can then go to the group itself.
    let (group, ask) = query.wrapped::<(), Reads>(|query| query).into_parts();
    let encoded_query = operation(&ask?).to_vec();
    Ok(Plan::new(vec![group], Topic::Answers(encoded_query.into())))
}
