//! What a command does beyond its state: timers, events, messages and deletion.
//!
//! A [`Cx<Self>`](crate::Cx) collects these effects. The replica stores them in its [`Tables`] when
//! the command ends, and for a transaction when it commits. So they are replicated like the state.
//!
//! Each stored [`Item`] gets the next number of the group's counter, its *revision*. Cursors,
//! fencing tokens and the ids of messages are revisions.
//!
//! The [server](crate::server) of the leader reads the tables, and proposes the [`EffectCommand`]s
//! that fire timers and deliver messages. Each of these may be late or repeated without harm.

mod brake;
pub(crate) mod context;
mod dead_letters;
mod moves;
mod outbox;
mod requests;
pub(crate) mod runs;
pub(crate) mod sinks;
mod tables;
mod timer_rows;
mod timers;

pub use brake::KeyHash;
pub(crate) use brake::{BRAKED_KEYS_MAX, Reach};
pub use context::{KeyTarget, Recipient, Sink, Target};
pub(crate) use dead_letters::{BRAKED_REFUSAL, letter_of_timer};
pub use moves::Spans;
pub(crate) use moves::{Remainder, Staged};
pub use requests::{EffectCommand, EffectQuery, EventPage, Start, Table};
pub use tables::Tables;
pub(crate) use timer_rows::TimerHead;
pub(crate) use timers::Timers;

pub use super::items::{
    Appends, Emits, Item, ItemList, Kind, Limit, NAME_BYTES_MAX, Options, PAGE_LIMIT,
};

/// How many timers one entry fires, and how many messages it delivers. Callers wait for so long.
pub const ENTRY_LIMIT: Limit = Limit { items: 256, bytes: 1 << 20 };

/// With so many refused messages among its dead letters, a group takes no further messages. It
/// keeps as many braked messages besides.
pub const DEAD_LETTERS_LIMIT: Limit = Limit { items: 10_000, bytes: 64 << 20 };
