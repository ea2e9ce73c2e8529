//! Timers, events and messages as values, with their limits.
//!
//! A command collects these items, and `effects/` stores and delivers them.

mod blocks;
mod collected;
mod item;
mod item_list;
mod options;

pub(crate) use blocks::{BLOCK_HEADER, read_block, write_block};
pub(crate) use collected::Collected;
pub use collected::{Trigger, TriggerKind};
pub use item::{Item, Kind};
pub use item_list::ItemList;
pub(crate) use item_list::Totals;
pub use options::{Appends, Emits, Limit, Options};

/// The maximum length of the name of a timer, a recipient or a singleton.
pub const NAME_BYTES_MAX: usize = 256;

/// From so many hops on, a message is deep. Requests, their answers and their compensations stay
/// below it.
pub(crate) const DEEP_HOPS: u64 = 8;

/// How many items one query returns.
pub const PAGE_LIMIT: Limit = Limit { items: 1_000, bytes: 1 << 20 };

/// How many items one entry or query looks at, if it skips most of them.
pub(crate) const EXAMINED_MAX: usize = 16_384;
