//! Connections between nodes and to remote clients, and who may use them.

pub(crate) mod access;
pub(crate) mod keys;
pub(crate) mod tls;
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub(crate) mod transport;
