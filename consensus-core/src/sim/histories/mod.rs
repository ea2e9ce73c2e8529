//! Checks of histories that were recorded elsewhere, without a log.

pub mod history;
pub mod levels;
pub mod linearizability;
pub mod models;
pub mod partition;
pub(super) mod search;
pub(super) mod window;
