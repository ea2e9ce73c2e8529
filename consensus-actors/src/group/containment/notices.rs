//! What the peers report of the calls that take long on their replicas of a group.
//!
//! A client that gets no answer sends its query to the next node, and so would end one node after
//! the other. So a node lets a query wait while a peer has a notice for an equal one. If that notice
//! is never taken back, and the query has looked harmful, the node refuses it.
//!
//! This is a best effort. Equal queries that begin on several nodes at once still harm them all.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use consensus_core::{NodeId, Time, internal::Danger};
use serde::{Deserialize, Serialize};

use crate::base::{clock::NodeClock, sync::lock};

/// How often a node repeats the notice of a call that goes on.
pub(super) const REPEAT_EVERY: Duration = Duration::from_secs(1);

/// A peer that has not repeated a notice for so long has probably ended.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// For so long after that, a harmful query is refused. The peer has been restarted by then, so a
/// caller that never gives up ends one node at a time.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// A message about a call of the user's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// The hash of the query; `None` for any other work.
    pub(super) query: Option<u64>,
    pub(super) phase: Phase,
}

impl Notice {
    /// Returns the notice as that of a peer which may lie, and so must have no query refused.
    pub(crate) fn untrusted(self) -> Self {
        Self { query: None, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    Ended,
    /// It takes long. If the node ends now, that is probably for another reason.
    Slow,
    /// The node's memory grows quickly, as in a recursion without an end.
    Growing,
    /// The replica counts as stopped.
    Hanging,
}

#[derive(Debug)]
struct Heard {
    peer: NodeId,
    notice: Notice,
    first_at: Time,
    last_at: Time,
}

impl Heard {
    fn is_current(&self, now: Time) -> bool {
        now.since(self.last_at) < SILENCE_MAX
    }

    fn is_forgotten(&self, now: Time) -> bool {
        let kept_for = if self.notice.phase > Phase::Slow { REFUSED_FOR } else { SILENCE_MAX };
        now.since(self.last_at) >= kept_for
    }
}

#[derive(Debug)]
pub(crate) struct Notices {
    clock: NodeClock,
    /// Spares each query the lock.
    has_any: AtomicBool,
    heard: Mutex<Vec<Heard>>,
}

impl Notices {
    pub(crate) fn new(clock: NodeClock) -> Self {
        Self { clock, has_any: AtomicBool::new(false), heard: Mutex::default() }
    }

    pub(crate) fn hear(&self, peer: NodeId, notice: Notice) {
        let now = self.clock.now();
        let mut all = lock(&self.heard);
        all.retain(|heard| !heard.is_forgotten(now));
        let is_same = |heard: &mut Heard| heard.peer == peer && heard.notice.query == notice.query;
        let previous = all.extract_if(.., is_same).next();
        if notice.phase != Phase::Ended {
            let first_at = previous.map_or(now, |previous| previous.first_at);
            all.push(Heard { peer, notice, first_at, last_at: now });
        }
        self.has_any.store(!all.is_empty(), Relaxed);
    }

    #[inline]
    pub(in crate::group) fn is_empty(&self) -> bool {
        !self.has_any.load(Relaxed)
    }

    /// Checks that a query may run, which was first due at `asked_at`.
    #[inline]
    pub(super) fn check(&self, query: u64, asked_at: Time) -> Result<(), Danger> {
        if self.is_empty() { Ok(()) } else { self.check_each(query, asked_at) }
    }

    #[cold]
    fn check_each(&self, query: u64, asked_at: Time) -> Result<(), Danger> {
        let now = self.clock.now();
        let mut all = lock(&self.heard);
        all.retain(|heard| !heard.is_forgotten(now));
        self.has_any.store(!all.is_empty(), Relaxed);
        let mut result = Ok(());
        for heard in all.iter().filter(|heard| heard.notice.query == Some(query)) {
            if !heard.is_current(now) {
                return Err(Danger::Shown);
            }
            // A query that has waited for one run on the peer does not wait for the next.
            if asked_at >= heard.first_at {
                result = Err(Danger::Suspected);
            }
        }
        result
    }

    /// Returns whether a peer's replica is in a long call.
    pub(crate) fn is_busy(&self, peer: NodeId) -> bool {
        let now = self.clock.now();
        lock(&self.heard).iter().any(|heard| heard.peer == peer && heard.is_current(now))
    }
}
