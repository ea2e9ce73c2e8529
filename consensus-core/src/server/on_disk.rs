//! What differs if the replica is on disk: its reads can fail, it can be ahead of its log after a
//! restart, and it must wait if its changes are written too slowly.

use std::{mem, vec::IntoIter};

use super::{Effect, Effects, Now, Server, State};
use crate::state::replica::Mutant;
use crate::{
    contract::{
        error::SubmitError,
        log::{Decided, Index},
    },
    state::replica::AnyReplica,
};

impl<C, R> Server<C, R> {
    /// Returns a replica on disk, so that its host can save its head and do its upkeep.
    pub fn replica_on_disk(&mut self) -> Option<&mut AnyReplica> {
        (self.has_state() && self.replica.is_on_disk()).then_some(&mut *self.replica)
    }

    /// Stops or resumes the applying of entries. Calls are still routed and proposed meanwhile.
    ///
    /// With a `problem`, such as a full disk, the wait may be long. The replica then counts as
    /// stopped, so that another node leads and answers its callers.
    pub fn set_waiting_for_disk(&mut self, is_waiting: bool, problem: Option<String>) {
        self.disk_problem = problem.filter(|_| is_waiting);
        let was_waiting = mem::replace(&mut self.is_waiting_for_disk, is_waiting);
        if was_waiting && !is_waiting {
            self.backlog.release_held();
        }
    }

    /// Reports what has happened to the rows since the last flush.
    #[inline]
    pub(super) fn review_disk(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.replica.is_on_disk() && !self.check_reads(now, out) {
            self.report_stopped(out);
            if self.disk_problem.is_some() {
                self.serve_reads(now, out);
            }
        }
    }

    /// Notes that the replica comes from a checkpoint, which may be ahead of the log's start.
    ///
    /// A checkpoint replaces the previous one before the journal records it. After a crash between
    /// the two, the protocol replays its log from the previous one.
    pub fn set_loaded_checkpoint(&mut self, index: Index) {
        self.loaded_checkpoint = index;
    }

    /// Drops the entries that the loaded checkpoint already has.
    #[inline]
    pub(super) fn skip_checkpointed(&mut self, entries: &mut IntoIter<Decided>) {
        while let Some(entry) = entries.as_slice().first()
            && entry.index <= self.loaded_checkpoint.min(self.replica.applied())
            && !self.has_bug(Mutant::CheckpointAppliedAgain)
        {
            self.backlog.subtract(entry);
            entries.next();
        }
    }

    /// Drops the replica if a read of a row has failed. Returns whether that is so.
    #[inline]
    pub(super) fn stop_if_read_failed(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> bool {
        self.replica.is_on_disk() && self.check_reads(now, out)
    }

    #[inline(never)]
    fn check_reads(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> bool {
        let Some(failure) = self.replica.read_failure() else { return false };
        // The last command may have run on a default state. Its events, messages and votes must not
        // be seen, so nothing of the replica is kept.
        self.drop_replica(out);
        self.state = State::Unreadable(failure.to_string());
        out.push(Effect::ReadFailed(failure));
        self.report_stopped(out);

        let mut waiting = self.locks.step_down();
        waiting.extend(self.locks.take_reads());
        self.refuse(now, waiting, &SubmitError::NotLeader { leader: self.other_leader() }, out);
        self.abandon_claims(now, out);
        self.serve_reads(now, out);
        true
    }

    /// Replaces a replica on disk by an empty one that checks calls in the same way.
    pub(super) fn drop_replica(&mut self, out: &mut Effects<C, R>) {
        let empty = self.replica.without_data(self.replica.versions(), self.replica.key_lifetime());
        out.push(Effect::Free(mem::replace(&mut self.replica, empty)));
    }
}
