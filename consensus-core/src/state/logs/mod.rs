//! The logs of states, and the feed of changes.
//!
//! A *log* is a list of items under one key, to which commands can only append. A trim or a deletion
//! records a *floor*, which hides items at once. They are then swept in portions.
//!
//! The *feed* lists by revision each item, each deletion, and each state's last change. It stores no
//! value of its own, except that it keeps swept items and deletions for a while. These are *retired*.
//!
//! Both live in one sorted map, whose rows each belong to a key. So snapshots, hand-overs and
//! comparisons copy or hash rows, and need not know what they mean.
//!
//! * `row.rs` has the kinds of rows.
//! * `table.rs` has the map, with its running sums and its encoding.
//! * `items.rs` appends, trims and reads a log.
//! * `feed.rs` records and reads changes.
//! * `upkeep.rs` does the work that takes several entries.
//! * `moves.rs` copies and removes the rows of a span.

mod feed;
mod items;
mod moves;
mod row;
mod table;
mod upkeep;

pub(crate) use feed::FeedSource;
pub use feed::{ChangeKind, FeedAnswer, FeedEntry, FeedPage, FeedPlace, FeedQuery};
pub use items::{LogPage, LogPlace, LogQuery};
pub(crate) use moves::MovedRows;
pub(crate) use table::{LogHead, Logs};
