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
    ranges::{Layout, Span, SpanMap},
};

use super::{
    Topic,
    budget::{Budget, Charge, HELD_BYTES_MAX},
    cursor::foreign_cursor,
    feed::{Follower, News, PROGRESS_EVERY},
    watches::{SPACING, answer_item},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        runtime::try_join_all,
    },
    group::calls::{call::Call, node_request::NodeRequest, pending_call::CallSink, router::Part},
};

/// How long a stream waits for a leader.
pub(super) const DEADLINE: Duration = Duration::from_secs(10);

/// An idle reader keeps room for so many items.
const SPARE_SLOTS: usize = 64;

/// The limit for the events in an answer to [`NodeRequest::NextIfShort`].
const SHORT_ANSWER_BYTES: usize = 8 << 10;

type PageFuture = Pin<Box<dyn Future<Output = Result<EventPage>> + Send>>;

pub(crate) struct Reader {
    pub(super) part: Part,
    topic: Topic,
    /// See [`EventPage::origin`].
    pub(super) origin: u32,
    /// `None` in a remote client.
    follower: Option<Follower>,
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
    /// Opens a reader for each region that has a part of a span, in their order.
    pub(super) async fn open_all(
        root: Arc<dyn CallSink>,
        topic: Topic,
        span: Span,
        start: Start,
        budget: Arc<Budget>,
    ) -> Result<Vec<Self>> {
        let (key, mut left, mut readers) = (topic.key(), vec![(span, 0)], Vec::new());
        while let Some((span, repeats)) = left.pop() {
            let span = |layout: Layout| {
                key.as_ref().map_or_else(|| span.clone(), |it| Span::at(layout.position(it)))
            };
            let parts = Part::find(&root, &span).await?;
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
                    Some(Self { divide_at: Some(at), .. }) => {
                        let halves = [part.span.below(&at), part.span.from(&at)];
                        left.extend(halves.into_iter().flatten().map(|half| (half, 0)));
                    }
                    Some(reader) => readers.push(reader),
                    None => left.push((part.span, repeats + 1)),
                }
            }
        }
        readers.sort_unstable_by(|a, b| a.part.span.cmp(&b.part.span));
        Ok(readers)
    }

    async fn open(part: Part, topic: Topic, start: Start, budget: &Arc<Budget>) -> Result<Self> {
        let follower = part
            .sink
            .group()
            .map(|it| Follower::new(Arc::clone(&it.status), &topic))
            .transpose()?;
        let mut reader = Self {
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
        let _turn = budget.first_pages.acquire().await;
        let page = reader.query_at_once(start).await?;
        (reader.origin, reader.after) = (page.origin, page.after);
        reader.divide_at.clone_from(&page.divide_at);
        if budget.is_spent() && !page.items.is_empty() {
            // The page is read again when there is room.
            reader.upto = page.after;
            reader.request = Some(match start {
                Start::Oldest => reader.query_oldest_again(page.upto),
                Start::After(_) | Start::Now => reader.query(Start::After(page.after)),
            });
        } else {
            reader.add(page);
        }
        Ok(reader)
    }

    /// Answers [`NodeRequest::Next`].
    pub(crate) async fn next_page(
        part: Part,
        topic: Topic,
        after: u64,
        last_answer: Option<u64>,
    ) -> Result<EventPage> {
        if last_answer.is_some() {
            tokio::time::sleep(SPACING).await;
        }
        let budget = Budget::new(HELD_BYTES_MAX);
        let mut reader = Self::open(part, topic, Start::After(after), &budget).await?;
        reader.last_answer = last_answer;
        let (mut items, mut bytes) = (Vec::new(), 0);
        while let Some(item) = poll_fn(|cx| reader.poll(cx)).await? {
            bytes += item.size();
            items.push(item);
            if reader.items.is_empty()
                || bytes >= PAGE_LIMIT.bytes && reader.next_of_revision().is_none()
            {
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

    /// Answers [`NodeRequest::NextIfShort`].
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

    /// After a merge, events of several keys may share a revision. They are ordered by position.
    pub(super) fn next_of_revision(&self) -> Option<&Item> {
        self.items.front().filter(|it| it.revision() == self.after)
    }

    /// Notes for each position up to which place all items were returned.
    pub(super) fn note_places(&self, places: &mut SpanMap<u64>) {
        if !matches!(self.topic, Topic::Events(None)) {
            return *places = SpanMap::new(self.place());
        }
        places.set(&self.part.span, self.place());
        if let Some(rest) = self
            .next_of_revision()
            .and_then(|it| self.part.span.from(&self.part.layout.position(it.key())))
        {
            places.set(&rest, self.after - 1);
        }
    }

    /// Takes over the span of the next reader, if both are at the same place in the same region.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        let fits = self.items.is_empty()
            && next.items.is_empty()
            && self.upto == next.upto
            && self.part.sink.name() == next.part.sink.name()
            && self.part.span.end.as_ref() == Some(&next.part.span.start);
        if fits {
            self.part.span.end.clone_from(&next.part.span.end);
            self.request = Some(self.query(Start::After(self.upto)));
        }
        fits
    }

    /// Returns the span, if only the events of its keys are wanted.
    fn filter(&self) -> Option<&Span> {
        Some(&self.part.span).filter(|it| matches!(self.topic, Topic::Events(None)) && !it.is_all())
    }

    /// Returns the next item; `None` is a notice of progress.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>>> {
        loop {
            while let Some(item) = self.items.pop_front() {
                self.after = item.revision();
                if self.items.is_empty() {
                    self.charge = None;
                    self.items.shrink_to(SPARE_SLOTS);
                }
                let hash = matches!(self.topic, Topic::Answers(_))
                    .then(|| twox_hash::XxHash3_64::oneshot(item.value()));
                if hash.is_none() || std::mem::replace(&mut self.last_answer, hash) != hash {
                    return Poll::Ready(Ok(Some(item)));
                }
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
                self.add(page);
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
                    if self.filter().is_some() {
                        self.items.retain(|it| self.part.layout.is_in(it.key(), &self.part.span));
                    }
                    self.charge_items();
                }
                News::Behind => self.request = Some(self.query(Start::After(self.after))),
                News::Progress => {
                    // Another node may have answered, with an index that means nothing here.
                    let may_have_missed = follower.status.interferes_by_key
                        && matches!(self.topic, Topic::Answers(_));
                    let checks_replica = follower.status.feed.take_check();
                    // A node that is cut off or behind must not look like one of a quiet group.
                    if may_have_missed
                        || (checks_replica && !KnownBug::StreamTrustsReplica.is_back())
                        || !follower.status.has_caught_up()
                        || follower.status.byzantine().is_some()
                    {
                        self.request = Some(self.query(Start::After(self.after)));
                    }
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }

    fn add(&mut self, page: EventPage) {
        if let Some(follower) = &self.follower {
            follower.on_answer(page.upto);
        }
        (self.items, self.upto) = (page.items.into(), page.upto);
        self.after = self.after.max(page.after);
        self.charge_items();
        self.request = page.has_more.then(|| self.query(Start::After(page.upto)));
    }

    fn charge_items(&mut self) {
        self.charge = Some(self.budget.charge(self.items.iter().map(Item::size).sum()));
    }

    /// Returns the request with which a remote client waits for the next items.
    fn ask_node(&self) -> PageFuture {
        let topic = self.filter().cloned().map_or_else(|| self.topic.clone(), Topic::Within);
        let request = match self.wants_short_answers {
            true => NodeRequest::NextIfShort { topic, after: self.after },
            false => NodeRequest::Next { topic, after: self.after, last_answer: self.last_answer },
        };
        let part = self.part.clone();
        Box::pin(async move {
            part.check().await?;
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

    /// Returns a linearizable query for the next page. It is sent when it is polled.
    fn query_at_once(&self, start: Start) -> PageFuture {
        let (part, span) = (self.part.clone(), self.filter().cloned().unwrap_or_default());
        let group = Arc::clone(&part.sink);
        match self.topic.clone() {
            Topic::Within(_) => unreachable!("only a request has it"),
            Topic::Events(key) => Box::pin(async move {
                part.check().await?;
                let page = Call::<EventPage>::of_effect_query(
                    group,
                    &EffectQuery::Events { key, start }.within(&span),
                )
                .deadline(DEADLINE)
                .await?;
                match start {
                    Start::After(after) if page.after > after => Err(too_old()),
                    Start::After(after) if page.after < after => Err(foreign_cursor()),
                    Start::After(_) | Start::Now | Start::Oldest => Ok(page),
                }
            }),
            Topic::Answers(query) => Box::pin(async move {
                let ask = Ask::Query { query, level: ReadLevel::Linearizable };
                let answer =
                    Call::<()>::new(group, Ok(ask)).deadline(DEADLINE).encoded_answer().await?;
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

fn too_old() -> Error {
    let message = "events after this cursor are no longer retained; read the state by a query with \
                   `.cursor()`, or take its header Event-Cursor, and go on from there; for a whole \
                   family, subscribe without a cursor and then scan";
    Error::new(Code::CursorTooOld, message)
}
