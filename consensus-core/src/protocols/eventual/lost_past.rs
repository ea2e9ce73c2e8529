//! Lets a session go on whose token names changes that no member has.
//!
//! Rounds close the writers that some replica has seen, so tokens stop waiting for their lost
//! changes. But all changes of a writer may be lost with its disk, and a restored cluster knows
//! neither the writers nor the rounds that came after its backup. So a replica *searches* for each
//! unknown part of a token: it asks for rounds. If these do not bring the part, it is lost.
//!
//! No timeout is involved: while a member is down, no round ends. The result is kept only in this
//! process, so invented tokens cannot make the group's state grow.

use super::{execution::Call, replica::Replica};
use crate::{base::sorted::SortedMap, state::dot::Writer};

/// How many rounds a search takes. The writer may have been one round ahead of this replica, and its
/// last message can be taken a round later. The pulls of the fourth round find all that was taken.
const ROUNDS_OF_A_SEARCH: u64 = 4;

/// The maximum number of searches that are remembered. Further ones begin when these have ended.
const SEARCHES_MAX: usize = 1_024;

/// The searches in the present view, each with the number of finished rounds at which it ends.
pub(super) type Searches = SortedMap<TokenPart, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TokenPart {
    Writer(Writer),
    /// The writers that were closed up to this round.
    Round(u64),
}

impl Replica {
    /// Begins to search for the parts of a call's token that this replica does not know.
    pub(super) fn search_past(&mut self, call: &Call) {
        let Some(past) = &call.request.after else { return };
        let writers = past.dots().map(|dot| TokenPart::Writer(dot.writer));
        let mut parts = Vec::from_iter(writers.chain([TokenPart::Round(past.folded)]));
        parts.retain(|part| !self.knows(*part) && !self.searches.contains_key(part));
        let finished = self.round.finished;
        if self.searches.len() + parts.len() > SEARCHES_MAX {
            self.searches.retain(|_, ends_at| *ends_at > finished);
        }
        for part in parts.into_iter().take(SEARCHES_MAX - self.searches.len()) {
            self.searches.insert(part, finished + ROUNDS_OF_A_SEARCH);
        }
    }

    /// Returns whether a search needs another round.
    pub(super) fn is_searching(&self) -> bool {
        self.searches.keys().any(|part| !self.knows(*part) && !self.is_lost(*part))
    }

    /// Removes what is lost from a call's token, and so from the token of its answer.
    pub(super) fn drop_lost_past(&self, call: &mut Call) {
        let Some(past) = &mut call.request.after else { return };
        past.vector.retain(|writer| !self.is_lost(TokenPart::Writer(*writer)));
        if self.is_lost(TokenPart::Round(past.folded)) {
            past.folded = 0;
        }
    }

    /// Returns the writers that searches have not found, for the simulator's checks.
    pub(crate) fn lost_writers(&self) -> impl Iterator<Item = Writer> {
        self.searches.keys().filter_map(|part| match *part {
            TokenPart::Writer(writer) => self.is_lost(*part).then_some(writer),
            TokenPart::Round(_) => None,
        })
    }

    fn knows(&self, part: TokenPart) -> bool {
        match part {
            TokenPart::Writer(writer) => {
                self.seen.get(&writer) > 0
                    || self.complete.dots.vector.get(&writer) > 0
                    || self.progress.rounds.closed.contains_key(&writer)
            }
            TokenPart::Round(round) => round <= self.complete.dots.folded,
        }
    }

    fn is_lost(&self, part: TokenPart) -> bool {
        let Some(ends_at) = self.searches.get(&part) else { return false };
        let has_ended = self.round.finished >= *ends_at;
        match part {
            TokenPart::Writer(_) => has_ended && !self.knows(part),
            // Once this group has reached the round, its own tokens can name it too.
            TokenPart::Round(round) => has_ended && round > self.progress.rounds.number,
        }
    }
}
