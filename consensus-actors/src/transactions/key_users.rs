//! Counts how many running and waiting transactions use each key, to find the busy ones.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

/// The number of counters. Keys with the same hash share one.
pub(super) const SLOTS: usize = 4_096;

/// The same for kinds. Transactions are of one kind if they share a lane while no key is busy.
const KINDS: usize = 256;

/// A key is busy when so many transactions use it.
const CONTENDERS_MIN: u32 = 16;

/// Fewer suffice while transactions wait, because a short queue holds only a few for each key.
const CONTENDERS_IN_QUEUE_MIN: u32 = 6;

/// They must also be one in so many of their kind, or a long queue would make all keys busy.
const SHARE_DIVISOR: u32 = 32;

/// And they must be so many times more than share a slot by chance.
const CHANCE_FACTOR: u32 = 8;

pub(super) struct KeyUsers {
    by_slot: [AtomicU32; SLOTS],
    sum_of_slots: AtomicU32,
    by_kind: [AtomicU32; KINDS],
}

/// Counts a transaction until it is dropped.
pub(super) struct KeyUse {
    users: Arc<KeyUsers>,
    kind: u32,
    slots: Vec<usize>,
}

impl KeyUsers {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            by_slot: [const { AtomicU32::new(0) }; SLOTS],
            sum_of_slots: AtomicU32::new(0),
            by_kind: [const { AtomicU32::new(0) }; KINDS],
        })
    }

    pub(super) fn of(&self, slot: usize) -> u32 {
        self.by_slot[slot].load(Ordering::Relaxed)
    }

    /// Returns how many users make a key busy for a transaction of this kind.
    pub(super) fn contenders_min(&self, kind: u32, has_queue: bool) -> u32 {
        let by_share = self.of_kind(kind).load(Ordering::Relaxed) / SHARE_DIVISOR;
        let by_chance = CHANCE_FACTOR * self.sum_of_slots.load(Ordering::Relaxed) / SLOTS as u32;
        let least = if has_queue { CONTENDERS_IN_QUEUE_MIN } else { CONTENDERS_MIN };
        least.max(by_share).max(by_chance)
    }

    pub(super) fn add(self: &Arc<Self>, kind: u32, slots: Vec<usize>) -> KeyUse {
        for slot in &slots {
            self.by_slot[*slot].fetch_add(1, Ordering::Relaxed);
        }
        self.sum_of_slots.fetch_add(slots.len() as u32, Ordering::Relaxed);
        self.of_kind(kind).fetch_add(1, Ordering::Relaxed);
        KeyUse { users: Arc::clone(self), kind, slots }
    }

    fn of_kind(&self, kind: u32) -> &AtomicU32 {
        &self.by_kind[kind as usize % KINDS]
    }
}

impl Drop for KeyUse {
    fn drop(&mut self) {
        let Self { users, kind, slots } = self;
        for slot in slots.iter() {
            users.by_slot[*slot].fetch_sub(1, Ordering::Relaxed);
        }
        users.sum_of_slots.fetch_sub(slots.len() as u32, Ordering::Relaxed);
        users.of_kind(*kind).fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a long queue makes twenty shops busy, but not their payers, and hides no other key.
    #[test]
    fn only_keys_with_a_large_share_are_busy() {
        let users = KeyUsers::new();
        let pay = |number: usize| users.add(0, vec![number % 20, 100 + number % 500]);
        let queue = Vec::from_iter((0..20_000).map(pay));
        assert!((users.of(100) + 1..=users.of(0)).contains(&users.contenders_min(0, false)));
        assert!(users.contenders_min(1, false) < 128);
        drop(queue);
        assert_eq!((users.of(0), users.contenders_min(0, false)), (0, CONTENDERS_MIN));
    }
}
