//! Who may call a node: its certificates and access list, and the check of each call.

pub(crate) mod authorization;
pub(crate) mod request_gate;
pub(crate) mod request_roles;
pub(crate) mod security;
mod tables;
