//! The latest events and answers of a group, for each topic that a stream on this node follows.
//! The replica adds an item once, however many streams follow it.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
    time::Duration,
};

use consensus_core::{
    Index, Outcome, Time,
    effects::{Item, Limit},
    replica::AnyReplica,
};

use super::Topic;
use crate::{
    base::{
        clock::NodeClock,
        error::{Code, Error, Result},
        sync::lock,
    },
    group::status::GroupStatus,
};

/// The maximum number of streams of a group on a node.
const STREAMS_MAX: usize = 10_000;

/// The time between two notices of progress.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// How often streams ask the leader while this node has no current state.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The numbers of the tables: all events, the events of a key, and the answers to a query.
const ALL: usize = 0;
const KEY: usize = 1;
const ANSWERS: usize = 2;

/// How much is kept for a topic of each table.
const KEPT: [Limit; 3] = [
    Limit { items: 8_192, bytes: 4 << 20 },
    Limit { items: 256, bytes: 32 << 10 },
    Limit { items: 1, bytes: usize::MAX },
];

#[derive(Debug, Default)]
pub(crate) struct Feed {
    followers: AtomicUsize,
    tables: Mutex<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    topics: [BTreeMap<Vec<u8>, Arc<Mutex<Recent>>>; 3],
    /// The revision and the index that were published last; `None` if the replica may have gone on.
    published: Option<(u64, Index)>,
    /// The epoch of the region at that time. In a new one, followers check that it has their keys.
    epoch: u64,
    polls: bool,
    is_closed: bool,
    progress_at: Time,
    poll_at: Time,
    check: Check,
}

/// Whether the replica was found to be current since the last notice of progress. It may apply
/// nothing for many reasons, such as a full disk. A query of any one stream shows that for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Check {
    /// The next stream that reports progress must send a query.
    #[default]
    Due,
    Asked,
    /// The answer has reached this place of a table. Another node may have given it, so the replica
    /// must still get there.
    Answered {
        table: usize,
        place: u64,
    },
    /// A whole period has passed without that. All streams send a query, and end if it fails.
    Overdue,
}

/// The latest items of a topic.
#[derive(Debug, Default)]
pub(super) struct Recent {
    items: VecDeque<Item>,
    bytes: usize,
    /// The items are all those after this place; `None` while the replica publishes nothing.
    complete_after: Option<u64>,
    /// The last place that they cover.
    pub(super) upto: u64,
    /// How many notices of progress were due.
    notices: u64,
    /// How often the followers had to ask the leader.
    polls: u64,
    /// How often the followers were woken.
    wakes: u64,
    wakers: Vec<Waker>,
    followers: usize,
    is_closed: bool,
}

impl Recent {
    fn push(&mut self, item: Item, table: usize) {
        (self.upto, self.bytes) = (item.revision(), self.bytes + item.size());
        self.items.push_back(item);
        while (self.items.len() > KEPT[table].items || self.bytes > KEPT[table].bytes)
            && let Some(oldest) = self.items.pop_front()
        {
            self.bytes -= oldest.size();
            // A watch may skip answers.
            self.complete_after = Some(if table == ANSWERS { 0 } else { oldest.revision() });
        }
        self.wake();
    }

    pub(super) fn push_answer(&mut self, answer: Item) {
        self.push(answer, ANSWERS);
    }

    /// Makes the followers ask for everything up to `place` themselves.
    pub(super) fn restart(&mut self, place: u64) {
        (self.items, self.bytes, self.complete_after, self.upto) =
            (VecDeque::new(), 0, Some(place), place);
        self.wake();
    }

    fn wake(&mut self) {
        self.wakes += 1;
        self.wakers.drain(..).for_each(Waker::wake);
    }
}

impl Tables {
    /// Returns whether the replica has published a place. If it publishes nothing, the streams ask
    /// the leader anyway.
    fn has_reached(&self, table: usize, place: u64) -> bool {
        let reached =
            |(revision, index): (u64, Index)| if table == ANSWERS { index.0 } else { revision };
        self.published.is_none_or(|published| reached(published) >= place)
    }

    fn poll(&self) {
        if self.published.is_none() {
            self.for_each(&|_, recent| {
                recent.complete_after = None;
                recent.polls += 1;
                recent.wake();
            });
        }
    }

    fn for_each(&self, visit: &dyn Fn(usize, &mut Recent)) {
        for (table, topics) in self.topics.iter().enumerate() {
            topics.values().for_each(|recent| visit(table, &mut lock(recent)));
        }
    }
}

impl Feed {
    pub(crate) fn followers(&self) -> usize {
        self.followers.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn has_followers(&self) -> bool {
        self.followers() > 0
    }

    /// Adds the replica's new events. Returns whether queries are watched.
    pub(crate) fn publish(&self, replica: &AnyReplica) -> bool {
        let (mut tables, effects) = (lock(&self.tables), replica.effects());
        tables.polls = false;
        let is_same_epoch =
            std::mem::replace(&mut tables.epoch, replica.epoch()) == replica.epoch();
        match tables
            .published
            .replace((effects.counter(), replica.applied()))
            .filter(|_| is_same_epoch)
        {
            Some((last, _)) if last == effects.counter() => {}
            Some((last, _)) if last >= effects.dropped() => {
                for event in effects.events().after(last) {
                    for (table, name) in [(ALL, &[][..]), (KEY, event.key())] {
                        tables.topics[table]
                            .get(name)
                            .inspect(|it| lock(it).push(event.clone(), table));
                    }
                }
            }
            Some(_) | None => tables.for_each(&|table, it| {
                it.restart(if table == ANSWERS { replica.applied().0 } else { effects.counter() })
            }),
        }
        !tables.topics[ANSWERS].is_empty()
    }

    /// Returns the watched query that follows `after`, or the first one.
    pub(super) fn next_watch(&self, after: Option<&[u8]>) -> Option<(Vec<u8>, Arc<Mutex<Recent>>)> {
        let (tables, start) = (lock(&self.tables), after.map_or(Bound::Unbounded, Bound::Excluded));
        let (query, recent) =
            tables.topics[ANSWERS].range::<[u8], _>((start, Bound::Unbounded)).next()?;
        Some((query.clone(), Arc::clone(recent)))
    }

    /// Notes that this node has no current state. Unless it gets notices of changes, it `polls`.
    pub(crate) fn set_without_state(&self, polls: bool) {
        let mut tables = lock(&self.tables);
        (tables.published, tables.polls) = (None, polls);
    }

    /// Makes the streams ask the leader, unless the replica publishes.
    pub(crate) fn poll_now(&self) {
        lock(&self.tables).poll();
    }

    /// Wakes the streams when a notice of progress is due, or when they must ask the leader.
    pub(crate) fn tick(&self, clock: &NodeClock) {
        if !self.has_followers() {
            return;
        }
        let (mut tables, now) = (lock(&self.tables), clock.now());
        if tables.polls && now >= tables.poll_at {
            tables.poll_at = now + POLL_EVERY;
            tables.poll();
        }
        if now >= tables.progress_at {
            tables.progress_at = now + PROGRESS_EVERY;
            tables.check = match tables.check {
                Check::Due => Check::Due,
                Check::Answered { table, place } if tables.has_reached(table, place) => Check::Due,
                Check::Asked | Check::Answered { .. } | Check::Overdue => Check::Overdue,
            };
            tables.for_each(&|table, recent| {
                if let Some((revision, _)) = tables.published.filter(|_| table != ANSWERS) {
                    recent.upto = revision;
                }
                recent.notices += 1;
                recent.wake();
            });
        }
    }

    /// Returns whether a stream that reports progress must check with a query that it is current.
    pub(super) fn take_check(&self) -> bool {
        let check = &mut lock(&self.tables).check;
        let must_ask = matches!(check, Check::Due | Check::Overdue);
        if *check == Check::Due {
            *check = Check::Asked;
        }
        must_ask
    }

    /// Ends all streams, because the group stops on this node.
    pub(crate) fn close(&self) {
        let mut tables = lock(&self.tables);
        tables.is_closed = true;
        tables.for_each(&|_, recent| {
            recent.is_closed = true;
            recent.wake();
        });
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.tables).is_closed
    }
}

/// What a follower learns.
pub(super) enum News {
    /// It has all items up to this place.
    Items {
        upto: u64,
    },
    Progress,
    /// It must ask the group.
    Behind,
}

/// A stream's share of a topic.
pub(super) struct Follower {
    pub(super) status: Arc<GroupStatus>,
    table: usize,
    name: Vec<u8>,
    recent: Arc<Mutex<Recent>>,
    notices: u64,
    polls: u64,
    /// The waker that the topic has, with its number of wakes at that time.
    waiting: Option<(u64, Waker)>,
}

impl Follower {
    /// Follows a topic. The caller must then send a query, so that the replica publishes.
    pub(super) fn new(status: Arc<GroupStatus>, topic: &Topic) -> Result<Self> {
        let (table, name) = match topic {
            Topic::Events(None) | Topic::Within(_) => (ALL, Vec::new()),
            Topic::Events(Some(key)) => (KEY, key.clone().into_bytes()),
            Topic::Answers(query) => (ANSWERS, query.to_vec()),
        };
        let mut tables = lock(&status.feed.tables);
        if tables.is_closed {
            return Err(Error::stopping(Outcome::NotApplied));
        }
        if status.feed.followers() >= STREAMS_MAX {
            let message = format!(
                "this node has {STREAMS_MAX} streams of the group, the maximum; use another node"
            );
            return Err(Error::new(Code::Busy, message));
        }
        if status.feed.followers.fetch_add(1, Ordering::Relaxed) == 0 {
            tables.published = None;
        }
        let place = tables
            .published
            .map(|(revision, index)| if table == ANSWERS { index.0 } else { revision });
        let new = || {
            Arc::new(Mutex::new(Recent {
                complete_after: place,
                upto: place.unwrap_or(0),
                ..Recent::default()
            }))
        };
        let recent = Arc::clone(tables.topics[table].entry(name.clone()).or_insert_with(new));
        lock(&recent).followers += 1;
        let notices = lock(&recent).notices;
        let polls = lock(&recent).polls;
        drop(tables);
        Ok(Self { status, table, name, recent, notices, polls, waiting: None })
    }

    /// Notes that a linearizable query of this stream was answered up to `place`.
    pub(super) fn on_answer(&self, place: u64) {
        let check = &mut lock(&self.status.feed.tables).check;
        if matches!(check, Check::Asked | Check::Overdue) {
            *check = Check::Answered { table: self.table, place };
        }
    }

    /// Appends the items after a place to `items`.
    pub(super) fn poll(
        &mut self,
        after: u64,
        items: &mut VecDeque<Item>,
        waker: &Waker,
    ) -> Poll<Result<News>> {
        let mut recent = lock(&self.recent);
        let was_woken = self.waiting.take_if(|(wakes, _)| *wakes != recent.wakes).is_some();
        let is_polled = std::mem::replace(&mut self.polls, recent.polls) != recent.polls;
        let news = if recent.is_closed {
            return Poll::Ready(Err(Error::stopping(Outcome::NotApplied)));
        } else if recent.complete_after.map_or(was_woken || is_polled, |first| after < first) {
            News::Behind
        } else if recent.upto > after && recent.complete_after.is_some() {
            let new = recent.items.iter().rev().take_while(|it| it.revision() > after).count();
            items.extend(recent.items.range(recent.items.len() - new..).cloned());
            News::Items { upto: recent.upto }
        } else if std::mem::replace(&mut self.notices, recent.notices) != recent.notices {
            News::Progress
        } else {
            if self.waiting.as_ref().is_none_or(|(_, known)| !known.will_wake(waker)) {
                recent.wakers.push(waker.clone());
                self.waiting = Some((recent.wakes, waker.clone()));
            }
            return Poll::Pending;
        };
        Poll::Ready(Ok(news))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let (mut tables, mut recent) = (lock(&self.status.feed.tables), lock(&self.recent));
        self.status.feed.followers.fetch_sub(1, Ordering::Relaxed);
        recent.followers -= 1;
        if recent.followers == 0 {
            tables.topics[self.table].remove(&self.name);
        }
    }
}
