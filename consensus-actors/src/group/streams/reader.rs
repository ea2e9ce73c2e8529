//! Reads one topic of one group: each item once, and in order.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use consensus_core::{
    ReadLevel,
    client::Ask,
    effects::{EffectQuery, EventPage, Item, PAGE_LIMIT, Start},
    sorted,
    spans::{Layout, Span, SpanMap},
};

use super::{
    Topic,
    budget::{Budget, Charge, HELD_BYTES_MAX},
    cursor::foreign_cursor,
    eventual_watch::EventualWatch,
    feed::{Follower, News, PROGRESS_EVERY},
    watches::{SPACING, answer_item},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        runtime::try_join_all,
    },
    group::calls::{
        call::Call, node_request::NodeRequest, pending_call::CallSink, router::Part, source::Source,
    },
};

/// How long a stream waits for a leader.
pub(super) const DEADLINE: Duration = Duration::from_secs(10);

/// An idle reader keeps room for so many items.
const SPARE_SLOTS: usize = 64;

/// The limit for the events in an answer to [`NodeRequest::NextIfShort`].
const SHORT_ANSWER_BYTES: usize = 8 << 10;

type PageFuture = Pin<Box<dyn Future<Output = Result<EventPage>> + Send>>;

/// A span whose owners are still to be asked.
pub(super) struct PendingSpan {
    pub(super) span: Span,
    /// How often that has failed because the routes were outdated.
    pub(super) repeats: u32,
}

impl PendingSpan {
    pub(super) fn new(span: Span) -> Self {
        Self { span, repeats: 0 }
    }
}

/// Reads a topic within one span of one group.
pub(crate) struct Reader {
    pub(super) part: Part,
    topic: Topic,
    /// See [`EventPage::origin`].
    pub(super) origin: u32,
    /// `None` in a remote client, and for an eventual group.
    follower: Option<Follower>,
    /// The source of all pages, if the group is eventual.
    eventual: Option<Arc<EventualWatch>>,
    /// The place of the last item that was returned.
    after: u64,
    /// The items from there up to the place `upto`.
    items: VecDeque<Item>,
    upto: u64,
    budget: Arc<Budget>,
    /// The part of the budget that the items take.
    charge: Option<Charge>,
    /// Whether a remote client waits for so many regions that each answer must be short.
    pub(super) wants_short_answers: bool,
    /// The request that is sent when `items` is empty.
    request: Option<PageFuture>,
    /// The hash of the last answer of a watch.
    pub(super) last_answer: Option<u64>,
    /// See [`EventPage::divide_at`].
    divide_at: Option<String>,
}

impl Reader {
    /// Opens a reader for each region that has a part of a span, and returns them in the order of
    /// their spans. A topic about one key gets only a reader at that key's owner.
    pub(super) async fn open_all(
        root: Arc<dyn CallSink>,
        topic: Topic,
        span: Span,
        start: Start,
        budget: Arc<Budget>,
    ) -> Result<Vec<Self>> {
        let key = topic.key();
        let mut unopened = vec![PendingSpan::new(span)];
        let mut readers = Vec::new();
        while let Some(PendingSpan { span, repeats }) = unopened.pop() {
            let span_for = |layout: Layout| match &key {
                Some(key) => Span::at(layout.position(key)),
                None => span.clone(),
            };
            let parts = Part::find(&root, &span_for).await?;
            // Readers take turns. Without a leader, each turn would last until its deadline, so the
            // first error that new routes cannot mend ends all openings.
            let openings = Vec::from_iter(parts.iter().map(|part| async {
                match Self::open(part.clone(), topic.clone(), start, &budget).await {
                    Ok(reader) => Ok(Some(reader)),
                    Err(error) => part.recover(error, repeats).await.map(|()| None),
                }
            }));
            for (opened, part) in try_join_all(openings).await?.into_iter().zip(parts) {
                match opened {
                    // After a merge, the events on both sides of `bound` may share revisions or be
                    // retained from different ones. Each side then needs its own reader.
                    Some(Self { divide_at: Some(bound), .. }) => {
                        let halves = [part.span.below(&bound), part.span.from(&bound)];
                        unopened.extend(halves.into_iter().flatten().map(PendingSpan::new));
                    }
                    Some(reader) => readers.push(reader),
                    // The keys have moved, so the span is tried again with the new routes.
                    None => unopened.push(PendingSpan { span: part.span, repeats: repeats + 1 }),
                }
            }
        }
        sorted::sort_by(&mut readers, |a, b| a.part.span.cmp(&b.part.span));
        Ok(readers)
    }

    /// Opens the reader of one part, and reads its first page, which fixes the place at which it
    /// begins. On a node, the reader also follows the group's feed for later items. A remote client
    /// has no feed.
    async fn open(part: Part, topic: Topic, start: Start, budget: &Arc<Budget>) -> Result<Self> {
        let follower = match part.sink.group() {
            Some(hosted) => Some(Follower::new(Arc::clone(&hosted.status), &topic)?),
            None => None,
        };
        let eventual = match &topic {
            Topic::Answers(query) if part.sink.is_eventual() => {
                Some(EventualWatch::new(Arc::clone(&part.sink), query.clone()))
            }
            Topic::Answers(_) | Topic::Events(_) | Topic::Within(_) => None,
        };
        let mut reader = Self {
            eventual,
            part,
            divide_at: None,
            topic,
            follower,
            origin: 0,
            after: 0,
            items: VecDeque::new(),
            upto: 0,
            budget: Arc::clone(budget),
            charge: None,
            wants_short_answers: false,
            request: None,
            last_answer: None,
        };
        // Only a few readers fetch a page at a time, which bounds the memory of the stream.
        let _turn = budget.first_pages.acquire().await;
        let page = reader.query_at_once(start).await?;
        reader.origin = page.origin;
        reader.after = page.after;
        reader.divide_at.clone_from(&page.divide_at);
        if budget.is_spent() && !page.items.is_empty() {
            // The stream holds too many bytes, so the page is dropped and read again when there is
            // room.
            reader.upto = page.after;
            reader.request = Some(match start {
                Start::Oldest => reader.query_oldest_again(page.upto),
                Start::After(_) | Start::Now => reader.query(Start::After(page.after)),
            });
        } else {
            reader.take_page(page);
        }
        Ok(reader)
    }

    /// Answers [`NodeRequest::Next`]: waits for the items after a place, for a remote client. The
    /// page is empty if a notice of progress comes first. The node keeps no reader between
    /// requests, so a watch sends `last_answer`, the hash of the answer that it has, in order not
    /// to get that one again.
    pub(crate) async fn next_page(
        part: Part,
        topic: Topic,
        after: u64,
        last_answer: Option<u64>,
    ) -> Result<EventPage> {
        // Each request of a watch runs its query, so these runs are spaced as the replica's are.
        if last_answer.is_some() {
            tokio::time::sleep(SPACING).await;
        }
        let budget = Budget::new(HELD_BYTES_MAX);
        let mut reader = Self::open(part, topic, Start::After(after), &budget).await?;
        reader.last_answer = last_answer;
        let mut items = Vec::new();
        let mut bytes = 0;
        while let Some(item) = poll_fn(|cx| reader.poll(cx)).await? {
            bytes += item.size();
            items.push(item);
            // The next page begins after a revision, so this one must not end within one.
            let is_full = bytes >= PAGE_LIMIT.bytes && reader.next_of_revision().is_none();
            if reader.items.is_empty() || is_full {
                break;
            }
        }
        Ok(EventPage {
            origin: reader.origin,
            after,
            items,
            upto: reader.place(),
            ..EventPage::default()
        })
    }

    /// Answers [`NodeRequest::NextIfShort`]. In place of a long page it only says that there is
    /// more, which the client then reads by a query, within its budget.
    pub(crate) async fn next_short_page(part: Part, topic: Topic, after: u64) -> Result<EventPage> {
        let page = Self::next_page(part, topic, after, None).await?;
        if page.items.iter().map(Item::size).sum::<usize>() <= SHORT_ANSWER_BYTES {
            return Ok(page);
        }
        Ok(EventPage { items: Vec::new(), upto: after, has_more: true, ..page })
    }

    /// Returns the place up to which all items were returned.
    pub(super) fn place(&self) -> u64 {
        if self.items.is_empty() { self.upto } else { self.after }
    }

    /// Returns the next item, if it has the same revision as the last one that was returned.
    ///
    /// After a merge, events of several keys may share a revision. They are ordered by position.
    pub(super) fn next_of_revision(&self) -> Option<&Item> {
        self.items.front().filter(|next| next.revision() == self.after)
    }

    /// Writes this reader's share of a cursor into `places`: for each position of its span, the
    /// place up to which all items were returned.
    pub(super) fn note_places(&self, places: &mut SpanMap<u64>) {
        // A watch or the stream of one key has a single reader, so one place says it all.
        if !matches!(self.topic, Topic::Events(None)) {
            *places = SpanMap::new(self.place());
            return;
        }
        places.set(&self.part.span, self.place());
        let Some(next) = self.next_of_revision() else { return };
        // After a merge, events of several keys may share a revision. This one was returned only
        // for the positions below that of the next item, so the others must resume before it.
        let next_position = self.part.layout.position(next.key());
        if let Some(rest) = self.part.span.from(&next_position) {
            places.set(&rest, self.after - 1);
        }
    }

    /// Takes over the span of the next reader, if both are at the same place in the same region, as
    /// happens after a merge. Returns whether it has done so. The caller then drops `next`, so that
    /// the region is read only once.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        let is_at_same_place =
            self.items.is_empty() && next.items.is_empty() && self.upto == next.upto;
        let is_same_region = self.part.sink.name() == next.part.sink.name();
        let is_adjacent = self.part.span.end.as_ref() == Some(&next.part.span.start);
        let can_join = is_at_same_place && is_same_region && is_adjacent;
        if can_join {
            self.part.span.end.clone_from(&next.part.span.end);
            // A request that is under way covers only the former span.
            self.request = Some(self.query(Start::After(self.upto)));
        }
        can_join
    }

    /// Returns the span, if only the events of its keys are wanted.
    fn span_filter(&self) -> Option<&Span> {
        let span = &self.part.span;
        let needs_filter = matches!(self.topic, Topic::Events(None)) && !span.is_all();
        needs_filter.then_some(span)
    }

    /// Returns the next item; `None` is a notice of progress.
    ///
    /// Items that the reader holds come first, then those of an open request. After that, a reader
    /// on a node follows the feed, and that of a remote client asks its node.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>>> {
        loop {
            if let Some(item) = self.pop_item() {
                return Poll::Ready(Ok(Some(item)));
            }
            self.after = self.upto;
            // Other readers hold items. The stream polls this one again when it has returned those,
            // so no waker is needed. If those readers are still opening, that takes up to `DEADLINE`.
            if self.budget.is_spent() {
                return Poll::Pending;
            }
            if let Some(request) = &mut self.request {
                let page = ready!(request.as_mut().poll(cx))?;
                if page.divide_at.is_some() {
                    // The stream replaces this reader by two, as it does after a split.
                    self.part.report_as_moved()?;
                }
                self.take_page(page);
                // A remote client has no feed, so an empty page is its notice of progress.
                if self.follower.is_none() && self.items.is_empty() {
                    return Poll::Ready(Ok(None));
                }
                continue;
            }
            let Some(follower) = &mut self.follower else {
                self.request = Some(self.ask_node());
                continue;
            };
            match ready!(follower.poll(self.after, &mut self.items, cx.waker()))? {
                News::Items { upto } => {
                    self.upto = upto;
                    // The feed has the events of the whole region, which may exceed this span.
                    if self.span_filter().is_some() {
                        self.items
                            .retain(|event| self.part.layout.is_in(event.key(), &self.part.span));
                    }
                    self.charge_items();
                }
                News::Behind => self.request = Some(self.query(Start::After(self.after))),
                News::Progress => {
                    if must_confirm_progress(follower, &self.topic) {
                        self.request = Some(self.query(Start::After(self.after)));
                    }
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }

    /// Takes the next item that the reader holds. A watch skips answers that equal the one before.
    fn pop_item(&mut self) -> Option<Item> {
        while let Some(item) = self.items.pop_front() {
            self.after = item.revision();
            if self.items.is_empty() {
                // Dropping the charge returns its bytes to the budget, so other readers can go on.
                self.charge = None;
                self.items.shrink_to(SPARE_SLOTS);
            }
            if matches!(self.topic, Topic::Answers(_)) {
                let hash = twox_hash::XxHash3_64::oneshot(item.value());
                if self.last_answer == Some(hash) {
                    continue;
                }
                self.last_answer = Some(hash);
            }
            return Some(item);
        }
        None
    }

    /// Stores the items of a page for `poll` to return, and counts them against the stream's memory
    /// budget. Prepares the query for the next page if there is one.
    fn take_page(&mut self, page: EventPage) {
        if let Some(follower) = &self.follower {
            // The feed checks that this node's replica gets as far as the answer, which shows that
            // the replica is current.
            follower.on_answer(page.upto);
        }
        self.items = page.items.into();
        self.upto = page.upto;
        self.after = self.after.max(page.after);
        self.charge_items();
        self.request = page.has_more.then(|| self.query(Start::After(page.upto)));
    }

    /// Counts the items that the reader holds against the stream's budget.
    fn charge_items(&mut self) {
        self.charge = Some(self.budget.charge(self.items.iter().map(Item::size).sum()));
    }

    /// Returns the request with which a reader without a feed waits for the next items. A stream
    /// with many readers asks for short answers, because full pages for all of them could arrive at
    /// once and exceed its memory budget.
    fn ask_node(&self) -> PageFuture {
        if let Some(watch) = &self.eventual {
            return Box::pin(Arc::clone(watch).next_page(self.last_answer));
        }
        let topic = match self.span_filter() {
            Some(span) => Topic::Within(span.clone()),
            None => self.topic.clone(),
        };
        let request = if self.wants_short_answers {
            NodeRequest::NextIfShort { topic, after: self.after }
        } else {
            NodeRequest::Next { topic, after: self.after, last_answer: self.last_answer }
        };
        let part = self.part.clone();
        Box::pin(async move {
            part.check().await?;
            // In a quiet group, the node answers only at its next notice of progress.
            request.call(part.sink).deadline(PROGRESS_EVERY + DEADLINE).await
        })
    }

    /// Returns a query for the next page, which waits for its turn among the stream's readers.
    fn query(&self, start: Start) -> PageFuture {
        let query = self.query_at_once(start);
        let budget = Arc::clone(&self.budget);
        Box::pin(async move {
            let _turn = budget.later_pages.acquire().await;
            query.await
        })
    }

    /// Returns a query for the oldest events, whose first page ended at `first_upto` and was dropped.
    /// A busy group may no longer retain all of that page. But later events may have happened after
    /// the stream began, so none of them may be skipped.
    fn query_oldest_again(&self, first_upto: u64) -> PageFuture {
        let query = self.query(Start::Oldest);
        Box::pin(async move {
            let page = query.await?;
            if page.after > first_upto { Err(too_old()) } else { Ok(page) }
        })
    }

    /// Returns a query for the next page, which is linearizable unless the group is eventual. Unlike
    /// `query`, it does not wait for a turn among the readers. For a watch, the page has just the
    /// present answer, and its place is the log index of the state that gave it.
    fn query_at_once(&self, start: Start) -> PageFuture {
        if let Some(watch) = &self.eventual {
            return Box::pin(Arc::clone(watch).next_page(None));
        }
        let part = self.part.clone();
        let span = self.span_filter().cloned().unwrap_or_default();
        let group = Arc::clone(&part.sink);
        match self.topic.clone() {
            Topic::Within(_) => unreachable!("only a request has it"),
            Topic::Events(key) => Box::pin(async move {
                part.check().await?;
                let query = EffectQuery::Events { key, start }.within(&span);
                let call = Call::<EventPage>::of_effect_query(group, &query);
                let page = call.deadline(DEADLINE).await?;
                // A page begins later than asked if events were dropped, and earlier if the group
                // has never reached the cursor's revision.
                match start {
                    Start::After(after) if page.after > after => Err(too_old()),
                    Start::After(after) if page.after < after => Err(foreign_cursor()),
                    Start::After(_) | Start::Now | Start::Oldest => Ok(page),
                }
            }),
            Topic::Answers(query) => Box::pin(async move {
                let ask = Ask::Query { query, level: ReadLevel::Linearizable };
                let call = Call::<()>::new(group, Ok(ask)).deadline(DEADLINE);
                // A refusal because of other queries would end the stream.
                let answer = Source::Framework.scope(async { call.encoded_answer().await }).await?;
                let index = answer.token.ok_or_else(Error::without_token)?.index();
                Ok(EventPage {
                    items: vec![answer_item(index, &answer.reply)],
                    upto: index.0,
                    ..EventPage::default()
                })
            }),
        }
    }
}

/// Returns whether a reader that reports progress must also send a query. A node that is cut off or
/// behind must not look like one of a quiet group.
fn must_confirm_progress(follower: &Follower, topic: &Topic) -> bool {
    let status = &follower.status;
    // Another node may have answered, with an index that means nothing here.
    let may_have_missed = status.interferes_by_key && matches!(topic, Topic::Answers(_));
    // In each period, the feed normally picks one stream to check the replica for all.
    let checks_replica = status.feed.take_check();
    may_have_missed
        || (checks_replica && !KnownBug::StreamTrustsReplica.is_back())
        || !status.has_caught_up()
        || status.byzantine().is_some()
}

fn too_old() -> Error {
    let message = "events after this cursor are no longer retained; read the state by a query with \
                   `.cursor()`, or take its header Event-Cursor, and go on from there; for a whole \
                   family, subscribe without a cursor and then scan";
    Error::new(Code::CursorTooOld, message)
}
