//! Errors, clocks, tasks and parsers that all other modules use.

pub(crate) mod abort;
pub(crate) mod arguments;
pub(crate) mod clock;
pub(crate) mod descriptors;
pub(crate) mod duration;
pub(crate) mod error;
pub(crate) mod json;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod runtime;
pub(crate) mod suggest;
pub(crate) mod sync;
pub(crate) mod workers;
