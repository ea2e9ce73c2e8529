//! Hash tables whose keys this process assigns itself. Keys are listed in ascending order, so
//! results do not depend on the order of the hash table.

#![expect(clippy::disallowed_types, reason = "nothing outside sees the order of the entries")]

use std::{
    collections::HashMap,
    fmt,
    hash::{BuildHasherDefault, Hash, Hasher},
};

/// A hash table with consecutive numbers as keys, such as those of calls and tickets.
///
/// No other process can choose the keys, so the hash function need not resist deliberate
/// collisions.
#[derive(Clone)]
pub struct Table<K, V>(HashMap<K, V, BuildHasherDefault<KeyHasher>>);

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<K: fmt::Debug + Copy + Ord + Hash, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.keys().iter().map(|key| (key, self.get(*key)))).finish()
    }
}

impl<K: Copy + Ord + Hash, V> Table<K, V> {
    /// Adds a value, and returns the previous one of that key.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes a value.
    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        self.0.remove(&key)
    }

    /// Returns a value.
    pub fn get(&self, key: K) -> Option<&V> {
        self.0.get(&key)
    }

    /// Returns how many values there are.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns all keys, ascending.
    pub fn keys(&self) -> Vec<K> {
        self.keys_where(|_| true)
    }

    /// Returns the keys of the values for which `is_one` returns true, ascending.
    pub(crate) fn keys_where(&self, is_one: impl Fn(&V) -> bool) -> Vec<K> {
        let ones = self.0.iter().filter(|(_, value)| is_one(value));
        let mut keys: Vec<K> = ones.map(|(key, _)| *key).collect();
        keys.sort_unstable();
        keys
    }
}

/// Hashes consecutive numbers by the golden ratio, which spreads them evenly (Knuth, volume 3,
/// 6.4).
#[derive(Clone, Copy, Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ (product >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: stored values are found, and keys are listed in ascending order.
    #[test]
    fn keys_are_in_ascending_order() {
        let mut table = Table::default();
        for key in [5_u64, 1, 900, 2] {
            assert_eq!(table.insert(key, key * 10), None);
        }
        assert_eq!((table.remove(1), table.get(1), table.len()), (Some(10), None, 3));
        assert_eq!(table.keys(), [2, 5, 900]);
        assert_eq!(table.keys_where(|value| *value > 20), [5, 900]);
    }
}
