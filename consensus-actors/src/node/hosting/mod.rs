//! Hosts groups: checks their settings, and starts their replicas and roles.

mod changed_settings;
mod first_files;
pub(crate) mod group;
pub(crate) mod node_actor;
mod overflow_checks;
mod protocol_filter;
pub(crate) mod quorums;
mod start_eventual;
pub(crate) mod start_group;
pub(crate) mod start_region;
