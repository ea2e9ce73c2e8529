//! The callers of a proposer: which requests wait, and when they are answered.

use std::mem;

use super::{CHOSEN, Phase, proposer::Proposer};
use crate::{
    base::time::Time,
    contract::{
        error::SubmitError,
        log::Index,
        process::{Effect, Effects, Ticket},
    },
};

impl Phase {
    /// Returns the reads that the current ballot answers.
    fn reads(&self) -> &[Ticket] {
        let Self::Preparing(preparing) = self else { return &[] };
        &preparing.reads
    }

    /// Takes the reads that the current ballot answers.
    pub(super) fn take_reads(&mut self) -> Vec<Ticket> {
        let Self::Preparing(preparing) = self else { return Vec::new() };
        mem::take(&mut preparing.reads)
    }
}

impl Proposer {
    pub(super) fn on_read(&mut self, now: Time, reads: Vec<Ticket>, out: &mut Effects<Self>) {
        for ticket in reads {
            if !self.admit(ticket, out) {
                continue;
            }
            // The read waits for the next ballot. Promises that were given before it arrived do not
            // show what was chosen since.
            self.reads.push(ticket);
        }
        self.start_ballot_if_needed(now, out);
    }

    /// Answers the request at once if possible. Returns true if it must wait and there is room for
    /// it.
    pub(super) fn admit(&self, ticket: Ticket, out: &mut Effects<Self>) -> bool {
        let limit = self.config.waiting_max();
        if matches!(self.phase, Phase::Done) {
            out.push(Effect::ReadReady { ticket, at: CHOSEN });
            return false;
        }
        if self.waiting.len() + self.reads.len() + self.phase.reads().len() >= limit {
            out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            return false;
        }
        true
    }

    /// Answers all callers with the chosen value, and stops.
    pub(super) fn on_chosen(&mut self, out: &mut Effects<Self>) {
        let running = self.phase.take_reads();
        self.phase = Phase::Done;
        let waiting = mem::take(&mut self.waiting).into_iter();
        let all = waiting.chain(mem::take(&mut self.reads)).chain(running).collect();
        self.value = None;
        self.has_learner_asked = false;
        self.answer(all, CHOSEN, out);
    }

    pub(super) fn answer(&self, tickets: Vec<Ticket>, at: Index, out: &mut Effects<Self>) {
        for ticket in tickets {
            out.push(Effect::ReadReady { ticket, at });
        }
    }
}
