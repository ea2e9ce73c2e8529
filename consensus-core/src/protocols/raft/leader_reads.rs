//! How a leader serves reads: its own, and those of followers that request a read index (8;
//! dissertation 6.4).

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Raft, leader::Leader, message::Message, mutant::Mutant, progress::Progress, state::State,
};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
        read::{Read, ReadLevel},
    },
    protocols::leadership::ReadState,
};

impl Leader {
    /// Answers reads from a lease, or starts to confirm them by a majority.
    pub(super) fn on_read(
        &mut self,
        state: &mut State,
        now: Time,
        reads: Vec<Read>,
        out: &mut Effects<Raft>,
    ) {
        self.quiescence.note_activity();
        let limit = state.config.proposals_max();
        let asked = reads.iter().any(|read| state.allows_lease(read.level));
        let from_lease = asked && self.can_answer_from_lease(state, now);
        for read in reads {
            let Some(Read { ticket, level }) = state.try_local_read(now, read, out) else {
                continue;
            };
            if from_lease && state.allows_lease(level) {
                out.push(Effect::ReadReady { ticket, at: state.committed() });
                continue;
            }
            if self.reads.len() >= limit {
                out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            } else {
                mutant! { if wrong::takes_read(state, self, ticket, out) { continue } }
                self.reads.push(ticket);
            }
        }
        self.advance_reads(state, now, out);
    }

    /// Answers reads that a majority has confirmed, and starts a round for those that wait.
    pub(super) fn advance_reads(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) {
        // Until an entry of this term is committed, the commit index may be too low (RAFT-P16).
        if state.committed() < self.noop && !state.has_bug(Mutant::ReadBeforeFirstCommit) {
            return;
        }
        loop {
            let round = self.round_of_quorum(state);
            let Some((asked_at, at, reads)) = self.reads.confirmed(round) else {
                if !self.reads.start(now, state.committed()) {
                    return;
                }
                self.broadcast_heartbeat(state, now, out);
                // The only voter is a majority already, so the round is confirmed at once.
                continue;
            };
            state.confirm(asked_at, at);
            for ticket in reads.tickets {
                out.push(Effect::ReadReady { ticket, at });
            }
            for (follower, id) in reads.requests {
                reply_read_index(state, follower, id, at, out);
            }
        }
    }

    /// Returns the latest round of heartbeats that a majority has answered.
    fn round_of_quorum(&self, state: &State) -> u64 {
        state.quorum().reached(|node| {
            if node == state.id() {
                return self.reads.round();
            }
            self.progress.get(&node).map_or(0, Progress::round)
        })
    }

    /// Handles a follower's request for a read index.
    pub(super) fn on_read_index(
        &mut self,
        state: &mut State,
        now: Time,
        follower: NodeId,
        id: u64,
        lease: bool,
        out: &mut Effects<Raft>,
    ) {
        // The request does not count for the check of the quorum. Otherwise a steady stream of
        // reads could keep a leader in place that no follower acknowledges (L5).
        let is_first = state.committed() < self.noop;
        // Reads that must not depend on clocks are sent in requests with `lease` unset.
        let level = if lease { ReadLevel::Lease } else { ReadLevel::Linearizable };
        let from_lease = state.allows_lease(level) && self.can_answer_from_lease(state, now);
        if from_lease {
            reply_read_index(state, follower, id, state.committed(), out);
            return;
        }
        // The follower was in this term after its reads had arrived, and this replica still is. If
        // the two are a quorum, no later leader can have been elected before these reads.
        if !is_first && is_quorum_with(state, follower) {
            self.quiescence.note_activity();
            // A follower does not learn of a commit from the index, unless the entry is of this term.
            self.announce_commit(state, follower, out);
            reply_read_index(state, follower, id, state.committed(), out);
            return;
        }
        self.reads.add_request(follower, id);
        self.advance_reads(state, now, out);
    }
}

/// Returns whether this replica and one other are a majority of every active set of voters.
fn is_quorum_with(state: &State, other: NodeId) -> bool {
    let quorum = state.quorum();
    mutant! { let quorum = wrong::read_pair_of_new_voters(state, quorum) }
    quorum.reached(|node| node == state.id() || node == other)
}

/// Answers a follower's request with the index that its reads must see.
fn reply_read_index(
    state: &State,
    follower: NodeId,
    id: u64,
    index: Index,
    out: &mut Effects<Raft>,
) {
    let message = Message::ReadIndexReply { term: state.term(), id, index };
    out.push(Effect::Send { to: state.config.peer(follower), message, after: None });
}
