//! Hosts groups and families: checks their settings, and starts their replicas and roles.

mod changed_settings;
pub(crate) mod family;
pub(crate) mod family_size;
mod first_files;
pub(crate) mod group;
pub(crate) mod group_config;
pub(crate) mod node_actor;
mod overflow_checks;
mod protocol_filter;
pub(crate) mod quorums;
mod start_eventual;
pub(crate) mod start_group;
