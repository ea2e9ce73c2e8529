//! What the server of a region does for splits and merges: it samples the calls, holds entries back
//! while their keys move, and lets a hand-over read the replica.

use std::mem;

use bytes::Bytes;

use super::{Effects, Now, Server, State};
use crate::{
    base::time::Time,
    contract::process::Submission,
    state::{
        ranges::{Action, HandOver, Layout, Next, Progress, Step},
        replica::{Batch, EnvelopeRef, GroupCommand, Rejection, Size, with_key_of},
        transaction::Call,
    },
};

/// A sample of calls has up to so many keys.
const SAMPLES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct RegionWork {
    /// The entries that wait for a hand-over, each with when it began to.
    pub(super) held: Vec<(Time, Submission)>,
    /// The calls since the last measurement, and its time.
    calls: u64,
    since: Time,
    /// The key of one in 2^`thinned` requests.
    called: Vec<String>,
    requests: u64,
    thinned: u32,
    /// Whether the states were measured for the next report of the size.
    are_states_measured: bool,
}

impl RegionWork {
    /// Counts a request with so many calls.
    #[inline]
    pub(super) fn count(&mut self, calls: u8, request: &Bytes, is_entry: bool) {
        (self.calls, self.requests) = (self.calls + u64::from(calls), self.requests + 1);
        if self.requests.trailing_zeros() >= self.thinned {
            self.sample(if is_entry { first_call(request) } else { Some(request.clone()) });
        }
    }

    fn sample(&mut self, call: Option<Bytes>) {
        self.called.extend(
            call.and_then(|it| with_key_of(&it, |key| String::from_utf8_lossy(key).into_owned())),
        );
        if self.called.len() == SAMPLES_MAX {
            self.called = mem::take(&mut self.called).into_iter().step_by(2).collect();
            self.thinned += 1;
        }
    }
}

fn first_call(entry: &Bytes) -> Option<Bytes> {
    match (Batch::in_entry(entry), GroupCommand::in_entry(entry)) {
        (Some(mut batch), _) => batch.next().map(|it| entry.slice_ref(it)),
        (_, Some(GroupCommand::Transaction(it))) => {
            it.calls().first().map(|(Call::Command(it) | Call::Query(it))| it.clone())
        }
        (None, _) => EnvelopeRef::command(entry),
    }
}

impl<C, R> Server<C, R> {
    /// Lets a hand-over take its next step. Returns `None` while the replica has no current state.
    pub fn hand_over(
        &mut self,
        now: Time,
        process: &mut HandOver,
        reply: &Progress,
    ) -> Option<Next> {
        (matches!(self.state, State::Present) && !self.is_stopped())
            .then(|| process.step(now, &mut self.replica, reply.clone()))
    }

    /// Returns whether the region was called since it was last measured.
    pub fn was_called(&self) -> bool {
        self.region.calls > 0
    }

    /// Does a short part of the work of [`Self::measure`]. Returns whether all of it is done.
    ///
    /// A host calls this with pauses, so that a large region does not keep its callers waiting.
    pub fn prepare_measurement(&mut self) -> bool {
        let is_done = !matches!(self.state, State::Present) || self.replica.measure_states();
        self.region.are_states_measured = is_done;
        is_done
    }

    /// Frees the memory that makes repeated measurements cheap.
    pub fn end_measurements(&mut self) {
        self.replica.forget_sizes();
    }

    /// Returns the size of a region, and its load since the last time.
    pub fn measure(&mut self, now: Time) -> Option<Size> {
        while !self.region.are_states_measured {
            self.prepare_measurement();
        }
        let work = &mut self.region;
        work.are_states_measured = false;
        let millis = now.since(mem::replace(&mut work.since, now)).as_millis() as u64;
        let (calls, called) = (mem::take(&mut work.calls), mem::take(&mut work.called));
        work.thinned = 0;
        let size = matches!(self.state, State::Present).then(|| self.replica.size(&called))??;
        let key_percent = (self.replica.key_usage(self.stamps.latest() + self.stamps.age(now)).kept
            * 100
            / self.config.keys_max.max(1)) as u64;
        Some(Size { calls: calls * 1_000 / millis.max(1), key_percent, ..size })
    }

    /// Returns whether the group was made for a split that has not reached it.
    #[inline]
    pub(super) fn awaits_span(&self) -> bool {
        self.config.root.is_some_and(|(root, _)| root != self.config.group)
            && self.replica.ownership().is_none()
    }

    /// Returns the entry that the root of a family in ranges needs before its first command.
    pub(super) fn missing_layout(&self) -> Option<GroupCommand> {
        let is_missing = self.config.root == Some((self.config.group, Layout::Range))
            && self.replica.ownership().is_none();
        is_missing.then(|| {
            GroupCommand::HandOver(Step { id: 0, layout: Layout::Range, action: Action::Own })
        })
    }

    /// Returns whether an entry must wait because a region is new. Before it is raised, idempotency
    /// keys would follow the rules of the first release.
    pub(super) fn is_too_early(&self, now: Now<'_>, entry: &Bytes) -> bool {
        (!self.replica.knows_effects() || self.awaits_span() || self.missing_layout().is_some())
            && now.node.is_region()
            && EnvelopeRef::command(entry).is_some()
            && matches!(
                GroupCommand::in_entry(entry),
                None | Some(GroupCommand::Transaction(_) | GroupCommand::Effect(_))
            )
    }

    /// Admits the held entries if their hand-over has gone on, and refuses those that have waited
    /// long. Their clients send them again.
    pub(super) fn resume_held(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let is_over = !self.replica.holds_entries();
        let due = self.region.held.partition_point(|(since, _)| {
            is_over || now.time.since(*since) >= self.config.timeouts.retry_after / 2
        });
        for (_, entry) in Vec::from_iter(self.region.held.drain(..due)) {
            if is_over {
                self.admit(now, entry, out)
            } else {
                self.reply(now, entry.ticket, Err(Rejection::Locked), out)
            }
        }
    }
}
