//! Connections between nodes and to remote clients, and who may use them.

pub(crate) mod access;
pub(crate) mod keys;
pub(crate) mod tls;
pub(crate) mod transport;
