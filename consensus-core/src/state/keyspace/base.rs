//! Reads the states of a table as they were before a call, from wherever they are.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::run::StoredRows;
use crate::state::{keyed::Keyed, parts::Key, rows::Order, state_machine::StateMachine};

/// The states as they were before the procedure.
#[derive(Clone)]
pub(super) enum Base<S> {
    Empty,
    Memory(Arc<Keyed<S>>),
    /// The rows, and the states that are newer than their rows.
    Disk(Arc<dyn StoredRows>, Option<Arc<Keyed<S>>>),
    Pin(Box<Pinned<S>>),
}

/// The states of a moment: the `saved` ones for these keys, and the present ones for all others.
#[derive(Clone)]
pub(super) struct Pinned<S> {
    pub(super) present: Base<S>,
    pub(super) saved: Base<S>,
    pub(super) saved_keys: Arc<BTreeSet<Key>>,
}

impl<S: StateMachine> Pinned<S> {
    fn source_of(&self, key: &str) -> &Base<S> {
        if self.saved_keys.contains(key) { &self.saved } else { &self.present }
    }

    fn keys<'a>(
        &'a self,
        start: &'a str,
        end: &'a str,
        order: Order,
    ) -> impl Iterator<Item = String> + 'a {
        let is_unchanged = |key: &String| !self.saved_keys.contains(key.as_str());
        let mut present = self.present.keys(start, end, order).filter(is_unchanged).peekable();
        let mut saved = self.saved.keys(start, end, order).peekable();
        std::iter::from_fn(move || {
            let Some(next_saved) = saved.peek() else { return present.next() };
            let comes_first = |key: &String| match order {
                Order::Ascending => key < next_saved,
                Order::Descending => key > next_saved,
            };
            present.next_if(comes_first).or_else(|| saved.next())
        })
    }
}

impl<S: StateMachine> Base<S> {
    pub(super) fn read(&self, key: &str) -> Option<Cow<'_, S>> {
        match self {
            Self::Empty => None,
            Self::Memory(family) => family.states().get(key).map(Cow::Borrowed),
            Self::Disk(_, Some(newer)) if newer.has_state(key) => {
                newer.states().get(key).map(Cow::Borrowed)
            }
            Self::Disk(rows, _) => {
                let mut state = None;
                rows.read(key, &mut |form, mut encoded| {
                    S::restore(form, &mut encoded).map(|restored| state = Some(restored))
                });
                state.map(Cow::Owned)
            }
            Self::Pin(pinned) => pinned.source_of(key).read(key),
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        match self {
            Self::Empty => false,
            Self::Memory(family) => family.has_state(key),
            Self::Disk(rows, _) => rows.contains(key),
            Self::Pin(pinned) => pinned.source_of(key).contains(key),
        }
    }

    /// Returns the keys from `start` up to, but without, `end`.
    pub(super) fn keys<'a>(
        &'a self,
        start: &'a str,
        end: &'a str,
        order: Order,
    ) -> Box<dyn Iterator<Item = String> + 'a> {
        match self {
            Self::Empty => Box::new(std::iter::empty()),
            Self::Memory(family) => keys_within(family.states(), start, end, order),
            Self::Disk(rows, _) => rows.keys(start, end, order),
            Self::Pin(pinned) => Box::new(pinned.keys(start, end, order)),
        }
    }
}

pub(super) fn keys_within<'a, S>(
    states: &'a BTreeMap<String, S>,
    start: &str,
    end: &str,
    order: Order,
) -> Box<dyn Iterator<Item = String> + 'a> {
    let keys = states.range(start.to_owned()..end.to_owned()).map(|(key, _)| key.clone());
    match order {
        Order::Ascending => Box::new(keys),
        Order::Descending => Box::new(keys.rev()),
    }
}
