//! Compares the replica's state with those of its peers.
//!
//! Replicas need the same index for that. A busy group uses the first entry of each interval, by
//! the time in the log. An idle group uses its last entry.

use super::Config;
use crate::{
    base::time::WallTime,
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
    },
    state::divergence::{Report, Reports, Verdict},
};

pub(super) struct Digests {
    node: NodeId,
    /// In milliseconds; zero if the state takes no part.
    interval: u64,
    reports: Reports,
    is_computing: bool,
    /// The applied index when the timer last fired.
    seen: Index,
    /// Why the replica has stopped serving.
    divergence: Option<String>,
}

impl Digests {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            node: config.node,
            interval: config.digest_every.as_millis() as u64,
            reports: Reports::default(),
            is_computing: false,
            seen: Index::ZERO,
            divergence: config.divergence.clone(),
        }
    }

    #[inline]
    pub(super) fn divergence(&self) -> Option<&String> {
        self.divergence.as_ref()
    }

    /// Returns whether an entry has moved the log's time into another interval.
    #[inline]
    pub(super) fn is_due(&self, before: WallTime, after: WallTime) -> bool {
        let interval = |time: WallTime| time.0.checked_div(self.interval);
        after != before && before != WallTime::default() && interval(after) != interval(before)
    }

    /// Returns whether nothing was applied since the last call.
    pub(super) fn is_idle(&mut self, applied: Index) -> bool {
        std::mem::replace(&mut self.seen, applied) == applied
    }

    /// Returns whether a digest is computed now.
    pub(super) fn begin(&mut self, membership: &Membership) -> bool {
        let has_peers = membership.members().count() > 1 && !membership.is_witness(self.node);
        self.interval > 0 && has_peers && !std::mem::replace(&mut self.is_computing, true)
    }

    pub(super) fn end(&mut self) {
        self.is_computing = false;
    }

    pub(super) fn latest(&self) -> Option<&Report> {
        self.reports.latest(self.node)
    }

    /// Keeps a member's report. Returns the verdict on this replica, if enough have reported.
    pub(super) fn compare(
        &mut self,
        from: NodeId,
        report: Report,
        membership: &Membership,
    ) -> Option<Verdict> {
        let index = Index(report.index);
        self.reports.record(from, report);
        let verdict = self
            .reports
            .verdict(self.node, index, membership)
            .filter(|_| self.divergence.is_none())?;
        if let Verdict::Diverged(fields) = &verdict {
            let place = if fields.is_empty() {
                String::new()
            } else {
                format!(" in `{}`", fields.join("`, `"))
            };
            self.divergence = Some(format!(
                "at index {index} its state differs from that of a majority{place}; make the \
                 commands deterministic, and replace this node"
            ));
        }
        Some(verdict)
    }
}
