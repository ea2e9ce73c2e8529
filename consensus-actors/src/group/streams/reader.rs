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
};

use super::{
    Topic,
    cursor::foreign_cursor,
    feed::{Follower, News, PROGRESS_EVERY},
    watches::{SPACING, answer_item},
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{call::Call, node_request::NodeRequest, pending_call::CallSink},
};

/// How long a stream waits for a leader.
const DEADLINE: Duration = Duration::from_secs(10);

type PageFuture = Pin<Box<dyn Future<Output = Result<EventPage>> + Send>>;

pub(crate) struct Reader {
    group: Arc<dyn CallSink>,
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
    /// The request that is sent when they are used up.
    request: Option<PageFuture>,
    /// The hash of the last answer of a watch.
    last_answer: Option<u64>,
}

impl Reader {
    pub(super) async fn open(group: Arc<dyn CallSink>, topic: Topic, start: Start) -> Result<Self> {
        let follower =
            group.group().map(|it| Follower::new(Arc::clone(&it.status), &topic)).transpose()?;
        let mut reader = Self {
            group,
            topic,
            follower,
            origin: 0,
            after: 0,
            items: VecDeque::new(),
            upto: 0,
            request: None,
            last_answer: None,
        };
        let page = reader.query(start).await?;
        (reader.origin, reader.after) = (page.origin, page.after);
        reader.add(page);
        Ok(reader)
    }

    /// Answers [`NodeRequest::Next`].
    pub(crate) async fn next_page(
        group: Arc<dyn CallSink>,
        topic: Topic,
        after: u64,
        last_answer: Option<u64>,
    ) -> Result<EventPage> {
        if last_answer.is_some() {
            tokio::time::sleep(SPACING).await;
        }
        let mut reader =
            Self { last_answer, ..Self::open(group, topic, Start::After(after)).await? };
        let (mut items, mut bytes) = (Vec::new(), 0);
        while let Some(item) = poll_fn(|cx| reader.poll(cx)).await? {
            bytes += item.size();
            items.push(item);
            if reader.items.is_empty() || bytes >= PAGE_LIMIT.bytes {
                break;
            }
        }
        Ok(EventPage { origin: reader.origin, after, items, upto: reader.place(), has_more: false })
    }

    /// Returns the place up to which all items were returned.
    pub(super) fn place(&self) -> u64 {
        if self.items.is_empty() { self.upto } else { self.after }
    }

    /// Returns the next item; `None` is a notice of progress.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>>> {
        loop {
            while let Some(item) = self.items.pop_front() {
                self.after = item.revision();
                let hash = matches!(self.topic, Topic::Answers(_))
                    .then(|| twox_hash::XxHash3_64::oneshot(item.value()));
                if hash.is_none() || std::mem::replace(&mut self.last_answer, hash) != hash {
                    return Poll::Ready(Ok(Some(item)));
                }
            }
            self.after = self.upto;
            if let Some(request) = &mut self.request {
                let page = ready!(request.as_mut().poll(cx))?;
                self.add(page);
                if self.follower.is_none() && self.items.is_empty() {
                    return Poll::Ready(Ok(None));
                }
                continue;
            }
            let Some(follower) = &mut self.follower else {
                let next = NodeRequest::Next {
                    topic: self.topic.clone(),
                    after: self.after,
                    last_answer: self.last_answer,
                };
                self.request = Some(Box::pin(
                    next.call(Arc::clone(&self.group))
                        .deadline(PROGRESS_EVERY + DEADLINE)
                        .into_future(),
                ));
                continue;
            };
            match ready!(follower.poll(self.after, &mut self.items, cx.waker()))? {
                News::Items { upto } => self.upto = upto,
                News::Behind => self.request = Some(self.query(Start::After(self.after))),
                News::Progress => {
                    // A node that is cut off must not look like one of a quiet group.
                    if !follower.status.has_caught_up() || follower.status.byzantine().is_some() {
                        self.request = Some(self.query(Start::After(self.after)));
                    }
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }

    fn add(&mut self, page: EventPage) {
        (self.items, self.upto) = (page.items.into(), page.upto);
        self.request = page.has_more.then(|| self.query(Start::After(page.upto)));
    }

    /// Returns a linearizable query for the next page. It is sent when it is polled.
    fn query(&self, start: Start) -> PageFuture {
        let group = Arc::clone(&self.group);
        match self.topic.clone() {
            Topic::Events(key) => Box::pin(async move {
                let page =
                    Call::<EventPage>::of_effect_query(group, &EffectQuery::Events { key, start })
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
                   `.cursor()`, or take its header Event-Cursor, and go on from there";
    Error::new(Code::CursorTooOld, message)
}
