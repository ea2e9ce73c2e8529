//! What the server and its host share about sinks.

use std::time::Duration;

use super::Sink;

/// Messages and steps may start runs until a workflow has so many times the backlog at which it
/// refuses callers. A message that waits also holds up the signals behind it.
pub const INDIRECT_STARTS_FACTOR: usize = 5;

/// The limits of the calls of a sink's handler.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SinkLimits {
    /// After this time a call is cancelled, and counts as failed.
    pub time: Duration,
    /// The number of concurrent calls for each sending group.
    pub concurrency: usize,
}

impl SinkLimits {
    pub(crate) const DEFAULT: Self = Self { time: Duration::from_secs(60), concurrency: 64 };

    /// Returns the limits that a program has chosen for a sink.
    pub fn of<M>(sink: &Sink<M>) -> Self {
        sink.limits
    }
}
