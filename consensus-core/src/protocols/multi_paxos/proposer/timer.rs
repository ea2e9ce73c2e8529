//! The election timer.

use super::state::State;
use crate::{base::time::Time, protocols::leadership::election_timeouts};

/// Proof that the election timer ran out.
#[derive(Clone, Debug)]
pub(super) struct TimedOut(());

impl State {
    /// Draws a new timeout, from T to 2T for a proposer of the default priority.
    pub(super) fn reset_election_timer(&mut self, now: Time) {
        let timeout = self.config.election_timeout();
        let priority = self.config.priority();
        let (shortest, spread) = election_timeouts(timeout, priority);
        self.timer.reset(now + shortest, spread);
    }

    /// Returns whether this proposer may lead: its node is an acceptor, and does not shut down.
    pub(super) fn may_campaign(&self) -> bool {
        self.config.is_acceptor(self.config.id()) && !self.resigned
    }

    /// Returns whether the election timer ran out for a proposer that may not campaign. Then it
    /// must leave the election to other nodes.
    pub(super) fn must_leave_election(&self, now: Time) -> bool {
        self.timer.has_run_out(now) && !self.may_campaign()
    }

    /// Returns a proof that the election timer ran out, if it did and the proposer may campaign.
    pub(super) fn timed_out(&self, now: Time) -> Option<TimedOut> {
        (self.timer.has_run_out(now) && self.may_campaign()).then_some(TimedOut(()))
    }
}
