//! The map.

use std::{
    borrow::Borrow,
    fmt,
    ops::{Index, RangeBounds},
    slice, vec,
};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

use super::SortedSet;

/// A map in sorted vectors. See the [module](super) for when to use it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SortedMap<K, V> {
    // Apart from the values, so that all maps with one type of key share the code that searches.
    keys: SortedSet<K>,
    values: Vec<V>,
}

/// Pairs the keys with the values. It is less code to compile than `Zip`.
#[derive(Clone, Debug)]
pub struct Entries<K, V>(K, V);

impl<K: Iterator, V: Iterator> Iterator for Entries<K, V> {
    type Item = (K::Item, V::Item);

    fn next(&mut self) -> Option<Self::Item> {
        let (Some(key), Some(value)) = (self.0.next(), self.1.next()) else { return None };
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K: DoubleEndedIterator, V: DoubleEndedIterator> DoubleEndedIterator for Entries<K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some((self.0.next_back()?, self.1.next_back()?))
    }
}

impl<K: ExactSizeIterator, V: ExactSizeIterator> ExactSizeIterator for Entries<K, V> {}

type Iter<'a, K, V> = Entries<slice::Iter<'a, K>, slice::Iter<'a, V>>;

type IterMut<'a, K, V> = Entries<slice::Iter<'a, K>, slice::IterMut<'a, V>>;

type IntoIter<K, V> = Entries<vec::IntoIter<K>, vec::IntoIter<V>>;

impl<K, V> SortedMap<K, V> {
    /// Creates an empty map.
    pub const fn new() -> Self {
        Self { keys: SortedSet::new(), values: Vec::new() }
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the entries in ascending order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Entries(self.keys.iter(), self.values.iter())
    }

    /// Returns the entries in ascending order, with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        Entries(self.keys.iter(), self.values.iter_mut())
    }

    /// Returns the keys in ascending order.
    pub fn keys(&self) -> slice::Iter<'_, K> {
        self.keys.iter()
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> slice::Iter<'_, V> {
        self.values.iter()
    }

    /// Returns the mutable values in the order of their keys.
    pub fn values_mut(&mut self) -> slice::IterMut<'_, V> {
        self.values.iter_mut()
    }

    /// Consumes the map, and returns its keys in ascending order.
    pub fn into_keys(self) -> vec::IntoIter<K> {
        self.keys.into_iter()
    }

    /// Consumes the map, and returns its values in the order of their keys.
    pub fn into_values(self) -> vec::IntoIter<V> {
        self.values.into_iter()
    }

    /// Returns the entry with the largest key.
    pub(crate) fn last_key_value(&self) -> Option<(&K, &V)> {
        self.keys.last().zip(self.values.last())
    }

    /// Removes the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(0)) }
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.keys.clear();
        self.values.clear();
    }

    /// Removes the entries that `keep` rejects. It sees them in ascending order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut at = 0;
        let mut kept = 0;
        while let (Some(key), Some(value)) = (self.keys.0.get(at), self.values.get_mut(at)) {
            if keep(key, value) {
                self.keys.0.swap(kept, at);
                self.values.swap(kept, at);
                kept += 1;
            }
            at += 1;
        }
        self.keys.0.truncate(kept);
        self.values.truncate(kept);
    }

    fn insert_at(&mut self, at: usize, key: K, value: V) {
        self.keys.0.insert(at, key);
        self.values.insert(at, value);
    }

    fn remove_at(&mut self, at: usize) -> (K, V) {
        (self.keys.0.remove(at), self.values.remove(at))
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Returns whether the map has `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.keys.contains(key)
    }

    /// Returns the value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.values.get(self.keys.search(key).ok()?)
    }

    /// Returns the stored key and the value of `key`.
    pub(crate) fn get_key_value(&self, key: &K) -> Option<(&K, &V)> {
        let at = self.keys.search(key).ok()?;
        self.keys.0.get(at).zip(self.values.get(at))
    }

    /// Returns the mutable value of `key`.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.values.get_mut(self.keys.search(key).ok()?)
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.keys.search(&key) {
            Ok(at) => Some(std::mem::replace(self.values.get_mut(at)?, value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    /// Removes `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.keys.search(key).ok()?).1)
    }

    /// Returns the place of `key`, which may be empty.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { map: self, key }
    }

    /// Returns the entries whose keys are in `range`, in ascending order.
    pub fn range(&self, range: impl RangeBounds<K>) -> Iter<'_, K, V> {
        let positions = self.keys.positions(&range);
        let keys = self.keys.0.get(positions.clone()).unwrap_or_default();
        Entries(keys.iter(), self.values.get(positions).unwrap_or_default().iter())
    }

    /// Removes the entries from `key` on, and returns them.
    pub(crate) fn split_off(&mut self, key: &K) -> Self {
        let (Ok(at) | Err(at)) = self.keys.search(key);
        Self { keys: SortedSet(self.keys.0.split_off(at)), values: self.values.split_off(at) }
    }
}

/// The place of a key in a map.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
}

impl<'a, K: Ord, V> Entry<'a, K, V> {
    /// Returns the value, after inserting the result of `make` if there is none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let at = match self.map.keys.search(&self.key) {
            Ok(at) => at,
            Err(at) => {
                self.map.insert_at(at, self.key, make());
                at
            }
        };
        self.map.values.get_mut(at).expect("each key has a value")
    }

    /// Returns the value, after inserting `value` if there is none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// Returns the value, after inserting the default if there is none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(Self::new()))
    }
}

struct MapVisitor<K, V>(SortedMap<K, V>);

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Visitor<'de> for MapVisitor<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self::Value, A::Error> {
        while let Some((key, value)) = entries.next_entry()? {
            self.0.insert(key, value);
        }
        Ok(self.0)
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        Entries(self.keys.into_iter(), self.values.into_iter())
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
