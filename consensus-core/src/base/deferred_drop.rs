//! Discarded data that is freed in small portions.
//!
//! After a snapshot, 100,000 entries are discarded at a time. Freeing them at once would stop their
//! group for tens of milliseconds. It would also fragment the free memory so much that the next
//! allocations are slow.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
    mem,
};

/// Discarded values that are not freed yet. They are not part of the state any more.
#[derive(Debug)]
pub(crate) struct DeferredDrop<T>(VecDeque<T>);

/// How many values are freed when one is added to the state. So all are freed before as many new
/// ones exist.
const PER_NEW: usize = 2;

/// How many values are freed on a tick, so that all are freed within seconds even without new ones.
const PER_TICK: usize = 1_024;

impl<T> DeferredDrop<T> {
    /// Adds discarded values.
    pub(crate) fn add(&mut self, mut values: VecDeque<T>) {
        if self.0.is_empty() {
            self.0 = values;
        } else {
            self.0.append(&mut values);
        }
    }

    /// Frees some values, since `count` new ones were added to the state.
    pub(crate) fn on_insert(&mut self, count: usize) {
        if !self.0.is_empty() {
            self.drop_some(PER_NEW * count);
        }
    }

    /// Frees some values on a tick.
    pub(crate) fn on_tick(&mut self) {
        if !self.0.is_empty() {
            self.drop_some(PER_TICK);
        }
    }

    /// Returns whether few enough are left to free them all at once.
    pub(crate) fn can_clear_at_once(&self) -> bool {
        self.0.len() <= PER_TICK
    }

    /// Frees all values, since no new ones and no ticks will come.
    pub(crate) fn clear(&mut self) {
        mem::take(&mut self.0);
    }

    fn drop_some(&mut self, count: usize) {
        self.0.drain(..count.min(self.0.len()));
        if self.0.is_empty() {
            // Frees the capacity, too.
            mem::take(&mut self.0);
        }
    }
}

impl<T> Default for DeferredDrop<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Clone for DeferredDrop<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<T> PartialEq for DeferredDrop<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for DeferredDrop<T> {}

impl<T> Hash for DeferredDrop<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    // Goal: discarded values are freed in portions. All are freed before as many new ones were
    // added, or soon if none are.
    #[test]
    fn values_are_freed_in_portions() {
        let thing = Rc::new(());
        let many = |count| std::iter::repeat_n(Rc::clone(&thing), count).collect::<VecDeque<_>>();
        let mut discarded = DeferredDrop::default();
        discarded.add(many(100));
        discarded.on_insert(1);
        assert_eq!(Rc::strong_count(&thing), 1 + 100 - PER_NEW);
        discarded.on_insert(49);
        assert_eq!(Rc::strong_count(&thing), 1);

        discarded.add(many(1_000));
        discarded.add(many(1_000));
        discarded.on_tick();
        assert_eq!(Rc::strong_count(&thing), 1 + 2_000 - PER_TICK);
        assert!(discarded.can_clear_at_once());
        discarded.on_tick();
        assert_eq!(Rc::strong_count(&thing), 1);

        discarded.add(many(PER_TICK + 1));
        assert!(!discarded.can_clear_at_once());
        discarded.clear();
        assert_eq!(Rc::strong_count(&thing), 1);
    }
}
