//! The entries of a group's indexes, and how they follow the changes of its states.
//!
//! An index does not remember which values each key has, which would double its memory. Instead it
//! calls the index method before and after each change of a state, and compares the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::OnceLock,
};

use super::{Definition, Refusal, Values, entries::Entries, key_of_entry, totals::Sums};

/// An index on disk remembers so many keys for which its method fails. With more, it refuses all
/// lookups until it is built again.
const FAILURES_ON_DISK_MAX: usize = 10_000;

/// Stands in a refusal for a key that is not known, or that the caller must not see.
const UNKNOWN_KEY: &str = "..";

/// Adds the values that one state has in the index with the given name. It adds none if the state
/// does not exist. It calls the user's code, so it may panic.
pub(crate) type Source<'a> = &'a dyn Fn(&str, &mut Values);

/// All indexes of a group on one replica.
#[derive(Clone, Debug, Default)]
pub struct Indexes {
    pub(super) tables: Vec<Table>,
}

/// One index.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) definition: Definition,
    /// A total has none, and has `sums` instead.
    pub(super) entries: Entries,
    pub(super) sums: Option<Sums>,
    /// While an index on disk is being built: the first key whose state has no entries yet.
    pub(super) unbuilt_from: Option<String>,
    /// Whether `failures` lacks some keys, because there were too many.
    has_unlisted_failures: bool,
    /// The keys for whose present state the index method has failed, each with the reason. They
    /// have no entries.
    pub(super) failures: BTreeMap<String, String>,
    /// A key for which the method has given different results for the same state. Its former
    /// entries can no longer be found, so the index stays unusable until it is built again.
    pub(super) unstable_key: Option<String>,
    /// The values that the state that is being changed had before the change.
    before: Values,
    /// Its values after the change. They are a field only to reuse their memory.
    after: Values,
}

/// Indexes that are built at their first use.
///
/// A clone begins without them. Copies of states are made for snapshots, digests and trial runs,
/// none of which needs an index.
#[derive(Debug, Default)]
pub(crate) struct LazyIndexes(pub(crate) OnceLock<Indexes>);

impl Clone for LazyIndexes {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Is called for one state, with its key and the source of its values.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&str, Source<'_>);

/// Calls a visitor for each state of a group. It is not an iterator, because a state on disk is
/// decoded only for the time of its visit.
type ForEachState<'a> = &'a dyn Fn(Visitor<'_>);

impl Indexes {
    /// Creates the indexes of a group without states.
    pub(crate) fn new(definitions: &[Definition]) -> Self {
        Self { tables: definitions.iter().copied().map(Table::new).collect() }
    }

    /// Builds the indexes of existing states in memory, with one pass over the states for each.
    pub(crate) fn build(definitions: &[Definition], for_each_state: ForEachState<'_>) -> Self {
        let tables = definitions.iter().map(|definition| Table::build(*definition, for_each_state));
        Self { tables: tables.collect() }
    }

    pub(crate) fn definitions(&self) -> Vec<Definition> {
        self.tables.iter().map(|table| table.definition).collect()
    }

    pub(super) fn find(&self, name: &str, version: u32) -> Option<&Table> {
        let table = self.tables.iter().find(|table| table.definition.name == name)?;
        (table.definition.version == version).then_some(table)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Copies the totals, without time for each of their values.
    pub(crate) fn copy_of_totals(&self) -> Self {
        let copy = |table: &Table| Table {
            sums: table.sums.clone(),
            unbuilt_from: table.unbuilt_from.clone(),
            has_unlisted_failures: table.has_unlisted_failures,
            // One failure suffices to refuse the total.
            failures: table
                .failures
                .iter()
                .take(1)
                .map(|(key, why)| (key.clone(), why.clone()))
                .collect(),
            unstable_key: table.unstable_key.clone(),
            ..Table::new(table.definition)
        };
        let totals = self.tables.iter().filter(|table| table.definition.is_total);
        Self { tables: totals.map(copy).collect() }
    }

    /// Notes the values of a state that is about to be created, changed or deleted.
    /// [`Self::end_change`] must follow for the same key.
    pub(crate) fn begin_change(&mut self, key: &str, source: Source<'_>) {
        for table in self.tables.iter_mut().filter(|table| table.is_built_for(key)) {
            table.begin_change(key, source);
        }
    }

    /// Replaces the entries of a state after its change.
    pub(crate) fn end_change(&mut self, key: &str, source: Source<'_>) {
        for table in self.tables.iter_mut().filter(|table| table.is_built_for(key)) {
            table.end_change(key, source);
        }
    }

    /// Checks that all indexes are usable, and have the entries of newly `built` ones.
    pub(super) fn compare_with(&self, built: &Self) -> Result<(), String> {
        let covers_all_keys = |_: &str| true;
        for (table, built_table) in self.tables.iter().zip(&built.tables) {
            let unstable_key = table.first_differing_key(built_table);
            let known_problem = table.refusal(&covers_all_keys);
            if let Some(problem) = known_problem.or_else(|| unstable_key.map(Refusal::Unstable)) {
                return Err(format!("the index `{}` {problem}", table.definition.name));
            }
        }
        Ok(())
    }
}

impl Table {
    fn new(definition: Definition) -> Self {
        Self {
            definition,
            entries: Entries::Memory(BTreeSet::new()),
            sums: definition.is_total.then(Sums::default),
            unbuilt_from: None,
            has_unlisted_failures: false,
            failures: BTreeMap::new(),
            unstable_key: None,
            before: Values::default(),
            after: Values::default(),
        }
    }

    /// Builds one index from the values of all states.
    fn build(definition: Definition, for_each_state: ForEachState<'_>) -> Self {
        let mut table = Self::new(definition);
        if definition.is_total {
            for_each_state(&mut |key, source| table.add_state(key, source));
            return table;
        }
        let mut entries = Vec::new();
        let mut values = Values::default();
        let mut add_state = |key: &str, source: Source<'_>| {
            read_values(definition.name, source, &mut values);
            for value in values.sorted() {
                entries.push(entry(value, key));
            }
            if let Some(reason) = values.failure.take() {
                table.record_failure(key, reason);
            }
        };
        for_each_state(&mut add_state);

        // Sorting all entries at once is faster than inserting each. It also leaves the nodes of
        // the tree full, which saves memory.
        table.entries = Entries::Memory(BTreeSet::from_iter(entries));
        table
    }

    /// Returns the key of the first entry that only one of the two indexes has.
    fn first_differing_key(&self, other: &Self) -> Option<String> {
        if let Some((own_sums, other_sums)) = self.sums.as_ref().zip(other.sums.as_ref()) {
            return (own_sums.checksum() != other_sums.checksum()).then(|| UNKNOWN_KEY.to_owned());
        }
        let own_entries = self.entries.to_set();
        let other_entries = other.entries.to_set();
        let differing_entry = own_entries.symmetric_difference(&other_entries).next()?;
        Some(key_of_entry(differing_entry).to_owned())
    }

    /// Returns whether the build has reached this key. A change of a later key needs no update,
    /// since the build will read the changed state.
    pub(super) fn is_built_for(&self, key: &str) -> bool {
        self.unbuilt_from.as_deref().is_none_or(|unbuilt_from| key < unbuilt_from)
    }

    /// Returns whether the method has given usable values for every state so far.
    pub(super) fn is_sound(&self) -> bool {
        let has_failures = !self.failures.is_empty() || self.has_unlisted_failures;
        !has_failures && self.unstable_key.is_none() && !self.has_drifted()
    }

    fn has_drifted(&self) -> bool {
        self.sums.as_ref().is_some_and(Sums::has_drifted)
    }

    /// Adds the entries of a state that has none yet.
    pub(super) fn add_state(&mut self, key: &str, source: Source<'_>) {
        self.before.clear();
        self.end_change(key, source);
    }

    fn begin_change(&mut self, key: &str, source: Source<'_>) {
        if self.failures.contains_key(key) {
            // The method has failed for this state, so there are no entries to remove.
            self.before.clear();
        } else {
            read_values(self.definition.name, source, &mut self.before);
        }
    }

    fn end_change(&mut self, key: &str, source: Source<'_>) {
        read_values(self.definition.name, source, &mut self.after);
        self.replace_entries(key);
        if let Some(reason) = self.after.failure.take() {
            self.record_failure(key, reason);
        } else {
            self.failures.remove(key);
        }
    }

    /// Returns why the entries may be wrong or incomplete for the keys that a lookup covers.
    pub(super) fn refusal(&self, is_covered: &dyn Fn(&str) -> bool) -> Option<Refusal> {
        if self.has_unlisted_failures {
            let reason = format!("its method has failed for more than {FAILURES_ON_DISK_MAX} keys");
            return Some(Refusal::Failed { key: UNKNOWN_KEY.to_owned(), reason });
        }
        if self.has_drifted() {
            return Some(Refusal::Unstable(UNKNOWN_KEY.to_owned()));
        }
        if let Some(key) = &self.unstable_key {
            // The caller may be authorized for one prefix only, so it must not see other keys.
            let shown_key = if is_covered(key) { key.clone() } else { UNKNOWN_KEY.to_owned() };
            return Some(Refusal::Unstable(shown_key));
        }
        let (key, reason) = self.failures.iter().find(|(key, _)| is_covered(key))?;
        Some(Refusal::Failed { key: key.clone(), reason: reason.clone() })
    }

    /// Removes the entries for values that only `before` has, and adds those that only `after` has.
    fn replace_entries(&mut self, key: &str) {
        // `begin_change` skips the keys that are known to fail. So a failure in `before` means that
        // the method has first succeeded and then failed for the same state.
        let mut is_unstable = self.before.failure.is_some();
        if let Some(sums) = &mut self.sums {
            is_unstable |= !sums.replace(&self.before, &self.after);
        } else if self.before != self.after {
            let before = self.before.sorted();
            let after = self.after.sorted();
            let removed_values = before.iter().filter(|value| after.binary_search(value).is_err());
            let added_values = after.iter().filter(|value| before.binary_search(value).is_err());
            // The entries were made from the same state as `before`. If they differ from it, the
            // method has given two results for that state.
            for value in removed_values {
                let was_stored = self.entries.remove(&entry(value, key));
                is_unstable |= !was_stored;
            }
            for value in added_values {
                let is_new = self.entries.insert(entry(value, key));
                is_unstable |= !is_new;
            }
        }
        if is_unstable {
            self.unstable_key = Some(key.to_owned());
        }
    }

    /// Records that the method fails for the present state of a key.
    fn record_failure(&mut self, key: &str, reason: String) {
        // A method may fail for every state, so only the first failure is logged.
        if self.failures.is_empty() {
            let index = self.definition.name;
            tracing::error!(
                index,
                key,
                reason,
                "an index method fails, so its lookups are refused"
            );
        }
        // A family on disk may have more keys than fit into memory.
        let is_on_disk = matches!(self.entries, Entries::Disk(_));
        if is_on_disk && self.failures.len() >= FAILURES_ON_DISK_MAX {
            self.has_unlisted_failures = true;
            return;
        }
        self.failures.insert(key.to_owned(), reason);
    }
}

/// Replaces `values` by those of a state in one index. A panic becomes their failure.
pub(super) fn read_values(index: &str, source: Source<'_>, values: &mut Values) {
    values.clear();
    if catch_unwind(AssertUnwindSafe(|| source(index, values))).is_err() {
        values.fail("its method panics".to_owned());
    }
}

/// Joins a value, which ends with its separator, and a key.
pub(super) fn entry(value: &str, key: &str) -> Box<str> {
    [value, key].concat().into_boxed_str()
}
