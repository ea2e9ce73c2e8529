//! Decides whether a proposer should lead. Safety does not depend on it.

use super::state::State;

impl State {
    /// Notes that the process will shut down. This proposer does not campaign any more.
    pub(super) fn resign(&mut self) {
        self.resigned = true;
    }

    /// Returns whether this proposer may lead: its node is an acceptor, and does not shut down.
    pub(super) fn may_campaign(&self) -> bool {
        self.config.is_acceptor(self.config.id()) && !self.resigned
    }
}
