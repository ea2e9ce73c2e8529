//! Time, encodings and collections. Nothing here knows of groups.

pub(crate) mod backoff;
pub(crate) mod bug_switch;
pub mod clocks;
pub mod codec;
pub(crate) mod deferred_drop;
pub(crate) mod gate;
pub(crate) mod hash;
pub(crate) mod interface;
pub(crate) mod invariant;
pub mod msgpack;
pub(crate) mod panics;
pub(crate) mod patience;
pub mod phi_accrual;
#[doc(hidden)]
pub mod sorted;
pub mod table;
pub(crate) mod time;
