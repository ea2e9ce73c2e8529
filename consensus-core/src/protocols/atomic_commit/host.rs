//! The effects by which roles report to their host.

use super::{CALLERS_MAX, DECIDED, Decision, VOTE_REQUESTED};
use crate::{
    base::codec::Encode,
    contract::{
        error::SubmitError,
        log::Decided,
        process::{Effect, Effects, Process, Ticket},
    },
};

/// Asks the host for the vote of its participant.
pub(super) fn request_vote<P: Process>(out: &mut Effects<P>) {
    out.push(Effect::Apply(vec![Decided { index: VOTE_REQUESTED, command: None, ticket: None }]));
}

/// Reports the decision to the host's participant, or to the caller with this ticket.
pub(super) fn report<P: Process>(decision: Decision, ticket: Option<Ticket>, out: &mut Effects<P>) {
    let command = Some(decision.encoded().into());
    out.push(Effect::Apply(vec![Decided { index: DECIDED, command, ticket }]));
}

/// The callers that wait for the decision.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Callers(Vec<Ticket>);

impl Callers {
    /// Adds a caller, or refuses it if there are too many.
    pub(super) fn add<P: Process>(&mut self, ticket: Ticket, out: &mut Effects<P>) {
        if self.0.len() < CALLERS_MAX {
            return self.0.push(ticket);
        }
        out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit: CALLERS_MAX } });
    }

    /// Answers all callers.
    pub(super) fn answer<P: Process>(&mut self, decision: Decision, out: &mut Effects<P>) {
        for ticket in self.0.drain(..) {
            report(decision, Some(ticket), out);
        }
    }
}
