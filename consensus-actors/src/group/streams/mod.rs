//! Streams of events and of the answers to a query.
//!
//! A stream has a [`Reader`] for each group. The reader catches up by linearizable queries. Then it
//! takes what the replica publishes in the group's [`Feed`](feed::Feed), on its own thread. If it
//! falls behind the feed, it goes back to queries. So nothing is queued for a slow subscriber. The
//! reader of a remote client asks the connected node, which runs a reader for it. When keys move, their
//! reader is replaced by readers of the new owners, which go on at its place.

pub(crate) mod cursor;
pub(crate) mod feed;
pub(crate) mod reader;
pub(super) mod watches;

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use consensus_core::{
    effects::{Item, Start},
    ranges::{Span, SpanMap},
    replica::with_key_of,
};
use serde::{Deserialize, Serialize};

use self::{cursor::Cursor, reader::Reader};
use super::calls::pending_call::CallSink;
use crate::base::{
    error::{Code, Error, Result},
    runtime::join_all,
};

/// What a stream follows in a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Topic {
    /// The events of a key, or of all keys. Places are revisions.
    Events(Option<String>),
    /// The answers to a query. Places are indexes.
    Answers(Bytes),
    /// In the request of a remote client: the events of all keys of a span.
    Within(Span),
}

impl Topic {
    fn key(&self) -> Option<Vec<u8>> {
        match self {
            Self::Events(key) => key.clone().map(String::into_bytes),
            Self::Answers(query) => with_key_of(query, <[u8]>::to_vec),
            Self::Within(_) => None,
        }
    }
}

/// A stream that has not begun.
pub(crate) struct Plan {
    pub(crate) groups: Vec<Arc<dyn CallSink>>,
    pub(crate) topic: Topic,
    pub(crate) cursor: Option<Cursor>,
    /// Where it begins without a cursor.
    pub(crate) start: Start,
}

impl Plan {
    pub(crate) fn new(groups: Vec<Arc<dyn CallSink>>, topic: Topic) -> Self {
        Self { groups, topic, cursor: None, start: Start::Now }
    }

    /// The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn open(
        self,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<Subscription>> + Send>> {
        Box::pin(async move {
            let Self { groups, topic, cursor, start } = self;
            let (key, mut opening, mut readers) = (topic.key(), Vec::new(), Vec::new());
            if !groups
                .first()
                .is_some_and(|it| it.group().is_some() || it.remote().is_some_and(|it| !it.has_key))
            {
                return Err(without_streams());
            }
            if cursor.as_ref().is_some_and(|it| !it.fits(&groups, key.as_deref())) {
                return Err(cursor::foreign_cursor());
            }
            for (root, group) in groups.iter().enumerate() {
                let starts = match &cursor {
                    Some(it) => it.revisions[root]
                        .parts()
                        .map(|(span, it)| (span, Start::After(*it)))
                        .collect(),
                    None => vec![(Span::default(), start)],
                };
                for (span, start) in starts {
                    let opened = Reader::open_all(Arc::clone(group), topic.clone(), span, start);
                    opening.push(async move { (root, opened.await) });
                }
            }
            for (root, opened) in join_all(opening.into_iter()).await {
                readers.extend(opened?.into_iter().map(|reader| Slot {
                    root,
                    reader,
                    successors: None,
                }));
            }
            if cursor.is_some_and(|it| it.has_other_origin(readers[0].reader.origin)) {
                return Err(cursor::foreign_cursor());
            }
            Ok(Subscription { groups, topic, key, readers, turn: 0, has_failed: false })
        })
    }
}

pub(crate) fn without_streams() -> Error {
    let message = "an eventual group has no streams, and under pbft they are read on a node or over \
                   HTTP; repeat a query instead";
    Error::new(Code::WrongProtocol, message)
}

/// A stream of any type.
pub(crate) struct Subscription {
    groups: Vec<Arc<dyn CallSink>>,
    topic: Topic,
    key: Option<Vec<u8>>,
    readers: Vec<Slot>,
    /// The reader that was polled last. They take turns.
    turn: usize,
    has_failed: bool,
}

struct Slot {
    /// The place of the reader's root among the groups.
    root: usize,
    reader: Reader,
    /// After the reader has failed: the readers that replace it, or its error.
    successors: Option<Successors>,
}

type Successors = std::pin::Pin<Box<dyn Future<Output = Result<Vec<Reader>>> + Send>>;

impl Subscription {
    /// Returns the place after the last item that was returned.
    pub(crate) fn cursor(&self) -> Cursor {
        let mut places = vec![SpanMap::new(0); self.groups.len()];
        self.readers.iter().for_each(|it| it.reader.note_places(&mut places[it.root]));
        Cursor::new(
            cursor::stream_id(&*self.groups[0], self.key.as_deref()),
            self.readers[0].reader.origin,
            places,
        )
    }

    /// Polls the reader whose turn it is.
    fn poll_reader(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>>> {
        loop {
            let Slot { root, reader, successors } = &mut self.readers[self.turn];
            if let Some(successors) = successors {
                let (root, mut new) = (*root, ready!(successors.as_mut().poll(cx))?);
                new.iter_mut().for_each(|it| it.last_answer = reader.last_answer);
                self.readers.splice(
                    self.turn..=self.turn,
                    new.into_iter().map(|reader| Slot { root, reader, successors: None }),
                );
                // This round may end before it has polled them all.
                cx.waker().wake_by_ref();
                continue;
            }
            let error = match ready!(reader.poll(cx)) {
                Ok(next) => return Poll::Ready(Ok(next)),
                Err(error) => error,
            };
            let part = reader.part.clone();
            let open = Reader::open_all(
                Arc::clone(&self.groups[*root]),
                self.topic.clone(),
                part.span.clone(),
                Start::After(reader.place()),
            );
            *successors = Some(Box::pin(async move {
                part.recover(error, 0).await?;
                open.await
            }));
        }
    }

    /// Returns the next item; `Ok(None)` is a notice of progress. The stream ends after an error.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Option<Item>>>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        for _ in 0..self.readers.len() {
            self.turn = (self.turn + 1) % self.readers.len();
            while let Poll::Ready(next) = self.poll_reader(cx) {
                // One notice stands for all groups.
                if self.turn == 0 || !matches!(next, Ok(None)) {
                    self.has_failed = next.is_err();
                    if matches!(next, Ok(None)) {
                        self.readers.dedup_by(|next, it| {
                            it.successors.is_none()
                                && next.successors.is_none()
                                && it.reader.join(&next.reader)
                        });
                    }
                    return Poll::Ready(Some(next));
                }
            }
        }
        Poll::Pending
    }

    /// Returns the next item, as [`Self::poll`] does, without notices of progress.
    pub(crate) fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Item>>> {
        loop {
            let Some(next) = ready!(self.poll(cx)) else { return Poll::Ready(None) };
            if let Some(next) = next.transpose() {
                return Poll::Ready(Some(next));
            }
        }
    }
}
