//! Tells an erasure when a replica has forgotten what was deleted or overwritten before some time.

use super::{replica::Replica, rounds::pull_times, store::STATE};
use crate::{base::time::Time, contract::process::Token, state::dot::Context};

/// The point at which a replica had all changes that any replica had made before some time.
#[derive(Clone, Copy, Debug)]
pub struct PulledChanges {
    token: Token,
    round: u64,
}

impl PulledChanges {
    /// Returns `None` unless the replica has pulled from all its peers after `time`.
    pub fn after(replica: &Replica, time: Time) -> Option<Self> {
        let pulls = pull_times(replica);
        let is_pulled = |peer| pulls.iter().any(|(from, began)| *from == peer && *began > time);
        let is_replica = replica.progress.view.has(replica.config.node);
        let has_all = is_replica && replica.others().into_iter().all(is_pulled);
        has_all.then(|| Self {
            token: replica.journal.latest(),
            round: replica.progress.rounds.number,
        })
    }

    /// Returns whether these changes have left no trace of what they removed.
    pub fn have_settled(self, replica: &Replica) -> bool {
        let store = &replica.store;
        // The mark of a delete has the state's key, and so has a hint.
        let has_marks = store.pending.iter().any(|(_, key)| {
            let is_older = store.get(key).is_some_and(|stored| stored.token <= self.token);
            key.first() == Some(&STATE) && is_older
        });
        let hints = replica.hints.values().chain(replica.hints_in_flight().map(|(_, keys)| keys));
        let has_hints = hints.flatten().any(|key| store.get(key).is_none());
        // The group's log has the records of a restore until a round ends. No change is stable sooner.
        let seen = Context { vector: replica.seen.clone(), folded: 0 };
        let has_ended_round = replica.progress.rounds.number > self.round
            || seen.dots().all(|dot| replica.stability().has(dot));
        !has_marks && !has_hints && has_ended_round
    }
}
