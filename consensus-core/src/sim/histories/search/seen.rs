//! The points that a search has visited.

use std::collections::BTreeMap;

use super::{ALIKE_MAX, REMEMBERED_MAX, Search};
use crate::sim::histories::{history::Moment, linearizability::Model};

/// The points that a search has visited.
#[derive(Default)]
pub(super) struct Seen {
    /// The ways to each point, by a hash of the state and of the required operations that were
    /// placed. An empty list means a way that has left all optional operations open.
    pub(super) ways: BTreeMap<u128, Vec<Way>>,
    pub(super) size: usize,
}

/// What a way to a point has used up, so that later points cannot use it.
pub(super) struct Way {
    pub(super) latest: Moment,
    /// The optional operations that were placed, and could otherwise still be placed after
    /// `latest`.
    pub(super) taken: Vec<usize>,
}

impl Seen {
    /// Adds a point. Returns false if a known point with the same state leaves at least the same
    /// operations open.
    pub(super) fn adds<M: Model>(
        &mut self,
        search: &Search<'_, M>,
        state: &M::State,
        is_distinguishable: bool,
        latest: Moment,
    ) -> bool {
        if self.size >= REMEMBERED_MAX {
            *self = Self::default();
        }
        let mut bytes = [0; 32];
        let (digest, placed) = bytes.split_at_mut(16);
        if is_distinguishable {
            digest.copy_from_slice(&search.model.digest(state).to_le_bytes());
        }
        placed.copy_from_slice(&search.hash.to_le_bytes());
        let key = twox_hash::XxHash3_128::oneshot(&bytes);

        let is_live = |at: &usize| search.until(*at).is_none_or(|until| until >= latest);
        let passed = search.passed(latest);
        let covers = |way: &Way| {
            search.passed(way.latest) <= passed
                && way.taken.iter().all(|at| search.taken.contains(at) || !is_live(at))
        };
        if let Some(ways) = self.ways.get(&key)
            && (ways.is_empty() || ways.iter().any(covers))
        {
            return false;
        }
        let ways = self.ways.entry(key).or_default();
        let taken: Vec<usize> = search.taken.iter().copied().filter(is_live).collect();
        self.size += 1 + taken.len();
        if passed == 0 && taken.is_empty() {
            ways.clear();
        } else {
            if ways.len() == ALIKE_MAX {
                ways.remove(0);
            }
            ways.push(Way { latest, taken });
        }
        true
    }
}
