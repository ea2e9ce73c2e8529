//! A map whose values are merged.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet, btree_map},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    field::{FieldError, FieldReader, FieldWriter, LawCheck, Mergeable, Origin, decode, encode},
    record::Item,
};
use crate::state::state_machine::Cx;

/// A map that all replicas can change. Concurrent changes of one value are merged by the rule of
/// its type. A removal undoes what its replica has seen of a value, so a concurrent change
/// survives, and keeps the key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AddWinsMap<K: Ord, V> {
    entries: BTreeMap<K, V>,
    #[serde(skip, default = "Changes::default")]
    changes: Changes<K>,
}

#[derive(Clone, Debug)]
struct Changes<K> {
    origin: Origin,
    /// The keys that were handed out for a change, and those of them that were missing then.
    changed: BTreeSet<K>,
    created: BTreeSet<K>,
    has_removed: bool,
}

impl<K> Default for Changes<K> {
    fn default() -> Self {
        let changed = BTreeSet::new();
        let created = BTreeSet::new();
        Self { origin: Origin::default(), changed, created, has_removed: false }
    }
}

impl<K: Ord, V> AddWinsMap<K, V> {
    /// Returns the value of a key for a change. A missing key gets the default value.
    pub fn entry(&mut self, cx: &mut Cx, key: K) -> &mut V
    where
        K: Clone,
        V: Default,
    {
        if cx.is_eventual() {
            self.changes.changed.insert(key.clone());
            if !self.entries.contains_key(&key) {
                self.changes.created.insert(key.clone());
            }
        }
        self.entries.entry(key).or_default()
    }

    /// Removes a key. Returns whether this replica had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, cx: &mut Cx, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.changes.has_removed = cx.note_removal();
        self.entries.remove(key).is_some()
    }

    /// Removes all keys that this replica has.
    pub fn clear(&mut self, cx: &mut Cx) {
        self.changes.has_removed = cx.note_removal();
        self.entries.clear();
    }

    /// Returns the value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    /// Returns the keys and values in ascending order of the keys.
    pub fn iter(&self) -> btree_map::Iter<'_, K, V> {
        self.entries.iter()
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl<K: Ord, V> Default for AddWinsMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), changes: Changes::default() }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for AddWinsMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<K: Ord, V: Eq> Eq for AddWinsMap<K, V> {}

impl<'a, K: Ord, V> IntoIterator for &'a AddWinsMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Ord + Serialize + DeserializeOwned, V: Mergeable> Mergeable for AddWinsMap<K, V> {
    const MERGE_KIND: &'static str = "AddWinsMap";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        field.survey_values::<V>()?;
        let entry = |segment| Ok((decode(segment)?, V::load(&field.child(segment))?));
        let entries = field.segments().into_iter().map(entry).collect::<Result<_, _>>()?;
        Ok(Self { entries, changes: Changes { origin: field.origin(), ..Changes::default() } })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        let Changes { origin, changed, created, has_removed } = &self.changes;
        field.check(*origin, "`clear(cx)`, `entry(cx, key)` and `remove(cx, &key)`")?;
        if *has_removed {
            field
                .remove_children(|key| created.contains(key) || !self.entries.contains_key(key))?;
        }
        for (key, value) in changed.iter().filter_map(|key| self.entries.get_key_value(key)) {
            let mut entry = field.child(&encode(key)?);
            entry.is_new = created.contains(key);
            value.store(&mut entry)?;
            entry.replace(Item::Present);
        }
        Ok(())
    }

    fn check_laws(check: &mut impl LawCheck) {
        V::check_laws(check);
    }
}
