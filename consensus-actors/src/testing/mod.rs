//! Whole clusters in one process.

#[cfg(test)]
pub(crate) mod first_release_tests;
pub(crate) mod memory_cluster;
#[cfg(test)]
pub(crate) mod virtual_time;
