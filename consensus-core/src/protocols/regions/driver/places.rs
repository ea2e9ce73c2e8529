//! Lists that never shrink, and places in them. Only a list makes places, so each is within bounds.

use std::{
    marker::PhantomData,
    ops::{Index, IndexMut},
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place<K>(usize, PhantomData<K>);

/// The two kinds of places in a round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OfNode {}
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OfRow {}

pub(super) type NodeAt = Place<OfNode>;
pub(super) type RowAt = Place<OfRow>;

pub(super) struct List<K, T>(Vec<T>, PhantomData<K>);

impl<K, T> List<K, T> {
    pub(super) fn new(items: Vec<T>) -> Self {
        Self(items, PhantomData)
    }

    /// Returns a list with the same places, and the default value at each.
    pub(super) fn alike<U: Default>(&self) -> List<K, U> {
        List::new(self.iter().map(|_| U::default()).collect())
    }

    pub(super) fn push(&mut self, item: T) -> Place<K> {
        self.0.push(item);
        Place(self.0.len() - 1, PhantomData)
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, T> {
        self.0.iter()
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place<K>> + use<K, T> {
        (0..self.0.len()).map(|index| Place(index, PhantomData))
    }

    /// Finds an item in a sorted list.
    pub(super) fn search(&self, compare: impl Fn(&T) -> std::cmp::Ordering) -> Option<Place<K>> {
        self.0.binary_search_by(compare).ok().map(|index| Place(index, PhantomData))
    }
}

impl<K, T> Index<Place<K>> for List<K, T> {
    type Output = T;

    fn index(&self, place: Place<K>) -> &T {
        self.0.get(place.0).expect("the list has made the place")
    }
}

impl<K, T> IndexMut<Place<K>> for List<K, T> {
    fn index_mut(&mut self, place: Place<K>) -> &mut T {
        self.0.get_mut(place.0).expect("the list has made the place")
    }
}
