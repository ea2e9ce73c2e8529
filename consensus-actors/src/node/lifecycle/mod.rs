//! Starts a node, connects its services to each other, and ends it.

pub(crate) mod assemble;
pub(crate) mod launch;
pub(crate) mod parent;
pub(crate) mod preflight;
pub(crate) mod shutdown;
pub(crate) mod signals;
pub(crate) mod stop_switch;
