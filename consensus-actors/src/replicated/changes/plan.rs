//! Fills a page of a feed from the groups of a family.
//!
//! A *part* is a span of keys with one owner and one place in the cursor. Revisions rise for each key
//! wherever it moves, so the new owner of a span goes on at the same place.

use std::{collections::VecDeque, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    client::CallError,
    effects::EffectQuery,
    internal::stored_key,
    logs::{FeedAnswer, FeedEntry, FeedPage, FeedPlace, FeedQuery},
    scan::PAGE_KEYS_MAX,
    spans::Span,
};
use tokio::time::{Instant, sleep};

use super::{
    ChangePage,
    cursor::{FeedCursor, RootPlaces, foreign_cursor},
};
use crate::{
    base::{
        duration::bounded,
        error::{Code, Error, Result},
        runtime::{join_all, spawn_on},
    },
    group::calls::{hangup::Hangup, pending_call::CallSink, router::Part},
    replicated::scan::{
        ALL_REGIONS, GROUPS_AT_ONCE, PAGE_BYTES, blame_release, check_limit, into_users_key,
        query_of, run_admitted,
    },
};

/// A consumer that waits asks again after the first pause, which doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// It also pauses so many times as long as its last look took, so that many consumers leave a busy node
/// time for its writers.
const PAUSE_PER_LOOK: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(1);

/// For so long a page waits for a group that has just begun its feed.
const READY_WITHIN: Duration = Duration::from_secs(5);

type EncodedChanges = ChangePage<FeedEntry>;

/// A read of any feed.
pub(crate) struct ChangesPlan {
    /// The groups with which the family was founded.
    pub(super) roots: Vec<Arc<dyn CallSink>>,
    pub(crate) cursor: Option<String>,
    pub(crate) limit: usize,
    pub(crate) wait: Duration,
    /// The deadline of each request to a group.
    pub(crate) deadline: Option<Duration>,
}

/// A part that may have further changes.
struct Unread {
    /// The number of its root.
    root: usize,
    part: Part,
    place: Option<FeedPlace>,
}

/// A page that is being filled.
struct Filling<'a> {
    plan: &'a ChangesPlan,
    query: &'a Bytes,
    cursor: FeedCursor,
    unread: VecDeque<Unread>,
    entries: Vec<FeedEntry>,
    bytes: usize,
    /// How often keys were found to have moved.
    repeats: u32,
    /// Whether a part has changes that this page cannot get: it is not ready, or a key fails.
    has_stalled_part: bool,
}

impl ChangesPlan {
    pub(crate) fn new(roots: Vec<Arc<dyn CallSink>>) -> Self {
        Self { roots, cursor: None, limit: PAGE_KEYS_MAX, wait: Duration::ZERO, deadline: None }
    }

    /// Reads a page. The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn run(
        self,
        query: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<EncodedChanges>> + Send>> {
        Box::pin(async move { self.await_page(&query).await })
    }

    fn prefix(&self) -> String {
        self.roots[0].table().map(|table| stored_key(table, "")).unwrap_or_default()
    }

    async fn await_page(&self, query: &Bytes) -> Result<EncodedChanges> {
        check_limit(self.limit)?;
        // The name of the first group has the number of groups.
        let feed = format!("{} {}", self.roots[0].name(), self.prefix());
        let mut cursor = match &self.cursor {
            Some(text) => FeedCursor::of_text(text, &feed)?,
            None => FeedCursor { turn: 0, roots: vec![RootPlaces::default(); self.roots.len()] },
        };
        if cursor.roots.len() != self.roots.len() {
            return Err(foreign_cursor());
        }
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        let hangup = Hangup::current();
        loop {
            let looked_at = Instant::now();
            let first_root = Arc::clone(&self.roots[0]);
            let fill = |deadline| Filling::new(self, query, cursor).fill(deadline);
            let page = run_admitted(first_root, ALL_REGIONS, self.deadline, fill).await?;
            // A failing key stalls only a page with entries, which is returned at once.
            let is_unready = page.has_stalled_part;
            let patience =
                bounded(if is_unready { self.wait.max(READY_WITHIN) } else { self.wait });
            // A moment does not change, so there is nothing to wait for.
            let time_left = patience.saturating_sub(began.elapsed());
            let has_left = hangup.as_ref().is_some_and(Hangup::has_happened);
            let runtime = self.roots[0].runtime().filter(|_| !time_left.is_zero() && !has_left);
            let rest = pause.max(PAUSE_PER_LOOK * looked_at.elapsed()).min(time_left).min(REST_MAX);
            match runtime {
                _ if !page.entries.is_empty() => return Ok(page.finish(&feed)),
                Some(runtime) => drop(spawn_on(runtime, async move { sleep(rest).await }).await),
                None if is_unready => return Err(unready()),
                None => return Ok(page.finish(&feed)),
            }
            cursor = page.cursor;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}

impl<'a> Filling<'a> {
    fn new(plan: &'a ChangesPlan, query: &'a Bytes, cursor: FeedCursor) -> Self {
        let (unread, entries) = Default::default();
        Self { plan, query, cursor, unread, entries, bytes: 0, repeats: 0, has_stalled_part: false }
    }

    async fn fill(mut self, deadline: Option<Duration>) -> Result<Self> {
        for root in 0..self.cursor.roots.len() {
            let places = self.cursor.roots[root].places.clone();
            for (span, place) in Vec::from_iter(places.parts()) {
                self.add_parts(root, span, *place).await?;
            }
        }
        let part_count = self.unread.len();
        self.unread.rotate_left(self.cursor.turn % part_count);
        while !self.unread.is_empty() && !self.is_full() {
            let room = self.plan.limit - self.entries.len();
            let count = self.unread.len().min(GROUPS_AT_ONCE).min(room);
            let asked = Vec::from_iter(self.unread.drain(..count));
            let calls = asked.iter().map(|unread| self.ask(unread, room / count, deadline));
            let answers = join_all(Vec::from_iter(calls).into_iter()).await;
            for (unread, answer) in asked.into_iter().zip(answers) {
                if self.bytes >= PAGE_BYTES {
                    self.unread.push_back(unread);
                    continue;
                }
                self.cursor.turn = (self.cursor.turn + 1) % part_count;
                self.on_answer(unread, answer).await?;
            }
        }
        Ok(self)
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= self.plan.limit || self.bytes >= PAGE_BYTES
    }

    async fn add_parts(&mut self, root: usize, span: Span, place: Option<FeedPlace>) -> Result {
        let parts = Part::find(&self.plan.roots[root], &|_| span.clone()).await?;
        self.unread.extend(parts.into_iter().map(|part| Unread { root, part, place }));
        Ok(())
    }

    fn ask(
        &self,
        Unread { part, place, .. }: &Unread,
        limit: usize,
        deadline: Option<Duration>,
    ) -> impl Future<Output = Result<FeedAnswer>> + use<> {
        let query = FeedQuery {
            prefix: self.plan.prefix(),
            place: *place,
            query: self.query.clone(),
            limit,
        };
        query_of::<FeedAnswer>(part, EffectQuery::Changes(Box::new(query)), deadline).into_future()
    }

    async fn on_answer(&mut self, unread: Unread, answer: Result<FeedAnswer>) -> Result {
        match answer {
            Ok(FeedAnswer::Page(page)) => self.add_page(unread, page),
            Ok(FeedAnswer::Unready) => {
                self.has_stalled_part = true;
                Ok(())
            }
            // The consumer first gets what the page has. Its next call meets the failure again.
            Ok(FeedAnswer::Failed { .. }) if !self.entries.is_empty() => {
                self.has_stalled_part = true;
                Ok(())
            }
            Ok(FeedAnswer::Lost) => Err(lost()),
            Ok(FeedAnswer::Failed { key, rejection }) => {
                let cause =
                    Error::of_call(&CallError::Unanswered(rejection), unread.part.sink.name());
                let key = into_users_key(key, self.plan.roots[0].table().is_some());
                let message = format!("the feed stops at the key {key:?}: {}", cause.message());
                Err(Error::new(cause.code(), message).having(cause.outcome()))
            }
            Err(error) => {
                unread
                    .part
                    .recover(blame_release(error, "a feed, or its query"), self.repeats)
                    .await?;
                self.repeats += 1;
                self.add_parts(unread.root, unread.part.span, unread.place).await
            }
        }
    }

    fn add_page(&mut self, unread: Unread, page: FeedPage) -> Result {
        let RootPlaces { origin, places } = &mut self.cursor.roots[unread.root];
        if *origin.get_or_insert(page.origin) != page.origin {
            return Err(cursor_of_other_cluster());
        }
        if page.is_ahead {
            let message = "the cursor is later than the moment; open a new moment";
            return Err(Error::invalid(message));
        }
        places.set(&unread.part.span, Some(page.place));
        self.bytes +=
            page.entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>();
        self.entries.extend(page.entries);
        if page.has_more {
            self.unread.push_back(Unread { place: Some(page.place), ..unread });
        }
        Ok(())
    }

    fn finish(self, feed: &str) -> EncodedChanges {
        let is_table = self.plan.roots[0].table().is_some();
        let for_user =
            |entry: FeedEntry| FeedEntry { key: into_users_key(entry.key, is_table), ..entry };
        ChangePage {
            items: self.entries.into_iter().map(for_user).collect(),
            next: self.cursor.to_text(feed),
            has_more: !self.unread.is_empty() || self.has_stalled_part,
        }
    }
}

fn unready() -> Error {
    let message = "the feed is not ready: it begins once all nodes run this version, and first lists \
                   the existing states; call again later";
    Error::new(Code::NotYet, message)
}

fn cursor_of_other_cluster() -> Error {
    let message = "the cursor is from another cluster; check the address, and if the cluster was founded \
                   anew, empty your copy and begin without a cursor";
    Error::new(Code::ForeignToken, message)
}

fn lost() -> Error {
    let message = "the feed lacks changes after this cursor: the cluster was restored, or deletions \
                   and trimmed items were erased or have expired; empty your copy, and begin without \
                   a cursor";
    Error::new(Code::CursorTooOld, message)
}
