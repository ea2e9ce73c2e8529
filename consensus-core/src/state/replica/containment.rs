//! Keeps a replica from the calls that would end its process. `state/containment/` explains the rules.

use std::collections::BTreeSet;

use super::{AnyState, Rejection, Replica, Reply, StopReason, Stopped};
use crate::{
    base::time::Time,
    contract::log::Index,
    state::{
        containment::{Danger, Guard, Hold, Place, Tracker},
        reply::encode_reply,
    },
};

/// Lets `answer` run a query, as [`Replica::query_with_care`] describes.
pub(super) fn with_care(
    tracker: Option<&dyn Tracker>,
    query: &[u8],
    asked_at: Time,
    answer: impl FnOnce() -> Reply,
) -> Option<Reply> {
    let Some(tracker) = tracker else { return Some(answer()) };
    match tracker.enter_query(query, asked_at) {
        Ok(()) => {}
        Err(Danger::Suspected) => return None,
        Err(Danger::Shown) => return Some(Err(Rejection::Quarantined)),
    }
    let reply = answer();
    tracker.leave();
    Some(reply)
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the key and the name of each quarantined call. A single state has the empty key.
    pub fn quarantined(&self) -> impl Iterator<Item = (&str, &str)> {
        self.tables.quarantine.calls()
    }

    /// Returns the hold at which the replica has stopped, if it has.
    pub fn held_at(&self) -> Option<Hold> {
        let is_held = self.stopped()?.reason == StopReason::Held;
        self.local.hold.filter(|_| is_held)
    }

    /// Answers a query that was first due at `asked_at`, unless an equal one has harmed a peer.
    /// Returns `None` if the query must wait until that is known.
    pub fn query_with_care(&self, query: &[u8], asked_at: Time) -> Option<Reply> {
        with_care(self.local.tracker.as_deref(), query, asked_at, || self.query(query))
    }

    /// Returns the places of the calls that the group has failed, as far as this replica has seen.
    pub(crate) fn failed_places(&self) -> &BTreeSet<Place> {
        &self.tables.quarantine.failed
    }

    /// Returns where the replica stops instead of applying the entry at `index`, if it must.
    #[inline]
    pub(super) fn stop_for_hold(&self, index: Index) -> Option<Stopped> {
        let hold = self.local.hold.as_ref()?;
        let must_stop = hold.stops_at(index) && !self.is_decided(hold.place);
        must_stop.then_some(Stopped { index: hold.place.index, reason: StopReason::Held })
    }

    /// Returns whether the group has failed a call, or skips its whole entry.
    pub(super) fn is_decided(&self, place: Place) -> bool {
        self.failed_places().contains(&place) || self.passed_over.contains(&place.index)
    }

    /// Begins to count the calls of the entry at `index`.
    #[inline]
    pub(super) fn enter_entry(&mut self, index: Index) {
        self.local.calls_in_entry = 0;
        if let Some(tracker) = &self.local.tracker {
            tracker.enter(Place { index, position: 0 });
        }
    }

    #[inline]
    pub(super) fn leave_entry(&self) {
        if let Some(tracker) = &self.local.tracker {
            tracker.leave();
        }
    }

    /// Lets the next call of the entry begin, unless it has failed or is quarantined.
    #[inline]
    pub(super) fn admit_call(&mut self, command: &[u8]) -> Result<(), Rejection> {
        self.local.calls_in_entry = self.local.calls_in_entry.saturating_add(1);
        let guard = Guard {
            index: self.applied,
            quarantine: &self.tables.quarantine,
            tracker: self.local.tracker.as_deref(),
        };
        let admitted = guard.admit(self.local.calls_in_entry, command);
        admitted.inspect_err(|_| self.tables.quarantine.add(command))
    }

    /// Checks that a leader may fail the call at a place.
    pub(super) fn check_fail(&self, place: Place) -> Result<(), String> {
        if self.failable_place() == Some(place) {
            return Ok(());
        }
        Err(format!("entry {} cannot fail: the leader's replica does not hold there", place.index))
    }

    /// Returns the place at which the replica holds, if that is a call which the group can fail.
    pub fn failable_place(&self) -> Option<Place> {
        let place = self.held_at()?.place;
        (place.position > 0 && self.versions.has_quarantine()).then_some(place)
    }

    /// Lets an erasure remove the keys of deleted states, which may be personal data.
    pub(super) fn forget_quarantine_of_deleted_states(&mut self) {
        if !self.state_type.is_family {
            return;
        }
        let mut names = std::mem::take(&mut self.tables.quarantine.names);
        names.retain(|key, _| self.machine.contains(key) || self.is_partition_in_use(key));
        self.tables.quarantine.names = names;
    }

    /// Returns whether `key` is that of a partition in which any table has a state.
    fn is_partition_in_use(&self, key: &str) -> bool {
        let Some(keyspace) = self.state_type.keyspace.filter(|_| key.starts_with('/')) else {
            return false;
        };
        keyspace.tables.iter().any(|table| {
            let own_key = [table.name, key].concat();
            let prefix = format!("{own_key}/");
            let first_below = self.state_keys(&prefix).next();
            self.machine.contains(&own_key)
                || first_below.is_some_and(|key| key.starts_with(&prefix))
        })
    }

    /// Lets all quarantined calls run again. Replies with their number.
    pub(super) fn clear_quarantine(&mut self) -> Reply {
        let count = self.quarantined().count();
        self.tables.quarantine.names.clear();
        encode_reply(&mut self.local.scratch, &count, true)
    }
}
