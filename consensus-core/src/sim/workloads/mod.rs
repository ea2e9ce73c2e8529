//! Which operations callers send, and the state machine of runs without a user's own.

pub(super) mod moves;
pub(super) mod store;
pub(super) mod transactional;
pub(super) mod workload;
