//! The start keys of ended sagas whose results are no longer kept. A saga that is started again
//! with its key within a day is not carried out again.

use std::collections::{BTreeMap, VecDeque};

use consensus_core::{replica::KEY_LIFETIME, saga::SagaId};
use serde::{Deserialize, Serialize};

/// How many leading bits are zero in a random id. An id that is derived from a start key has other
/// bits there, except for one in 2^32.
const RANDOM_ID_ZEROS: u32 = 32;

/// Makes an id from a random number.
pub(in crate::saga) fn random_id(random: u128) -> SagaId {
    SagaId(random >> RANDOM_ID_ZEROS)
}

/// Tells whether an id is random and not derived from a start key. No call can start such a saga
/// again.
pub(in crate::saga) fn is_random(saga: SagaId) -> bool {
    saga.0.leading_zeros() >= RANDOM_ID_ZEROS
}

/// Tells whether more than a day has passed since `ended`.
fn is_expired(ended: u64, now: u64) -> bool {
    now.saturating_sub(ended) > KEY_LIFETIME.as_millis() as u64
}

/// The ids of the sagas, each with the hash of its definition and input.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StartKeys {
    prints: BTreeMap<SagaId, u128>,
    /// When each saga ended, in milliseconds of the log's time, with the oldest first.
    by_age: VecDeque<(u64, SagaId)>,
}

impl StartKeys {
    /// Keeps the key of a saga that ended at `ended`. A saga with a random id has no key.
    pub(super) fn keep(&mut self, saga: SagaId, print: u128, ended: u64) {
        if !is_random(saga) && self.prints.insert(saga, print).is_none() {
            self.by_age.push_back((ended, saga));
        }
    }

    /// Removes the keys that are older than a day.
    pub(super) fn expire(&mut self, now: u64) {
        while let Some((_, saga)) = self.by_age.pop_front_if(|(ended, _)| is_expired(*ended, now)) {
            self.prints.remove(&saga);
        }
    }

    /// Returns the hash of a saga's definition and input.
    pub(super) fn fingerprint(&self, saga: SagaId) -> Option<u128> {
        self.prints.get(&saga).copied()
    }

    /// Returns how many keys are not older than a day.
    pub(super) fn count(&self, now: u64) -> usize {
        self.by_age.len() - self.by_age.partition_point(|(ended, _)| is_expired(*ended, now))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.prints.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a start key is kept for a day, and a random id is not kept.
    #[test]
    fn a_start_key_is_kept_for_a_day() {
        let mut keys = StartKeys::default();
        let day = KEY_LIFETIME.as_millis() as u64;
        let [first, second] = [SagaId(u128::MAX), SagaId(u128::MAX - 1)];
        keys.keep(first, 1, 10);
        keys.keep(second, 2, 20);
        keys.keep(random_id(u128::MAX), 3, 20);
        assert_eq!(keys.prints.len(), 2);
        assert_eq!((keys.count(10 + day), keys.count(11 + day)), (2, 1));
        keys.expire(10 + day);
        assert_eq!((keys.fingerprint(first), keys.fingerprint(second)), (Some(1), Some(2)));
        keys.expire(11 + day);
        assert_eq!((keys.fingerprint(first), keys.fingerprint(second)), (None, Some(2)));
        keys.expire(21 + day);
        assert!(keys.is_empty());
    }
}
