//! Finds the user's code that ends or blocks this node, and keeps it from doing so again.
//!
//! The core's `state/containment/` explains what a group does with such a call in its log. This is
//! the node's part:
//!
//! * `tracker.rs`: which call a replica runs at the moment
//! * `slot.rs`, `progress_file.rs`: what the next process learns of that
//! * `watchdog.rs`: acts for a replica that does not move, and ends the process after `call_time_max`
//! * `notices.rs`: what peers are told of a call that takes long
//! * `culprits.rs`: the same purpose for sinks and the steps of sagas, which run on one node only

mod culprits;
mod notices;
mod progress_file;
mod slot;
mod tracker;
mod watchdog;

pub(super) use self::watchdog::{Look, Watchable};
pub(crate) use self::{
    culprits::{Culprits, Lookout},
    notices::{Notice, Notices},
    progress_file::{Progress, ProgressFile},
    tracker::CallTracker,
    watchdog::{TIMEOUTS_OF_HANG, Watchdog, Watched, time_limit_of_rank},
};
