//! What a program adds to a node besides groups, such as sinks, singletons and sagas.

pub(crate) mod lookouts;
pub(crate) mod participants;
pub(crate) mod routes;
pub(crate) mod sagas;
pub(crate) mod singletons;
pub(crate) mod sinks;
