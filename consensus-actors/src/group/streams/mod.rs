//! Streams of events and of the answers to a query.
//!
//! A stream has a [`Reader`] for each group. The reader catches up by linearizable queries. Then it
//! takes what the replica publishes in the group's [`Feed`](feed::Feed), on its own thread. If it
//! falls behind the feed, it goes back to queries. So nothing is queued for a slow subscriber. The
//! reader of a remote client asks the connected node, which runs a reader for it. When keys move,
//! their reader is replaced by readers of the new owners, which go on at its place.
//!
//! A *place* says how far a stream has got in one group. For events it is a revision, and for the
//! answers to a query an index of the log.

mod budget;
pub(crate) mod cursor;
mod eventual_watch;
pub(crate) mod feed;
pub(crate) mod reader;
pub(crate) mod short_places;
pub(super) mod watches;

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use consensus_core::replica::Versions;
use consensus_core::{
    effects::{Item, Start},
    internal::{split_table, users_key},
    replica::with_key_of,
    spans::{Span, SpanMap},
};
use serde::{Deserialize, Serialize};

use self::{
    budget::{Budget, HELD_BYTES_MAX, PAGES_AT_ONCE},
    cursor::{Cursor, Places},
    reader::Reader,
    short_places::ShortPlaces,
};
use super::calls::{node_request::NodeRequest, pending_call::CallSink};
use crate::base::{
    error::{Code, Error, Result},
    runtime::try_join_all,
};

/// What a stream follows in a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Topic {
    /// The events of a stored key, or of all keys. Places are revisions.
    Events(Option<String>),
    /// The answers to a query. Places are indexes.
    Answers(Bytes),
    /// In the request of a remote client: the events of all keys of a span.
    Within(Span),
}

impl Topic {
    /// Returns the key, if the topic is about the state of a single key.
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
    /// How many bytes of items the stream may hold. Only simulations lower it.
    pub(crate) held_bytes_max: usize,
}

impl Plan {
    pub(crate) fn new(groups: Vec<Arc<dyn CallSink>>, topic: Topic) -> Self {
        Self { groups, topic, cursor: None, start: Start::Now, held_bytes_max: HELD_BYTES_MAX }
    }

    /// Begins the stream. The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn open(
        self,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<Subscription>> + Send>> {
        Box::pin(self.subscribe())
    }

    /// Opens the stream's readers at the cursor, or at `start` without one. Fails if the groups
    /// offer no streams to this caller, or if the cursor is that of another stream.
    async fn subscribe(self) -> Result<Subscription> {
        let key = self.topic.key();
        // A remote client with a key trusts no single node, but a stream would come from just one.
        let has_streams = |sink: &Arc<dyn CallSink>| {
            if sink.is_eventual() {
                return matches!(self.topic, Topic::Answers(_));
            }
            sink.group().is_some() || sink.remote().is_some_and(|remote| !remote.has_key)
        };
        if !self.groups.first().is_some_and(has_streams) {
            return Err(without_streams(self.groups.iter().any(|sink| sink.is_eventual())));
        }
        if self.cursor.as_ref().is_some_and(|cursor| !cursor.fits(&self.groups, key.as_deref())) {
            return Err(cursor::foreign_cursor());
        }
        let budget = Budget::new(self.held_bytes_max);
        let readers = self.open_readers(&budget).await?;
        let remote_version = self.remote_version().await;
        let Self { groups, topic, cursor, .. } = self;
        // Only the group's answer tells whether the cursor is from its namesake in another cluster.
        if cursor.as_ref().is_some_and(|cursor| cursor.has_other_origin(readers[0].reader.origin)) {
            return Err(cursor::foreign_cursor());
        }
        let mut stream = Subscription {
            table: groups[0].table().filter(|_| !matches!(topic, Topic::Answers(_))),
            groups,
            topic,
            key,
            readers,
            turn: 0,
            has_failed: false,
            budget,
            remote_version,
            has_short_cursors: false,
        };
        // Short cursors have hashes in place of the bounds between spans. The stream gives them out
        // only if every node can find those bounds again.
        match cursor.map(|cursor| cursor.places) {
            Some(Places::Short(_)) => stream.has_short_cursors = true,
            // An earlier release has not recorded its merges, so no region may know these bounds.
            Some(long) if long.has_bounds() => stream.shorten_cursors_if_possible(),
            Some(Places::Long(_)) | None => stream.has_short_cursors = stream.are_bounds_recorded(),
        }
        Ok(stream)
    }

    /// Cuts the keys at the bounds of regions and of the cursor, and opens a reader for each piece,
    /// because a reader follows one region from one place. Each slot notes the number of its root,
    /// under which later cursors list the reader's place.
    async fn open_readers(&self, budget: &Arc<Budget>) -> Result<Vec<Slot>> {
        let mut openings = Vec::new();
        for (root, group) in self.groups.iter().enumerate() {
            let starts = match &self.cursor {
                Some(cursor) => {
                    let places = cursor.places.of_root(root, group).await?;
                    places.parts().map(|(span, place)| (span, Start::After(*place))).collect()
                }
                None => vec![(Span::default(), self.start)],
            };
            for (span, start) in starts {
                let topic = self.topic.clone();
                let opening =
                    Reader::open_all(Arc::clone(group), topic, span, start, Arc::clone(budget));
                openings.push(async move { Ok((root, opening.await?)) });
            }
        }
        let mut slots = Vec::new();
        for (root, readers) in try_join_all::<_, Error>(openings).await? {
            slots.extend(readers.into_iter().map(|reader| Slot { root, reader, successors: None }));
        }
        Ok(slots)
    }

    /// Asks the node of a remote client for a family's version of the framework. Returns `None` for
    /// any other stream, and if the node fails to answer or is too old to know the question. The
    /// version tells whether a stream of all keys may use short cursors and ask for short answers.
    async fn remote_version(&self) -> Option<u32> {
        let first = &self.groups[0];
        let follows_all_keys = matches!(self.topic, Topic::Events(None));
        if first.remote().is_none() || !follows_all_keys {
            return None;
        }
        NodeRequest::FrameworkVersion.call(Arc::clone(first)).await.ok()
    }
}

pub(crate) fn without_streams(is_eventual: bool) -> Error {
    let message = if is_eventual {
        "an eventual group has no events; watch a query instead"
    } else {
        "under pbft, streams are read on a node or over HTTP; repeat a query instead"
    };
    Error::new(Code::WrongProtocol, message)
}

/// A stream of any type.
pub(crate) struct Subscription {
    groups: Vec<Arc<dyn CallSink>>,
    topic: Topic,
    key: Option<Vec<u8>>,
    /// In a keyspace: the table whose events are wanted. Its groups have one list for all tables.
    table: Option<&'static str>,
    readers: Vec<Slot>,
    /// The reader that was polled last. They take turns.
    turn: usize,
    has_failed: bool,
    budget: Arc<Budget>,
    /// In a remote client: the version of the framework that the family used when the stream began.
    remote_version: Option<u32>,
    /// Whether every node can read a short cursor of this stream, and can find its bounds.
    has_short_cursors: bool,
}

/// One reader of a stream.
struct Slot {
    /// The index of the reader's root in [`Subscription::groups`].
    root: usize,
    reader: Reader,
    /// After the reader has failed: the readers that replace it, or its error.
    successors: Option<Successors>,
}

type Successors = std::pin::Pin<Box<dyn Future<Output = Result<Vec<Reader>>> + Send>>;

impl Subscription {
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.topic, Topic::Answers(_))
    }

    /// Returns the key of an event's state, as the program knows it.
    pub(crate) fn key_of(&self, event: &Item) -> String {
        users_key(&event.key_text(), self.table.is_some()).to_owned()
    }

    fn is_of_other_table(&self, event: &Item) -> bool {
        self.table.is_some_and(|table| split_table(&event.key_text()).0 != table)
    }

    /// Returns the place after the last item that was returned.
    pub(crate) fn cursor(&self) -> Cursor {
        let id = cursor::stream_id(&*self.groups[0], self.key.as_deref());
        Cursor::new(id, self.readers[0].reader.origin, self.places())
    }

    /// Returns how far each reader has got, for a cursor. The long form spells out the bounds
    /// between the readers' spans, which can be as long as keys. The short form has their hashes,
    /// so it is used only if there are several readers and every node can find their bounds again.
    fn places(&self) -> Places {
        // A place between two events of one revision needs a bound that no region has recorded.
        let is_within_revision = |slot: &Slot| slot.reader.next_of_revision().is_some();
        let uses_short_form = self.readers.len() > 1
            && self.has_short_cursors
            && !self.readers.iter().any(is_within_revision);
        if uses_short_form {
            let mut roots = vec![ShortPlaces::default(); self.groups.len()];
            for Slot { root, reader, .. } in &self.readers {
                roots[*root].push(&reader.part.span.start, reader.place());
            }
            return Places::Short(roots);
        }
        let mut roots = vec![SpanMap::new(0); self.groups.len()];
        for slot in &self.readers {
            slot.reader.note_places(&mut roots[slot.root]);
        }
        Places::Long(roots)
    }

    /// Returns whether all regions record the bounds that merges remove. They do so only when all
    /// members run a release that reads short cursors. Without that record, the hashes in a short
    /// cursor could not be resolved after a merge.
    fn are_bounds_recorded(&self) -> bool {
        self.readers.iter().all(|slot| {
            let version = match slot.reader.part.sink.group() {
                Some(hosted) => Some(hosted.status.versions().framework),
                None => self.remote_version,
            };
            version.is_some_and(|version| Versions::of_framework(version).records_former_bounds())
        })
    }

    /// Changes to short cursors once each reader begins where a region does. Every node can find
    /// such bounds again from their hashes.
    fn shorten_cursors_if_possible(&mut self) {
        if !self.has_short_cursors && self.are_bounds_recorded() {
            self.has_short_cursors =
                self.readers.iter().all(|slot| slot.reader.part.begins_region());
        }
    }

    /// Polls the reader whose turn it is. If its keys have moved, readers of the new owners take
    /// its slot, and the first of them is polled. `Ok(None)` is a notice of progress.
    fn poll_reader(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>>> {
        // The release that records former bounds is also the first to give short answers.
        let node_gives_short_answers = self
            .remote_version
            .is_some_and(|version| Versions::of_framework(version).records_former_bounds());
        loop {
            // All readers of a remote client wait for their node at once. If they are many, a full
            // page for each would exceed the stream's memory budget.
            let has_many_readers = self.readers.len() > PAGES_AT_ONCE;
            let slot = &mut self.readers[self.turn];
            slot.reader.wants_short_answers = has_many_readers && node_gives_short_answers;
            if let Some(opening) = &mut slot.successors {
                let successors = ready!(opening.as_mut().poll(cx))?;
                self.replace_reader(successors);
                // This round may end before it has polled them all.
                cx.waker().wake_by_ref();
                continue;
            }
            match ready!(slot.reader.poll(cx)) {
                Ok(next) => return Poll::Ready(Ok(next)),
                // Unless the keys have moved, `opening` above fails with this error.
                Err(error) => self.open_successors(error),
            }
        }
    }

    /// Begins to open readers that go on where the reader whose turn it is has failed. The opening
    /// fails with `error` unless the reader's keys have moved. It is stored in the slot, where
    /// `poll_reader` drives it and then replaces the reader.
    fn open_successors(&mut self, error: Error) {
        let slot = &mut self.readers[self.turn];
        let part = slot.reader.part.clone();
        let opening = Reader::open_all(
            Arc::clone(&self.groups[slot.root]),
            self.topic.clone(),
            part.span.clone(),
            Start::After(slot.reader.place()),
            Arc::clone(&self.budget),
        );
        slot.successors = Some(Box::pin(async move {
            // This refreshes the routes, in which the opening then finds the new owners.
            part.recover(error, 0).await?;
            opening.await
        }));
    }

    /// Replaces the reader whose turn it is, and whose keys have moved, by the readers of the new
    /// owners. They take its position, so that the readers stay in the order of their spans.
    fn replace_reader(&mut self, mut successors: Vec<Reader>) {
        let failed = &self.readers[self.turn];
        let root = failed.root;
        // A watch must not repeat its last answer only because the key has moved.
        for successor in &mut successors {
            successor.last_answer = failed.reader.last_answer;
        }
        let slots = successors.into_iter().map(|reader| Slot { root, reader, successors: None });
        self.readers.splice(self.turn..=self.turn, slots);
    }

    /// Removes each reader whose span the reader before it can take over, as after a merge.
    fn join_neighbours(&mut self) {
        self.readers.dedup_by(|next, previous| {
            let are_both_reading = previous.successors.is_none() && next.successors.is_none();
            are_both_reading && previous.reader.join(&next.reader)
        });
    }

    /// Returns the next item of any reader. They take turns, so that a busy group starves no other.
    /// `Ok(None)` is a periodic notice of progress, at which the cursor may have advanced without
    /// an item. The stream ends after an error.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Option<Item>>>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        let was_spent = self.budget.is_spent();
        for _ in 0..self.readers.len() {
            self.turn = (self.turn + 1) % self.readers.len();
            while let Poll::Ready(next) = self.poll_reader(cx) {
                if matches!(&next, Ok(Some(event)) if self.is_of_other_table(event)) {
                    continue;
                }
                let is_progress_notice = matches!(next, Ok(None));
                if is_progress_notice {
                    // The notice of the first reader stands for all groups.
                    if self.turn != 0 {
                        continue;
                    }
                    // The notice also serves as the timer for keeping readers few and cursors
                    // small.
                    self.join_neighbours();
                    self.shorten_cursors_if_possible();
                }
                self.has_failed = next.is_err();
                return Poll::Ready(Some(next));
            }
        }
        // Readers that wait for room in the budget leave no waker. If room came free in this round,
        // as when an opening reader drops its page, they must be polled again.
        if was_spent && !self.budget.is_spent() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Returns the next item, as [`Self::poll`] does, without notices of progress.
    pub(crate) fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Item>>> {
        loop {
            match ready!(self.poll(cx)) {
                Some(Ok(Some(item))) => return Poll::Ready(Some(Ok(item))),
                Some(Ok(None)) => {}
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}
