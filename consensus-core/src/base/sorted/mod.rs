//! A map and a set in sorted vectors, for collections that stay small.
//!
//! Their methods are those of `BTreeMap` and `BTreeSet`, with the same order. The compiler copies
//! about 130 functions for each key and value type of a `BTreeMap`, and about 20 for these. An
//! insertion or a removal moves all later entries. So use them for up to a few thousand entries,
//! such as one for each node or group, and a `BTreeMap` where callers decide the size.
//!
//! The functions sort slices with little code to compile, where speed does not matter.

mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use map::{Entries, Entry, SortedMap};
pub use set::SortedSet;
pub use sort::{sort, sort_by, sort_by_key};
