//! What the server of a region does for splits and merges: it samples the calls, and lets
//! a hand-over read the replica.

use std::mem;

use bytes::Bytes;

use super::{Now, Server};
use crate::{
    base::{invariant::assert_holds, time::Time},
    contract::{log::Decided, process::Ticket},
    state::{
        replica::{Batch, EnvelopeRef, GroupCommand, Size, with_key_of},
        spans::{Action, HandOver, Layout, Next, Progress, Step, invariants::check_hand_over},
        transaction::Call,
    },
};

/// A sample of calls has up to so many keys.
const SAMPLES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct RegionWork {
    /// The calls since the last measurement, and its time.
    calls: u64,
    since: Time,
    /// The key of one in 2^`halvings` requests.
    sampled_keys: Vec<String>,
    requests: u64,
    halvings: u32,
    /// Whether the states were measured for the next report of the size.
    are_states_measured: bool,
}

impl RegionWork {
    /// Counts a request with so many calls. Returns whether it belongs in the sample.
    #[inline]
    fn count(&mut self, calls: u8) -> bool {
        self.calls += u64::from(calls);
        self.requests += 1;
        self.requests.trailing_zeros() >= self.halvings
    }

    /// Adds the key of a call to the sample. A full sample is halved, and so is the rate of
    /// sampling.
    fn sample(&mut self, call: &[u8]) {
        let Some(key) = with_key_of(call, |key| String::from_utf8_lossy(key).into_owned()) else {
            return;
        };
        self.sampled_keys.push(key);
        if self.sampled_keys.len() == SAMPLES_MAX {
            self.sampled_keys = mem::take(&mut self.sampled_keys).into_iter().step_by(2).collect();
            self.halvings += 1;
        }
    }
}

/// Returns the first command or query in an entry. It stands for the entry in the sample.
fn first_call(entry: &Bytes) -> Option<Bytes> {
    if let Some(mut batch) = Batch::in_entry(entry) {
        return batch.next().map(|command| entry.slice_ref(command));
    }
    if let Some(command) = GroupCommand::in_entry(entry)
        && let Some(transaction) = command.transaction()
    {
        let (Call::Command(call) | Call::Query(call)) = transaction.calls().first()?;
        return Some(call.clone());
    }
    EnvelopeRef::command(entry)
}

impl<C, R> Server<C, R> {
    /// Lets a hand-over take its next step. Returns `None` while the replica has no current state.
    pub fn hand_over(
        &mut self,
        now: Time,
        process: &mut HandOver,
        reply: &Progress,
    ) -> Option<Next> {
        if !self.has_state() || self.is_stopped() {
            return None;
        }
        let next = process.step(now, &mut self.replica, reply.clone());
        if self.config.checks.is_some() {
            assert_holds(
                check_hand_over(process, self.replica.ownership(), &next),
                &self.config.node,
            );
        }
        Some(next)
    }

    /// Returns whether the region was called since it was last measured.
    pub fn was_called(&self) -> bool {
        self.region.calls > 0
    }

    /// Does a short part of the work of [`Self::measure`]. Returns whether all of it is done.
    ///
    /// A host calls this with pauses, so that a large region does not keep its callers waiting.
    pub fn prepare_measurement(&mut self) -> bool {
        let is_done = !self.has_state() || self.replica.measure_states();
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
        let elapsed_ms = now.since(work.since).as_millis() as u64;
        work.since = now;
        let calls = mem::take(&mut work.calls);
        let sampled_keys = mem::take(&mut work.sampled_keys);
        work.halvings = 0;
        if !self.has_state() {
            return None;
        }
        let size = self.replica.size(&sampled_keys)?;
        let wall = self.stamps.latest() + self.stamps.age(now);
        let idempotency_keys = self.replica.key_usage(wall).kept;
        let key_percent = (idempotency_keys * 100 / self.config.keys_max.max(1)) as u64;
        let calls_per_second = calls * 1_000 / elapsed_ms.max(1);
        Some(Size { calls: calls_per_second, key_percent, ..size })
    }

    /// Counts an applied entry towards the load of a region, if this node has proposed it.
    #[inline]
    pub(super) fn count_entry_as_load(&mut self, entry: &Decided, calls: u8) {
        if self.config.root.is_none() || entry.ticket.is_none() {
            return;
        }
        let Some(command) = &entry.command else { return };
        let is_sampled = self.region.count(calls);
        if is_sampled && let Some(call) = first_call(command) {
            self.region.sample(&call);
        }
    }

    /// Counts a query towards the load of a region, if this node leads.
    #[inline]
    pub(super) fn count_query_as_load(&mut self, ticket: Ticket) {
        if self.config.root.is_none() || !self.leads() {
            return;
        }
        let Some(query) = self.query(ticket).cloned() else { return };
        let is_sampled = self.region.count(1);
        if is_sampled {
            self.region.sample(&query);
        }
    }

    /// Returns whether the group was made for a split that has not reached it.
    #[inline]
    pub(super) fn awaits_span(&self) -> bool {
        self.config.root.is_some_and(|(root, _)| root != self.config.group)
            && self.replica.ownership().is_none()
    }

    /// Returns the entry that a root with the layout `range` needs before its first command, unless
    /// that entry is applied.
    pub(super) fn missing_layout(&self) -> Option<GroupCommand> {
        let is_missing = self.config.root == Some((self.config.group, Layout::Range))
            && self.replica.ownership().is_none();
        is_missing.then(|| {
            GroupCommand::HandOver(Step { id: 0, layout: Layout::Range, action: Action::Own })
        })
    }

    /// Proposes the missing layout if the group is ready for it, and looks again later.
    pub(super) fn propose_missing_layout(&mut self, now: Now<'_>) {
        let Some(command) = self.missing_layout() else { return };
        self.releases.review_later(now.time);
        if self.replica.versions().has_effects() && now.node.is_region() {
            self.call_group(now.time, &command);
        }
    }

    /// Returns whether an entry must wait because a region is new. Before it is raised, idempotency
    /// keys would follow the rules of the first release.
    #[inline]
    pub(super) fn is_too_early_for_region(&self, now: Now<'_>, entry: &Bytes) -> bool {
        if self.config.root.is_none() {
            return false;
        }
        let is_new = !self.replica.versions().has_effects()
            || self.awaits_span()
            || self.missing_layout().is_some();
        is_new && now.node.is_region() && GroupCommand::may_use_state(entry)
    }
}
