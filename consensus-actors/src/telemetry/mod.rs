//! Metrics and traces.

pub(crate) mod recorder;
#[cfg_attr(not(feature = "opentelemetry"), path = "trace/disabled.rs")]
pub(crate) mod trace;
