//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    ReadRounds,
    freshness::{ReadBug, ReadState},
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        process::Ticket,
        read::{Read, ReadLevel},
    },
};

pub(super) fn joins_repeated_request(
    state: &impl ReadState,
    asked: &mut Vec<Read>,
    waiting: &mut Vec<Read>,
) {
    if state.has_read_bug(ReadBug::JoinsRepeatedRequest) {
        asked.append(waiting);
    }
}

pub(super) fn confirms_later(state: &impl ReadState, covered: usize, all: usize) -> usize {
    if state.has_read_bug(ReadBug::LaterRequestConfirmed) { all } else { covered }
}

/// Lets a bug of the protocol lower the index with which the leader has answered.
pub(super) fn index_to_see(state: &impl ReadState, index: Index) -> Index {
    state.read_at(index)
}

pub(super) fn timed_at_reply(state: &impl ReadState, asked_at: Time, now: Time) -> Time {
    if state.has_read_bug(ReadBug::TimedAtReply) { now } else { asked_at }
}

pub(super) fn lease_mixed<'a>(
    state: &impl ReadState,
    mut reads: impl Iterator<Item = &'a Read>,
) -> bool {
    state.has_read_bug(ReadBug::LeaseMixed) && reads.any(|read| read.level == ReadLevel::Lease)
}

pub(super) fn lag_ignored<S: ReadState + ?Sized>(state: &S) -> bool {
    state.has_read_bug(ReadBug::LagIgnored)
}

pub(super) fn index_not_awaited<S: ReadState + ?Sized>(
    state: &S,
    level: ReadLevel,
    at: Index,
) -> Index {
    let skips_wait = match level {
        ReadLevel::Stale { .. } => state.has_read_bug(ReadBug::ConfirmedNotApplied),
        ReadLevel::After { .. } => state.has_read_bug(ReadBug::TokenIgnored),
        ReadLevel::Linearizable | ReadLevel::Lease => false,
    };
    if skips_wait { Index::ZERO } else { at }
}

impl ReadRounds {
    /// Adds a read to the running round.
    pub(crate) fn join(&mut self, ticket: Ticket) {
        match &mut self.confirming {
            Some(running) => running.reads.tickets.push(ticket),
            None => self.push(ticket),
        }
    }

    /// Gives the round that has just started the number of the previous one, if there was one.
    pub(crate) fn reuse_previous_round(&mut self) {
        if let Some(running) = &mut self.confirming
            && self.round > 1
        {
            self.round -= 1;
            running.round = self.round;
        }
    }
}
