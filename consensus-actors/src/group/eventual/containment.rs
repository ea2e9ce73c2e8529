//! Keeps a call that ends or blocks this node from doing the same to its peers.
//!
//! An eventual group runs each call on one node, and never replays it. So a command is treated as
//! the query of a group with a log is, through the [notices](crate::group::containment::Notices).

use std::{
    mem,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::{
    Outcome, Time,
    eventual::Request,
    internal::{Danger, Place, Tracker},
};

use super::inbox::{Caller, Shared};
use crate::{
    base::sync::lock,
    group::{
        containment::{Look, Watchable, Watched},
        status::error_of_hang,
    },
};

/// Shows the calls of an eventual replica to the watchdog.
pub(crate) struct WatchedCalls {
    me: Weak<Self>,
    watched: Watched,
    shared: Arc<Shared>,
    /// Whether the watchdog looks at the replica.
    is_watched: Mutex<bool>,
}

impl WatchedCalls {
    pub(super) fn new(watched: Watched, shared: Arc<Shared>) -> Arc<Self> {
        let is_watched = Mutex::new(false);
        Arc::new_cyclic(|me| Self { me: Weak::clone(me), watched, shared, is_watched })
    }

    /// Returns whether a call must wait, because a peer has been running an equal one for long.
    pub(super) fn is_suspected(&self, request: &Request, asked_at: Time) -> bool {
        let notices = &self.watched.status.notices;
        !notices.is_empty()
            && self.watched.tracker.check_query(&request.identity(), asked_at)
                == Err(Danger::Suspected)
    }
}

impl Tracker for WatchedCalls {
    fn enter(&self, place: Place) {
        self.watched.tracker.enter(place);
    }

    fn enter_query(&self, call: &[u8], asked_at: Time) -> Result<(), Danger> {
        self.watched.tracker.enter_query(call, asked_at)?;
        if !mem::replace(&mut *lock(&self.is_watched), true) {
            self.watched.watchdog.watch(Weak::clone(&self.me) as _);
        }
        Ok(())
    }

    fn leave(&self) {
        self.watched.tracker.leave();
    }
}

impl Watchable for WatchedCalls {
    fn watched(&self) -> Option<&Watched> {
        Some(&self.watched)
    }

    fn look(&self) -> Look {
        // With this lock, a call that begins now either is seen here, or begins a new watch.
        let mut is_watched = lock(&self.is_watched);
        if self.watched.tracker.take_progress() {
            Look::Moving
        } else if self.watched.tracker.is_in_call() {
            Look::Stalled
        } else {
            *is_watched = false;
            Look::Idle
        }
    }

    fn on_hang(&self, _: Duration, _: bool) {
        let Watched { name, status, .. } = &self.watched;
        let error = error_of_hang(name, status).having(Outcome::NotApplied);
        let waiting = lock(&self.shared.calls).as_mut().map(mem::take).unwrap_or_default();
        for (_, caller) in waiting {
            // A remote client repeats a request that gets no answer.
            if let Caller::Local(responder, _) = caller {
                responder.send(Err(error.clone()));
            }
        }
    }
}

impl std::fmt::Debug for WatchedCalls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.watched.tracker.fmt(f)
    }
}
