//! Indexes, which find the states of a family by values other than their keys.
//!
//! An index is a sorted set of *entries*. An entry is a text: a value, encoded so that the order of
//! the texts is that of the values, then a zero byte, then the key of a state that has this value.
//!
//! Each replica derives the entries from its own states. They are in no log entry, snapshot or
//! digest, so replicas of different releases may have different indexes.
//!
//! * `values.rs` encodes values.
//! * `key_order.rs` is the index of integer keys.
//! * `tables.rs` keeps the entries up to date when states change.
//! * `entries.rs` stores the entries, in memory or on disk.
//! * `stored.rs` decides which indexes on disk must be built anew, and builds them.
//! * `lookup.rs` reads a page of entries, and merges the pages of several groups.
//! * `totals.rs` has the indexes that keep a sum for each value, and nothing for each key.

mod entries;
mod invariants;
mod key_order;
mod lookup;
mod stored;
mod tables;
#[cfg(test)]
mod tests;
mod totals;
mod values;

pub use key_order::{KEY_ORDER, exactly, place_of_key};
pub(crate) use lookup::Reader;
pub use lookup::{EntryPage, Interval, Lookup, LookupAnswer, Refusal, key_of_entry};
pub(crate) use stored::{IndexHead, StoredIndexes};
pub use tables::Indexes;
pub(crate) use tables::{LazyIndexes, Visitor};
pub use totals::{Amount, Total, TotalNext, TotalPage, TotalQuery, TotalRow};
pub use values::{Unordered, VALUE_BYTES_MAX, Values, encode, without_text_end};

pub use super::rows::Order;

/// What `#[index]` or `#[total]` declares.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The name of the method that returns a state's values.
    pub name: &'static str,
    /// A replica answers only lookups that were made for this version.
    pub version: u32,
    /// Whether one state may have several values.
    pub is_multi_valued: bool,
    /// Whether it is a `#[total]`.
    pub is_total: bool,
    /// A hash of its method. An index on disk is built anew when that changes.
    pub code: u64,
}

impl Definition {
    /// Returns the first version of an index with one value for each state.
    pub const fn plain(name: &'static str) -> Self {
        Self { name, version: 1, is_multi_valued: false, is_total: false, code: 0 }
    }
}

/// The states of a group whose type has indexes.
pub trait IndexedStates {
    /// Returns the indexes. The first call builds them, and from then on each change updates them.
    fn indexes(&self) -> &Indexes;

    /// Returns what the type declares.
    fn definitions(&self) -> Vec<Definition>;

    /// Calls `visit` with the key of each state, and with the source of its values.
    fn for_each_state(&self, visit: Visitor<'_>);

    /// Builds new indexes by a scan of all states.
    fn build_indexes(&self) -> Indexes {
        Indexes::build(&self.definitions(), &|visit| self.for_each_state(visit))
    }

    /// Adds the values that the state with this key has in an index.
    fn add_values(&self, key: &str, index: &str, values: &mut Values);
}

impl dyn IndexedStates + '_ {
    /// Compares each index with a scan of the states. Simulations call this after each command.
    ///
    /// # Errors
    /// What is wrong with an index method, for people.
    pub fn check(&self) -> Result<(), String> {
        self.indexes().compare_with(&self.build_indexes())
    }
}
