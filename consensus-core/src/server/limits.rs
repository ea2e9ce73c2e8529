//! How many calls of a sink the leader begins.

use crate::state::effects::sinks::SinkLimits;

/// How many operations of one name a group of a workflow runs:
/// `Limits::at_once(64).per_second(100).each_tenant(4)`.
///
/// Each attempt counts. A number counts as at least 1. A new leader counts afresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Limits {
    pub(super) at_once: usize,
    pub(super) per_second: Option<usize>,
    pub(super) tenant_at_once: Option<usize>,
    pub(super) tenant_per_second: Option<usize>,
}

impl Default for Limits {
    /// 64 at once, at any rate.
    fn default() -> Self {
        Self::at_once(SinkLimits::DEFAULT.concurrency)
    }
}

impl Limits {
    /// The highest number at once.
    pub const AT_ONCE_MAX: usize = 1_024;

    /// Lets so many run at once, up to 1,024.
    pub fn at_once(count: usize) -> Self {
        let at_once = count.clamp(1, Self::AT_ONCE_MAX);
        Self { at_once, per_second: None, tenant_at_once: None, tenant_per_second: None }
    }

    /// Lets so many begin within any second.
    pub fn per_second(self, count: usize) -> Self {
        Self { per_second: Some(count.max(1)), ..self }
    }

    /// Lets so many of each tenant run at once.
    pub fn each_tenant(self, count: usize) -> Self {
        Self { tenant_at_once: Some(count.max(1)), ..self }
    }

    /// Lets so many of each tenant begin within any second.
    pub fn each_tenant_per_second(self, count: usize) -> Self {
        Self { tenant_per_second: Some(count.max(1)), ..self }
    }

    pub(super) fn has_rate(&self) -> bool {
        self.per_second.or(self.tenant_per_second).is_some()
    }
}
