//! How a leader serves reads: its own, and those of followers that request a read index.
//!
//! A read sees everything that was chosen when it arrived. To ensure this, a round of heartbeats
//! that started after the read's arrival must be answered by enough acceptors that every phase 1
//! quorum contains one of them. Then no later ballot can have chosen a value before. For a lease
//! these acceptors have promised to refuse other ballots for a while, counted from when the
//! heartbeat was *sent* (MPX-P07).

use std::time::Duration;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{leading::Leading, state::State};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
        read::{Read, ReadLevel},
    },
    protocols::{
        leadership::{ReadState, lease_length},
        multi_paxos::{Config, Message, Role},
    },
};

impl Config {
    /// Returns for how long a leader may rely on an acceptor's promise to refuse other ballots. The
    /// acceptor keeps it for an election timeout by its own clock, which may be faster.
    pub(in crate::protocols::multi_paxos) fn lease_length(&self) -> Duration {
        let drift = self.clock_drift();
        lease_length(self.election_timeout(), drift)
    }

    /// Returns the largest value that enough acceptors have reached for every phase 1 quorum to
    /// contain one of them.
    fn reached<T: Ord + Copy + Default>(&self, reached: impl FnMut(NodeId) -> T) -> T {
        let mut values: Vec<T> = self.acceptors().map(reached).collect();
        values.sort_unstable();
        // The acceptors before this position are fewer than a phase 1 quorum.
        let position = self.rival_prepare() - 1;
        values.get(position.min(values.len() - 1)).copied().unwrap_or_default()
    }
}

impl Leading {
    /// Answers reads under a lease, or lets acceptors confirm them.
    pub(super) fn on_read(
        &mut self,
        state: &mut State,
        now: Time,
        reads: Vec<Read>,
        out: &mut Effects<Role>,
    ) {
        let limit = state.config.proposals_max();
        let from_lease = self.holds_lease(state, now);
        for read in reads {
            let Some(Read { ticket, level }) = state.try_local_read(now, read, out) else {
                continue;
            };
            if from_lease && level == ReadLevel::Lease {
                out.push(Effect::ReadReady { ticket, at: self.chosen() });
            } else if self.reads.len() >= limit {
                out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            } else {
                mutant! { if wrong::takes_read(state, self, ticket, out) { continue } }
                self.reads.push(ticket);
            }
        }
        self.advance_reads(state, now, out);
    }

    /// Handles a follower's request for a read index.
    pub(super) fn on_read_index(
        &mut self,
        state: &mut State,
        now: Time,
        follower: NodeId,
        id: u64,
        lease: bool,
        out: &mut Effects<Role>,
    ) {
        if lease && self.holds_lease(state, now) {
            return reply_read_index(state, follower, id, self.chosen(), out);
        }
        self.reads.add_request(follower, id);
        self.advance_reads(state, now, out);
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        (round, promise, known, base): (u64, Option<Duration>, Index, Index),
        out: &mut Effects<Role>,
    ) {
        if round > self.reads.round() {
            tracing::error!(%from, round, "an acceptor answers a heartbeat that was never sent");
            return;
        }
        if state.config.membership().is_member(from) {
            self.on_follower(now, from, known, base);
        }
        let Some(progress) = self.note_message(from, now) else { return };
        progress.on_round(round);
        self.on_promise(state, from, round, promise);
        self.advance_reads(state, now, out);
    }

    /// Answers confirmed reads, and starts a round of heartbeats for the waiting ones.
    pub(super) fn advance_reads(&mut self, state: &mut State, now: Time, out: &mut Effects<Role>) {
        // After a new configuration is chosen, other acceptors may decide. This round does not ask
        // them.
        if self.reads.is_idle() || !self.knows_all() || self.is_over() {
            return;
        }
        let progress = &self.progress;
        let round =
            state.config.reached(|node| progress.get(&node).map_or(0, |acceptor| acceptor.round()));
        if let Some((asked_at, at, reads)) = self.reads.confirmed(round) {
            state.confirm(asked_at, at);
            for ticket in reads.tickets {
                out.push(Effect::ReadReady { ticket, at });
            }
            for (follower, id) in reads.requests {
                reply_read_index(state, follower, id, at, out);
            }
        }
        if self.reads.start(now, self.chosen()) {
            self.broadcast_heartbeat(state, now, out);
        }
    }

    /// Returns whether this leader knows all values that earlier leaders may have chosen.
    pub(super) fn knows_all(&self) -> bool {
        self.chosen() >= self.first_own_slot
    }

    /// Notes an acceptor's promise to refuse other ballots, from its answer to heartbeat `round`.
    fn on_promise(
        &mut self,
        state: &State,
        acceptor: NodeId,
        round: u64,
        promise: Option<Duration>,
    ) {
        if !state.config.lease() {
            return;
        }
        let Some(promise) = promise else { return };
        let Some(sent) = self.rounds.began(round) else { return };
        // The two nodes may be configured differently: the shorter time counts.
        let length = state.config.lease_length().min(promise);
        let until = self.promised.entry(acceptor).or_default();
        *until = (*until).max(sent + length);
    }

    /// Returns until when no other node can lead, as far as this leader knows; `None` if it has no
    /// lease. If acceptors have stopped answering, the time is long past.
    pub(super) fn lease_until(&self, state: &State) -> Option<Time> {
        if !state.config.lease()
            || !self.knows_all()
            || self.is_lease_void
            || self.next_configuration.is_some()
        {
            return None;
        }
        let promised = &self.promised;
        Some(state.config.reached(|node| promised.get(&node).copied().unwrap_or_default()))
    }

    /// Returns whether no other node can lead at `now`. `now` must not be earlier than the arrival
    /// of the read.
    fn holds_lease(&self, state: &State, now: Time) -> bool {
        self.lease_until(state).is_some_and(|until| now < until)
    }
}

/// Answers a follower's request: its reads must see everything up to `index`.
fn reply_read_index(
    state: &State,
    follower: NodeId,
    id: u64,
    index: Index,
    out: &mut Effects<Role>,
) {
    let to = state.config.proposer(follower);
    let message = Message::ReadIndexReply { id, index };
    out.push(Effect::Send { to, message, after: None });
}
