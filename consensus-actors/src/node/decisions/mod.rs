//! What a cluster agrees upon outside of groups: named decisions, and the outcomes of atomic
//! commits.

pub(crate) mod acceptor_sets;
pub(crate) mod atomic_commit;
pub(crate) mod calls;
mod host;
pub(crate) mod roles;
