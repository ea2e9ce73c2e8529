//! What a server does while an operator compares or repairs the replicas of its group.
//!
//! All replicas must be read at one index, and new states count only if no entry follows that index
//! (`state/replica/repair.rs`). So the servers hold back other entries for a moment. Safety does not
//! depend on that: if an entry slips through, the operator's node tries again.

use super::{Effect, Effects, Event, Server};
use crate::{base::time::Time, contract::log::Index, state::divergence::Verdict};

/// A hold ends after so many election timeouts, in case the operator's node has failed.
const HOLD_TIMEOUTS: u32 = 2;

impl<C, R> Server<C, R> {
    /// Lets a replica serve again, because all replicas were found equal at `index`. Returns false if
    /// they have differed since.
    pub fn end_divergence(&mut self, index: Index, out: &mut Effects<C, R>) -> bool {
        if !self.trusts_peers() || !self.digests.on_found_equal(index) {
            return false;
        }
        out.push(Effect::Note(Event::Compared(index, Verdict::Agrees)));
        self.report_stopped(out);
        true
    }

    /// Holds back new entries from the time `from` on. With `None`, they go on.
    pub fn hold_for_repair(&mut self, from: Option<Time>) {
        let duration = self.config.timeouts.retry_after * HOLD_TIMEOUTS;
        self.held_until = from.map(|from| from + duration);
    }

    /// Returns whether reads are held back. Without a leader, a read can take an index of the log.
    #[inline]
    pub(super) fn holds_reads(&self) -> bool {
        self.held_until.is_some() && self.config.is_leaderless
    }
}
