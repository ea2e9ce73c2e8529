//! Finds the participant of a transaction that many other transactions use too.
//!
//! A prepared branch locks its keys for two rounds of consensus, so such transactions take turns.
//! The home locks nothing between rounds, and can commit any number of them in one round. So the
//! group with a busy key should be the home.
//!
//! The counts are approximate, and each node has its own. A poor choice only costs time.

use twox_hash::XxHash3_64;

use crate::{
    contract::process::GroupId,
    state::request::{Call, split_key},
};

/// The number of counters. Keys with the same hash share one. All counters are halved every
/// `COUNTERS` uses, so the counter of a rare key stays near one.
const COUNTERS: usize = 4_096;

/// How often the recent transactions of a node have used each key.
#[derive(Clone, Debug)]
pub struct BusyKeys {
    counters: Vec<u32>,
    uses_since_halving: usize,
    factor: u32,
}

impl BusyKeys {
    /// The usual argument of [`Self::new`]. With a low factor, two transactions on the same keys
    /// would often choose different homes, and then be in each other's way.
    pub const FACTOR: u32 = 8;

    /// A participant counts as busy if it was used more than `factor` times as often as any other.
    pub fn new(factor: u32) -> Self {
        Self { counters: vec![0; COUNTERS], uses_since_halving: 0, factor }
    }

    /// Counts the calls of a transaction to each group. Returns the busy group, if there is one.
    pub fn count<'a>(
        &mut self,
        branches: impl Iterator<Item = (GroupId, &'a [Call])>,
    ) -> Option<GroupId> {
        let mut busiest = None;
        let mut most_uses = 0;
        let mut second_most_uses = 0;
        for (group, calls) in branches {
            let uses = calls.iter().map(|call| self.count_call(group, call)).max().unwrap_or(0);
            second_most_uses = second_most_uses.max(uses.min(most_uses));
            if uses > most_uses {
                most_uses = uses;
                busiest = Some(group);
            }
        }
        busiest.filter(|_| most_uses > second_most_uses.saturating_mul(self.factor))
    }

    /// Returns how often the call's key was used, including this time.
    fn count_call(&mut self, group: GroupId, call: &Call) -> u32 {
        self.uses_since_halving += 1;
        if self.uses_since_halving == COUNTERS {
            self.uses_since_halving = 0;
            self.counters.iter_mut().for_each(|counter| *counter /= 2);
        }
        let (Call::Command(operation) | Call::Query(operation)) = call;
        // A state outside of a family counts as a single key.
        let (key, _) = split_key(operation).unwrap_or_default();
        let place = XxHash3_64::oneshot_with_seed(group.0, key) as usize % COUNTERS;
        let counter = self.counters.get_mut(place).expect("the place is below the length");
        *counter += 1;
        *counter
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::request::with_key;

    /// Counts 10,000 transfers between two groups. Returns how often each of them was the busy one.
    fn transfer(busy_keys: &mut BusyKeys, keys_of: impl Fn(usize) -> [usize; 2]) -> [usize; 2] {
        let mut chosen = [0, 0];
        for number in 0..10_000 {
            let calls =
                keys_of(number).map(|key| [Call::Command(with_key(&key.to_string(), &[]).into())]);
            let branches = [(GroupId(0), &calls[0][..]), (GroupId(1), &calls[1][..])];
            if let Some(GroupId(group)) = busy_keys.count(branches.into_iter()) {
                chosen[group as usize] += 1;
            }
        }
        chosen
    }

    // Goal: a group with a few busy keys is nearly always chosen, also after the load has moved.
    #[test]
    fn busy_group_is_found() {
        let mut busy_keys = BusyKeys::new(BusyKeys::FACTOR);
        assert!(matches!(
            transfer(&mut busy_keys, |number| [number % 10, number]),
            [9_700..=10_000, 0]
        ));
        assert!(matches!(transfer(&mut busy_keys, |number| [number, 7]), [0..30, 9_700..=10_000]));
    }

    // Goal: the order of locks is kept if all keys are equally busy, or equally rare.
    #[test]
    fn even_load_has_no_busy_group() {
        let new = || BusyKeys::new(BusyKeys::FACTOR);
        assert_eq!(transfer(&mut new(), |number| [number % 3, number % 5]), [0, 0]);
        assert!(matches!(transfer(&mut new(), |number| [number, number]), [0..5, 0..5]));
    }
}
