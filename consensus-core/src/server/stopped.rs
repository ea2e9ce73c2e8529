//! A replica that has stopped applying entries: at an entry, at a snapshot that it cannot read,
//! because its state has diverged, or because its changes cannot be written.

use super::{Effect, Effects, Event, ProtocolInput, Server, State};
use crate::state::replica::Mutant;

impl<C, R> Server<C, R> {
    /// Returns whether the replica has stopped applying entries.
    pub fn is_stopped(&self) -> bool {
        self.replica.stopped().is_some()
            || matches!(self.state, State::Unreadable(_))
            || self.has_diverged()
            || self.disk_problem.is_some()
    }

    /// Returns why the replica has stopped applying entries, if it has.
    pub fn stop_reason(&self) -> Option<String> {
        match (self.digests.divergence(), &self.state) {
            (Some(reason), _) | (None, State::Unreadable(reason)) => Some(reason.clone()),
            (None, _) => self
                .replica
                .stopped()
                .map(ToString::to_string)
                .or_else(|| self.disk_problem.clone()),
        }
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.digests.divergence().is_some() && !self.has_bug(Mutant::DivergedServes)
    }

    /// Tells the host and the peers if the replica has stopped, or continues.
    pub(super) fn report_stopped(&mut self, out: &mut Effects<C, R>) {
        if self.releases.set_stopped(self.is_stopped()) {
            self.releases.review_soon();
            out.push(Effect::Note(Event::Stopped(self.stop_reason())));
            out.push(Effect::Note(Event::ReleasesChanged));
            out.push(Effect::SendRelease(None));
            if self.config.is_leaderless {
                out.push(Effect::Protocol(ProtocolInput::Stopped(self.is_stopped())));
            }
        }
    }
}
