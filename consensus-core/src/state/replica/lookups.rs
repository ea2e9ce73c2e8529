//! Answers lookups in the indexes of a family.
//!
//! The caller of a transaction gets its answer before all groups have carried it out. Until then a
//! group only has locks, and any locked key may be about to enter or leave the range of a lookup.
//! So a lookup must wait. It cannot wait until no key is locked, since that may never happen under
//! constant transactions. It waits only for those transactions that were prepared when its first
//! request arrived: one that is prepared later was not committed before the lookup began.
//!
//! The group tells the caller which transactions these are, and the caller sends them back in a
//! second request. So the group stores nothing, and any replica can answer that request.

use super::{AnyState, Rejection, Replica};
use crate::{
    base::msgpack::{COMMAND_DEPTH_MAX, is_deeper},
    state::{
        index::{Lookup, LookupAnswer, Reader, Refusal},
        mutant::Mutant,
        spans::Span,
    },
};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Builds the indexes of a new or restored replica, so that its first lookup need not.
    pub fn build_indexes(&self) {
        if let Some(states) = self.machine.as_indexed() {
            states.indexes();
        }
    }

    /// Answers a lookup for the keys in `span`.
    pub(super) fn look_up(&self, lookup: &Lookup, span: &Span) -> Result<LookupAnswer, Rejection> {
        self.check_span(span, false)?;
        let Some(states) = self.machine.as_indexed() else {
            return Ok(LookupAnswer::Refused(Refusal::OtherRelease));
        };
        if lookup.query.as_ref().is_some_and(|query| is_deeper(query, COMMAND_DEPTH_MAX)) {
            return Err(Rejection::Malformed);
        }
        // During a hand-over, the index also has keys that another region serves.
        let takes_all_keys = span.is_all() || self.bugs.has(Mutant::LookupIgnoresSpan);
        let layout = self.layout();
        let is_covered = |key: &str| {
            key.starts_with(&lookup.key_prefix)
                && (takes_all_keys || layout.is_in(key.as_bytes(), span))
                && !self.local.pins.hides(key)
        };
        if let Some(awaited) = &lookup.awaited {
            if awaited.iter().any(|id| self.locks_of(*id).is_some()) {
                return Err(Rejection::Locked);
            }
        } else {
            let holders = self.tables.transactions.holders_where(&is_covered);
            if !holders.is_empty() && !self.bugs.has(Mutant::LookupIgnoresLocks) {
                return Ok(LookupAnswer::Await(holders));
            }
        }
        let reader = Reader {
            lookup,
            is_covered: &is_covered,
            add_values: &|key, index, values| states.add_values(key, index, values),
            // The remaining locks belong to later transactions, so the query need not wait.
            answer: &|key, query| self.answer_unlocked(key, query),
            is_budget_spent: &self.read_budget(),
        };
        reader.read(states.indexes())
    }
}
