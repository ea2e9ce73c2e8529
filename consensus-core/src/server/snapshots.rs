//! The times in which a replica lacks its state: while that is lent to a worker, and
//! while it is restored from a snapshot.

use std::mem;

use super::{Effect, Effects, Now, Server, State};
use crate::{
    contract::error::SubmitError, state::replica::AnyReplica, storage::snapshot::SnapshotId,
};

impl<C, R> Server<C, R> {
    /// Moves the state out, for a host that has no memory for a copy. Until
    /// [`Input::Returned`](super::Input::Returned), calls wait or go to another leader.
    ///
    /// # Panics
    /// Unless the replica has its state.
    pub fn lend(&mut self) -> Box<AnyReplica> {
        assert!(self.has_state(), "the state is lent to one worker at a time");
        self.state = State::Lent;
        self.replica.lend()
    }

    /// Returns whether the state is lent.
    pub fn is_lent(&self) -> bool {
        matches!(self.state, State::Lent)
    }

    /// Returns whether the server waits for [`Input::Restored`](super::Input::Restored).
    pub fn is_restoring(&self) -> bool {
        matches!(self.state, State::Restoring)
    }

    /// Returns whether the replica has its state.
    #[inline]
    pub(super) fn has_state(&self) -> bool {
        matches!(self.state, State::Present)
    }

    /// Lets another node lead while the state is away. If that fails, calls wait for the state.
    pub(super) fn on_long_loan(&mut self) {
        if self.leads() && self.trusts_peers() {
            self.transfer(None);
        }
    }

    /// Refers the commands and queries that wait for the lent state to another leader.
    pub(super) fn refer_to_leader(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let leader = self.other_leader();
        if leader.is_none() || !self.trusts_peers() {
            return;
        }
        let paused = self.waiting.take_all();
        self.refuse(now, paused, &SubmitError::NotLeader { leader }, out);
        // Only this replica can tell whether it has caught up.
        let catch_up = self.reads.catch_up_ticket();
        let reads = self.reads.take(&|ticket| Some(ticket) != catch_up);
        self.refuse(now, reads, &SubmitError::NoState { leader }, out);
    }

    pub(super) fn on_returned(
        &mut self,
        now: Now<'_>,
        mut lent: Box<AnyReplica>,
        out: &mut Effects<C, R>,
    ) {
        self.replica.take_back(&mut lent);
        self.state = State::Present;
        self.backlog.release_held();
        self.serve_reads(now, out);
        self.review_waiting(now, out);
    }

    pub(super) fn on_restore_snapshot(&mut self, snapshot: SnapshotId, out: &mut Effects<C, R>) {
        self.state = State::Restoring;
        self.backlog.drop_held();
        if self.replica.is_on_disk() {
            // Its file is about to be replaced.
            self.drop_replica(out);
        }
        out.push(Effect::RestoreSnapshot(snapshot));
    }

    pub(super) fn on_restored(
        &mut self,
        now: Now<'_>,
        restored: Result<Box<AnyReplica>, String>,
        out: &mut Effects<C, R>,
    ) {
        self.abandon_claims(now, out);
        self.review_after_restore();
        self.forget_postponed_digest();
        match restored {
            Ok(mut replica) => {
                // Entries were held if an earlier attempt has failed, as on a full disk.
                self.backlog.release_held();
                // Only the replaced replica has seen which of the waiting entries are skipped.
                for entry in self.backlog.entries() {
                    replica.look_ahead(entry);
                }
                self.config.prepare(&mut replica);
                self.state = State::Present;
                out.push(Effect::Free(mem::replace(&mut self.replica, replica)));
            }
            Err(reason) => self.state = State::Unreadable(reason),
        }
        self.report_stopped(out);
        // There may be no entry to apply after the snapshot for a long time.
        self.serve_reads(now, out);
    }
}
