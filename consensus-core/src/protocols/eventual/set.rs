//! A set in which an insert wins over a concurrent removal.

use std::{borrow::Borrow, collections::BTreeSet};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    field::{FieldError, FieldReader, FieldWriter, Mergeable, Origin, decode, encode},
    record::Item,
};
use crate::state::state_machine::Cx;

/// A set that all replicas can change. A removal undoes the inserts that its replica has seen, so a
/// concurrent insert wins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AddWinsSet<T: Ord> {
    elements: BTreeSet<T>,
    #[serde(skip, default = "Changes::default")]
    changes: Changes<T>,
}

#[derive(Clone, Debug)]
struct Changes<T> {
    origin: Origin,
    inserted: BTreeSet<T>,
    has_removed: bool,
}

impl<T> Default for Changes<T> {
    fn default() -> Self {
        Self { origin: Origin::default(), inserted: BTreeSet::new(), has_removed: false }
    }
}

impl<T: Ord> AddWinsSet<T> {
    /// Inserts an element. Returns whether it is new on this replica.
    pub fn insert(&mut self, cx: &mut Cx, element: T) -> bool
    where
        T: Clone,
    {
        if cx.is_eventual() {
            self.changes.inserted.insert(element.clone());
        }
        self.elements.insert(element)
    }

    /// Removes an element. Returns whether this replica had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, cx: &mut Cx, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.changes.has_removed = cx.note_removal();
        self.elements.remove(element)
    }

    /// Removes all elements that this replica has.
    pub fn clear(&mut self, cx: &mut Cx) {
        self.changes.has_removed = cx.note_removal();
        self.elements.clear();
    }

    /// Returns whether the set has an element.
    pub fn contains<Q: Ord + ?Sized>(&self, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.elements.contains(element)
    }

    /// Returns the elements in ascending order.
    pub fn iter(&self) -> std::collections::btree_set::Iter<'_, T> {
        self.elements.iter()
    }

    /// Returns the number of elements.
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Returns whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }
}

impl<T: Ord> Default for AddWinsSet<T> {
    fn default() -> Self {
        Self { elements: BTreeSet::new(), changes: Changes::default() }
    }
}

impl<T: Ord> PartialEq for AddWinsSet<T> {
    fn eq(&self, other: &Self) -> bool {
        self.elements == other.elements
    }
}

impl<T: Ord> Eq for AddWinsSet<T> {}

impl<'a, T: Ord> IntoIterator for &'a AddWinsSet<T> {
    type Item = &'a T;
    type IntoIter = std::collections::btree_set::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Ord + Serialize + DeserializeOwned> Mergeable for AddWinsSet<T> {
    const MERGE_KIND: &'static str = "AddWinsSet";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        let elements = field.segments().into_iter().map(decode).collect::<Result<_, _>>()?;
        Ok(Self { elements, changes: Changes { origin: field.origin(), ..Changes::default() } })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        let Changes { origin, inserted, has_removed } = &self.changes;
        field.check(*origin, "`clear(cx)`, `insert(cx, element)` and `remove(cx, &element)`")?;
        if *has_removed {
            field.remove_children(|element: &T| !self.elements.contains(element))?;
        }
        for element in inserted.intersection(&self.elements) {
            field.child(&encode(element)?).replace(Item::Present);
        }
        Ok(())
    }
}
