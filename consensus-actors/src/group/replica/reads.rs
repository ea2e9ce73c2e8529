//! Reads that wait until this replica has applied their index.

use consensus_core::{
    StateMachine, SubmitError,
    client::{Answered, Failure},
    pbft::Replies,
    replica::{Rejection, Reply},
};

use super::{Replica, own_attempt};

impl<S: StateMachine> Replica<S> {
    /// Answers the reads whose index is applied.
    pub(super) fn answer_ready_reads(&mut self) {
        if self.digests.divergence.is_some() {
            return self.refuse_pending_reads();
        }
        if self.is_lent() {
            return self.refer_to_leader();
        }
        let applied = self.replica.applied();
        while let Some((at, ticket)) = self.pending_reads.first().copied()
            && at <= applied
        {
            self.pending_reads.remove(&(at, ticket));
            // If there is no query, the caller has given up.
            let query = self.query(ticket);
            let reply: Reply =
                query.map_or(Err(Rejection::Malformed), |query| self.replica.query(query));
            // All replicas must give a remote client the same answer, so that client asks again.
            if reply == Err(Rejection::Locked) && !Replies::is_remote(ticket) {
                self.wait_for_locks(ticket);
                continue;
            }
            let answered = reply.map(|reply| Answered { reply, index: Some(applied) });
            let now = self.context.clock.now();
            self.answer(now, ticket, answered.map_err(Failure::Rejected));
        }
    }

    /// Refuses reads whose index this replica will not apply soon, so that other nodes answer them.
    pub(super) fn refuse_pending_reads(&mut self) {
        let (applied, now) = (self.replica.applied(), self.context.clock.now());
        let leader = self.client.leader().filter(|leader| *leader != self.context.node);
        while let Some((at, ticket)) = self.pending_reads.last().copied()
            && (at > applied || self.digests.divergence.is_some())
        {
            self.pending_reads.remove(&(at, ticket));
            let error = match leader {
                Some(_) => SubmitError::NoState { leader },
                None => SubmitError::NotLeader { leader },
            };
            self.answer(now, ticket, Err(Failure::Refused(error)));
        }
    }

    /// Removes reads that wait for an index and whose callers have given up.
    pub(super) fn drop_abandoned_reads(&mut self) {
        let Self { pending_reads, client, .. } = self;
        let awaits = |ticket| own_attempt(ticket).is_none_or(|attempt| client.awaits(attempt));
        pending_reads.retain(|(_, ticket)| awaits(*ticket));
    }
}
