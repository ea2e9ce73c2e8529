//! The feed of a family's changes, with which other systems keep a copy of it.
//!
//! Add `changes` to the `#[replica(..)]` of the state, and read pages from
//! [`Family::changes`](crate::Family::changes). `docs/changes.md` has an example and the guarantees.

pub use crate::replicated::changes::{Change, ChangePage, Changes, HasChanges, NoItem};
