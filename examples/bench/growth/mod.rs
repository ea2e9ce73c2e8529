//! Measures how costs grow with the log, the number of groups, and the state.

pub(crate) mod idle;
pub(crate) mod log;
pub(crate) mod process;
pub(crate) mod recovery;
pub(crate) mod snapshot;
