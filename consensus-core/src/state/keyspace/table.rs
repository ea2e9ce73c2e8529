//! What a procedure or a query sees of a table: the states of one partition.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fmt::{self, Display, Write},
    sync::Arc,
};

use super::{base::Base, kind::Tables, run::Scope, scan::TableScan};
use crate::state::{
    items::Kind,
    request::STATE_KEY_BYTES_MAX,
    state_machine::{Cx, StateMachine},
};

/// The states of one type in a partition.
///
/// Keys are relative to the partition. In the partition `3`, the key `7/212` means the state
/// `3/7/212`, and the empty key means the state `3`. A key is anything that can be displayed.
///
/// Changes take effect together when the procedure returns, unless it returns an `Err` or panics.
/// A default table is empty and belongs to no group, so a unit test can call a procedure directly.
///
/// # Panics
/// The methods that change a state panic if its whole key is longer than 16 KiB.
#[derive(Clone)]
pub struct Table<S> {
    /// The stored key of the state that has the partition's own name, such as `stock/3`.
    pub(super) prefix: String,
    pub(super) base: Base<S>,
    /// The states that the procedure has changed or created, by their stored keys.
    pub(super) written: BTreeMap<String, S>,
    /// The keys that it has deleted. Those that it has created again are in `written` too.
    pub(super) deleted: BTreeSet<String>,
    /// Those of `deleted` whose timers and subscribers have not been told yet.
    pub(super) untold: BTreeSet<String>,
    pub(super) scope: Option<Arc<Scope>>,
}

impl<S> Default for Table<S> {
    fn default() -> Self {
        Self {
            prefix: String::new(),
            base: Base::Empty,
            written: BTreeMap::new(),
            deleted: BTreeSet::new(),
            untold: BTreeSet::new(),
            scope: None,
        }
    }
}

impl<S> fmt::Debug for Table<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl<S: StateMachine> Table<S> {
    /// Returns a state for reading. A key without a state has the default one.
    pub fn get(&self, key: impl Display) -> Cow<'_, S> {
        self.find(key).unwrap_or_else(|| Cow::Owned(S::default()))
    }

    /// Returns a state for reading, if the key has one.
    pub fn find(&self, key: impl Display) -> Option<Cow<'_, S>> {
        let key = self.use_key(&key);
        match self.written.get(&key) {
            Some(state) => Some(Cow::Borrowed(state)),
            None if self.deleted.contains(&key) => None,
            None => self.base.read(&key),
        }
    }

    /// Returns whether a key has a state.
    pub fn contains(&self, key: impl Display) -> bool {
        self.has_state(&self.use_key(&key))
    }

    /// Returns a state for a change. If the key has none, this stores the default one.
    #[track_caller]
    pub fn get_mut(&mut self, key: impl Display) -> &mut S {
        let key = self.use_key_for_change(&key);
        self.state_to_change(key)
    }

    /// Returns a state for a change, if the key has one.
    #[track_caller]
    pub fn find_mut(&mut self, key: impl Display) -> Option<&mut S> {
        match self.written.entry(self.use_key_for_change(&key)) {
            Entry::Occupied(written) => Some(written.into_mut()),
            Entry::Vacant(place) if self.deleted.contains(place.key()) => None,
            Entry::Vacant(place) => {
                self.base.read(place.key()).map(|state| place.insert(state.into_owned()))
            }
        }
    }

    /// Stores a state, in place of the one that the key may have.
    #[track_caller]
    pub fn insert(&mut self, key: impl Display, state: S) {
        let key = self.use_key_for_change(&key);
        self.written.insert(key, state);
    }

    /// Changes a state as [`get_mut`](Self::get_mut) does, with a context for its timers, events and
    /// messages: `self.accounts.with("ada", cx, |account, cx| account.withdraw(30, cx))`.
    #[track_caller]
    pub fn with<P: Tables, R>(
        &mut self,
        key: impl Display,
        cx: &mut Cx<P>,
        change: impl FnOnce(&mut S, &mut Cx<S>) -> R,
    ) -> R {
        let key = self.use_key_for_change(&key);
        // A deletion cancels the timers that were set before it, and only those.
        let was_deleted = self.untold.remove(&key);
        let (result, deletes) = cx.for_state(&key, |cx| {
            if was_deleted {
                cx.collected.add(Kind::Deletion, cx.time(), "", &[], None);
            }
            let result = change(self.state_to_change(key.clone()), cx);
            (result, std::mem::take(&mut cx.collected.deletes))
        });
        if deletes {
            self.delete_stored(key);
        }
        result
    }

    /// Deletes a state and its timers. Its messages are still delivered.
    #[track_caller]
    pub fn delete(&mut self, key: impl Display) {
        let key = self.use_key_for_change(&key);
        self.delete_stored(key);
    }

    /// Begins a scan of the keys that have a state: `self.orders.scan().prefix("7/").keys()`.
    pub fn scan(&self) -> TableScan<'_, S> {
        TableScan::new(self)
    }

    pub(super) fn has_state(&self, key: &str) -> bool {
        self.written.contains_key(key) || (!self.deleted.contains(key) && self.base.contains(key))
    }

    fn state_to_change(&mut self, key: String) -> &mut S {
        self.written.entry(key).or_insert_with_key(|key| {
            let stored = if self.deleted.contains(key) { None } else { self.base.read(key) };
            stored.map(Cow::into_owned).unwrap_or_default()
        })
    }

    fn delete_stored(&mut self, key: String) {
        self.written.remove(&key);
        self.untold.insert(key.clone());
        self.deleted.insert(key);
    }

    /// Returns the stored form of a relative key, and notes that the call depends on its state.
    pub(super) fn use_key(&self, key: &dyn Display) -> String {
        /// Has room for a number, or a few short segments.
        const USUAL_KEY_BYTES: usize = 16;
        let mut stored = String::with_capacity(self.prefix.len() + USUAL_KEY_BYTES);
        stored.push_str(&self.prefix);
        stored.push('/');
        write!(stored, "{key}").expect("a key can be displayed");
        if stored.len() == self.prefix.len() + 1 {
            stored.pop();
        }
        if let Some(scope) = &self.scope {
            scope.use_key(&stored);
        }
        stored
    }

    #[track_caller]
    fn use_key_for_change(&self, key: &dyn Display) -> String {
        let stored = self.use_key(key);
        assert!(stored.len() <= STATE_KEY_BYTES_MAX, "a key may have {STATE_KEY_BYTES_MAX} bytes");
        stored
    }
}
