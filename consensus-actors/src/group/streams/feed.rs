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
    /// How far the replica has published; `None` if it may have gone on since.
    published: Option<Published>,
    /// The epoch of the region at that time. In a new one, followers check that it has their keys.
    epoch: u64,
    /// Whether the streams ask the leader every [`POLL_EVERY`].
    polls: bool,
    is_closed: bool,
    progress_at: Time,
    poll_at: Time,
    check: Check,
}

/// The state of the replica when it last published.
#[derive(Clone, Copy, Debug)]
struct Published {
    revision: u64,
    applied: Index,
}

impl Published {
    /// Returns the place of that state, as the topics of a table count places.
    fn place(self, table: usize) -> u64 {
        if table == ANSWERS { self.applied.0 } else { self.revision }
    }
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
    /// Adds an item, drops the oldest ones beyond the table's limit, and wakes the followers. A
    /// follower that has missed a dropped event sees that from `complete_after`, and catches up by
    /// a query.
    fn push(&mut self, item: Item, table: usize) {
        self.upto = item.revision();
        self.bytes += item.size();
        self.items.push_back(item);
        let limit = &KEPT[table];
        while (self.items.len() > limit.items || self.bytes > limit.bytes)
            && let Some(oldest) = self.items.pop_front()
        {
            self.bytes -= oldest.size();
            // A watch may skip answers, so a dropped one leaves no follower behind.
            self.complete_after = Some(if table == ANSWERS { 0 } else { oldest.revision() });
        }
        self.wake();
    }

    pub(super) fn push_answer(&mut self, answer: Item) {
        self.push(answer, ANSWERS);
    }

    /// Makes the followers ask for everything up to `place` themselves.
    pub(super) fn restart(&mut self, place: u64) {
        self.items = VecDeque::new();
        self.bytes = 0;
        self.complete_after = Some(place);
        self.upto = place;
        self.wake();
    }

    fn wake(&mut self) {
        self.wakes += 1;
        for waker in self.wakers.drain(..) {
            waker.wake();
        }
    }
}

impl Tables {
    /// Returns whether the replica has published a place. If it publishes nothing, the streams ask
    /// the leader anyway.
    fn has_reached(&self, table: usize, place: u64) -> bool {
        self.published.is_none_or(|published| published.place(table) >= place)
    }

    /// Adds an event to the topic of all events and to that of its key, where these are followed.
    fn push_event(&self, event: &Item) {
        for (table, name) in [(ALL, &[][..]), (KEY, event.key())] {
            if let Some(recent) = self.topics[table].get(name) {
                lock(recent).push(event.clone(), table);
            }
        }
    }

    /// Gives all followers a notice of progress, so that even a stream without new items shows that
    /// it is alive and advances its cursor. It also begins a new period of the check that the
    /// replica is current.
    fn report_progress(&mut self) {
        // The last check has passed if its query was answered and the replica has got as far as the
        // answer. Then one stream makes the next check (`Due`). If it has failed, all must
        // (`Overdue`).
        self.check = match self.check {
            Check::Due => Check::Due,
            Check::Answered { table, place } if self.has_reached(table, place) => Check::Due,
            Check::Asked | Check::Answered { .. } | Check::Overdue => Check::Overdue,
        };
        self.for_each(&|table, recent| {
            // A topic without new events has still got this far. That does not hold for a watch,
            // whose query may not have run yet.
            if table != ANSWERS
                && let Some(published) = self.published
            {
                recent.upto = published.revision;
            }
            recent.notices += 1;
            recent.wake();
        });
    }

    /// Makes the streams ask the leader, unless the replica publishes.
    fn poll(&self) {
        if self.published.is_none() {
            self.for_each(&|_, recent| {
                recent.complete_after = None;
                recent.polls += 1;
                recent.wake();
            });
        }
    }

    /// Calls `visit` for each topic, with the number of its table.
    fn for_each(&self, visit: &dyn Fn(usize, &mut Recent)) {
        for (table, topics) in self.topics.iter().enumerate() {
            for recent in topics.values() {
                visit(table, &mut lock(recent));
            }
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

    /// Passes the events that the replica has emitted since the last call to their followers.
    /// Returns whether any queries are watched, which the caller must then run to publish their
    /// answers.
    pub(crate) fn publish(&self, replica: &AnyReplica) -> bool {
        let mut tables = lock(&self.tables);
        let effects = replica.effects();
        let current = Published { revision: effects.counter(), applied: replica.applied() };
        // In a new epoch the region may own other keys, so the feed cannot simply go on.
        let previous = if tables.epoch == replica.epoch() { tables.published } else { None };
        tables.polls = false;
        tables.epoch = replica.epoch();
        tables.published = Some(current);
        match previous {
            Some(previous) if previous.revision == current.revision => {}
            // The replica still retains all events since the last call.
            Some(previous) if previous.revision >= effects.dropped() => {
                for event in effects.events().after(previous.revision) {
                    tables.push_event(event);
                }
            }
            // The feed may have a gap, or the region other keys. The followers find out by queries.
            Some(_) | None => {
                tables.for_each(&|table, recent| recent.restart(current.place(table)))
            }
        }
        !tables.topics[ANSWERS].is_empty()
    }

    /// Returns the watched query that follows `after`, or the first one.
    pub(super) fn next_watch(&self, after: Option<&[u8]>) -> Option<(Vec<u8>, Arc<Mutex<Recent>>)> {
        let tables = lock(&self.tables);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (query, recent) =
            tables.topics[ANSWERS].range::<[u8], _>((start, Bound::Unbounded)).next()?;
        Some((query.clone(), Arc::clone(recent)))
    }

    /// Notes that this node has no current state. With `polls`, the streams ask the leader at
    /// intervals, which is needed unless the node gets notices of changes.
    pub(crate) fn set_without_state(&self, polls: bool) {
        let mut tables = lock(&self.tables);
        tables.published = None;
        tables.polls = polls;
    }

    /// Makes the streams ask the leader, unless the replica publishes.
    pub(crate) fn poll_now(&self) {
        lock(&self.tables).poll();
    }

    /// Runs the two timers of the feed. While this node has no current state to publish and gets no
    /// notices of changes, one makes the streams ask the leader for new items. The other gives them
    /// notices of progress, which show that a quiet stream is alive.
    pub(crate) fn tick(&self, clock: &NodeClock) {
        if !self.has_followers() {
            return;
        }
        let mut tables = lock(&self.tables);
        let now = clock.now();
        if tables.polls && now >= tables.poll_at {
            tables.poll_at = now + POLL_EVERY;
            tables.poll();
        }
        if now >= tables.progress_at {
            tables.progress_at = now + PROGRESS_EVERY;
            tables.report_progress();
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
    /// The value of [`Recent::notices`] that this follower has seen last.
    notices: u64,
    /// The value of [`Recent::polls`] that this follower has seen last.
    polls: u64,
    waiting: Option<Waiting>,
}

/// A waker that a follower has left with its topic.
struct Waiting {
    waker: Waker,
    /// The value of [`Recent::wakes`] at that time. Once that changes, the waker is used up.
    wakes: u64,
}

impl Follower {
    /// Registers a stream for a topic, whose latest items all its followers share. The caller must
    /// then send a query, so that the replica publishes. Fails if the group is stopping or has too
    /// many streams.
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
        let former_followers = status.feed.followers.fetch_add(1, Ordering::Relaxed);
        if former_followers == 0 {
            // The replica does not publish while nobody follows.
            tables.published = None;
        }
        // A new topic gets only the items that are published from now on.
        let place = tables.published.map(|published| published.place(table));
        let new_topic = || {
            Arc::new(Mutex::new(Recent {
                complete_after: place,
                upto: place.unwrap_or(0),
                ..Recent::default()
            }))
        };
        let recent = Arc::clone(tables.topics[table].entry(name.clone()).or_insert_with(new_topic));
        lock(&recent).followers += 1;
        // The follower reacts when these counters change, so it starts at their present values.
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

    /// Waits for news after the place `after`, up to which the stream has read. If there are new
    /// items, it appends them to `items`. `Behind` means that the feed may lack some, so the stream
    /// must fetch them by a query. `Progress` is the periodic notice for a stream that has nothing
    /// to read.
    pub(super) fn poll(
        &mut self,
        after: u64,
        items: &mut VecDeque<Item>,
        waker: &Waker,
    ) -> Poll<Result<News>> {
        let mut recent = lock(&self.recent);
        // Waking removes all wakers from the topic, so this follower must then register again.
        let was_woken = self.waiting.as_ref().is_some_and(|waiting| waiting.wakes != recent.wakes);
        if was_woken {
            self.waiting = None;
        }
        let is_poll_due = self.polls != recent.polls;
        self.polls = recent.polls;
        if recent.is_closed {
            return Poll::Ready(Err(Error::stopping(Outcome::NotApplied)));
        }

        let is_behind = match recent.complete_after {
            Some(complete_after) => after < complete_after,
            // The replica publishes nothing, so only a query can tell what has happened.
            None => was_woken || is_poll_due,
        };
        if is_behind {
            return Poll::Ready(Ok(News::Behind));
        }
        let has_advanced = recent.complete_after.is_some() && recent.upto > after;
        if has_advanced {
            let newest_first = recent.items.iter().rev();
            let unseen_count = newest_first.take_while(|item| item.revision() > after).count();
            items.extend(recent.items.range(recent.items.len() - unseen_count..).cloned());
            return Poll::Ready(Ok(News::Items { upto: recent.upto }));
        }
        if self.notices != recent.notices {
            self.notices = recent.notices;
            return Poll::Ready(Ok(News::Progress));
        }

        let is_registered =
            self.waiting.as_ref().is_some_and(|waiting| waiting.waker.will_wake(waker));
        if !is_registered {
            recent.wakers.push(waker.clone());
            self.waiting = Some(Waiting { waker: waker.clone(), wakes: recent.wakes });
        }
        Poll::Pending
    }
}

impl Drop for Follower {
    /// Unregisters the stream. The last follower removes the topic, so that the replica stops
    /// keeping its events or running its query.
    fn drop(&mut self) {
        let mut tables = lock(&self.status.feed.tables);
        let mut recent = lock(&self.recent);
        self.status.feed.followers.fetch_sub(1, Ordering::Relaxed);
        recent.followers -= 1;
        if recent.followers == 0 {
            tables.topics[self.table].remove(&self.name);
        }
    }
}
