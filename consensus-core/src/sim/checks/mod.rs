//! The checks at the end of a run: whether what callers were told agrees with the log.

pub(super) mod commuting;
pub(super) mod effect_model;
pub(super) mod log_checker;
pub(super) mod order;
