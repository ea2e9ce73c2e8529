//! The locks of sagas, with a queue for each key. They are semantic locks: they prevent other sagas
//! from using data that a saga has only partly changed (Garcia-Molina and Salem, "Sagas", 1987;
//! Frank and Zahle, 1998).
//!
//! A saga enters the queues of all its keys at once, in the order of the log. It holds its keys
//! when it is the first in each of these queues. So sagas that name all their keys when they begin
//! never deadlock. The keys of a nested saga are held by its root saga, until that has ended. Since
//! a nested saga enters the queues later, it could cause a deadlock; then it is refused.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::barrier::SagaId;

/// The queue of each key. The first saga in a queue holds the key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LockQueues {
    queues: BTreeMap<String, VecDeque<SagaId>>,
    pub(super) keys: BTreeMap<SagaId, BTreeSet<String>>,
}

impl LockQueues {
    /// Returns whether no saga holds a key.
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the first of these keys that another saga holds or waits for, and the saga that
    /// holds it.
    pub(super) fn first_locked<'a>(
        &self,
        saga: SagaId,
        keys: &'a [String],
    ) -> Option<(&'a str, SagaId)> {
        keys.iter().find_map(|key| Some((key.as_str(), self.ahead(saga, key).next()?)))
    }

    /// Returns a key that a saga waits for, and the saga that holds it.
    pub(super) fn waits_for(&self, saga: SagaId) -> Option<(&str, SagaId)> {
        let keys = self.keys.get(&saga)?;
        // Every saga ahead in the queue counts, even if it waits for another key itself (29).
        keys.iter().find_map(|key| Some((key.as_str(), self.ahead(saga, key).next()?)))
    }

    /// Returns the sagas that are ahead of a saga in the queue of a key.
    pub(super) fn ahead(&self, saga: SagaId, key: &str) -> impl Iterator<Item = SagaId> {
        let queue = self.queues.get(key).into_iter().flatten();
        queue.copied().take_while(move |other| *other != saga)
    }

    /// Returns whether a saga would wait for itself, through other sagas, if it also waited for
    /// these keys.
    pub(super) fn causes_deadlock(&self, saga: SagaId, keys: &[String]) -> bool {
        let mut seen = BTreeSet::new();
        let mut next: Vec<SagaId> = keys.iter().flat_map(|key| self.ahead(saga, key)).collect();
        while let Some(other) = next.pop() {
            if other == saga {
                return true;
            }
            if seen.insert(other) {
                let keys = self.keys.get(&other).into_iter().flatten();
                next.extend(keys.flat_map(|key| self.ahead(other, key)));
            }
        }
        false
    }

    /// Adds a saga to the queues of these keys, unless it is already there.
    pub(super) fn enter(&mut self, saga: SagaId, keys: Vec<String>) {
        for key in keys {
            let queue = self.queues.entry(key.clone()).or_default();
            if self.keys.entry(saga).or_default().insert(key) {
                queue.push_back(saga);
            }
        }
    }

    /// Removes a saga from all queues; returns the sagas that were behind it.
    pub(super) fn leave(&mut self, saga: SagaId) -> BTreeSet<SagaId> {
        let mut behind = BTreeSet::new();
        for key in self.keys.remove(&saga).unwrap_or_default() {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            behind.extend(queue.iter().copied().skip_while(|other| *other != saga).skip(1));
            queue.retain(|other| *other != saga);
            if queue.is_empty() {
                self.queues.remove(&key);
            }
        }
        behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    // Goal: the first saga in the queues of all its keys holds them. A waiting saga delays only
    // sagas that need one of its keys.
    #[test]
    fn keys_are_held_in_the_order_of_arrival() {
        let [a, b, c] = [1, 2, 3].map(SagaId);
        let mut queues = LockQueues::default();
        queues.enter(a, keys("x y"));
        queues.enter(b, keys("y z"));
        queues.enter(c, keys("z"));
        assert_eq!(queues.waits_for(a), None);
        assert_eq!(queues.waits_for(b), Some(("y", a)));
        assert_eq!(queues.waits_for(c), Some(("z", b)), "nobody overtakes");
        assert_eq!(queues.leave(a), BTreeSet::from([b]));
        assert_eq!(queues.waits_for(b), None);
        assert_eq!(queues.leave(b), BTreeSet::from([c]));
        assert_eq!(queues.waits_for(c), None);
        assert_eq!(queues.leave(c), BTreeSet::new());
        assert!(queues.queues.is_empty() && queues.keys.is_empty());
    }

    // Goal: a deadlock is detected across any number of sagas, and none is reported where there is
    // none.
    #[test]
    fn deadlocks_are_detected() {
        let [a, b, c] = [1, 2, 3].map(SagaId);
        let mut queues = LockQueues::default();
        for (saga, key) in [(a, "x"), (b, "y"), (c, "z")] {
            queues.enter(saga, keys(key));
        }
        for (saga, key) in [(a, "y"), (b, "z")] {
            assert!(!queues.causes_deadlock(saga, &keys(key)));
            queues.enter(saga, keys(key));
        }
        assert!(queues.causes_deadlock(c, &keys("x")));
        assert!(queues.causes_deadlock(c, &keys("y")));
        assert!(!queues.causes_deadlock(c, &keys("z w")), "what it holds already");
        queues.leave(b);
        assert!(!queues.causes_deadlock(c, &keys("y")));
    }
}
