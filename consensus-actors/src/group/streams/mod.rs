//! Streams of events and of the answers to a query.
//!
//! A stream has a [`Reader`] for each group. The reader catches up by linearizable queries. Then it
//! takes what the replica publishes in the group's [`Feed`](feed::Feed), on its own thread. If it
//! falls behind the feed, it goes back to queries. So nothing is queued for a slow subscriber. The
//! reader of a remote client asks the connected node, which runs a reader for it.

pub(crate) mod cursor;
pub(crate) mod feed;
pub(crate) mod reader;
pub(super) mod watches;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use consensus_core::{
    GroupId,
    effects::{Item, Start},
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
            let first = self.groups.first().and_then(|it| match it.remote() {
                Some(remote) => (!remote.has_key).then(|| GroupId::named(&remote.name)),
                None => Some(it.group()?.id),
            });
            let first = first.ok_or_else(without_streams)?;
            let starts = match &self.cursor {
                Some(cursor) => cursor.starts(first, self.groups.len())?,
                None => vec![self.start; self.groups.len()],
            };
            let mut opening = Vec::new();
            for (group, start) in self.groups.into_iter().zip(starts) {
                opening.push(Reader::open(group, self.topic.clone(), start));
            }
            let readers: Vec<Reader> =
                join_all(opening.into_iter()).await.into_iter().collect::<Result<_>>()?;
            if self.cursor.is_some_and(|it| it.has_other_origin(readers[0].origin)) {
                return Err(cursor::foreign_cursor());
            }
            Ok(Subscription { first, readers, turn: 0, has_failed: false })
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
    first: GroupId,
    readers: Vec<Reader>,
    /// The reader that was polled last. They take turns.
    turn: usize,
    has_failed: bool,
}

impl Subscription {
    /// Returns the place after the last item that was returned.
    pub(crate) fn cursor(&self) -> Cursor {
        Cursor::new(
            self.first,
            self.readers[0].origin,
            self.readers.iter().map(Reader::place).collect(),
        )
    }

    /// Returns the next item; `Ok(None)` is a notice of progress. The stream ends after an error.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Option<Item>>>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        for _ in 0..self.readers.len() {
            self.turn = (self.turn + 1) % self.readers.len();
            while let Poll::Ready(next) = self.readers[self.turn].poll(cx) {
                // One notice stands for all groups.
                if self.turn == 0 || !matches!(next, Ok(None)) {
                    self.has_failed = next.is_err();
                    return Poll::Ready(Some(next));
                }
            }
        }
        Poll::Pending
    }

    /// Returns the next item, as [`Self::poll`] does, without notices of progress.
    pub(crate) fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Item>>> {
        loop {
            let Some(next) = std::task::ready!(self.poll(cx)) else { return Poll::Ready(None) };
            if let Some(next) = next.transpose() {
                return Poll::Ready(Some(next));
            }
        }
    }
}
