//! Requests for membership changes that wait for their completion at the leader.

use super::{Change, ChangeError};
use crate::contract::{
    error::SubmitError,
    membership::Membership,
    process::{Effect, Effects, Process, Ticket},
};

/// The maximum number of waiting requests, including repeated ones.
const WAITING_MAX: usize = 64;

/// The progress of a requested change.
pub(crate) enum ChangeProgress {
    /// The group's membership includes the change.
    Done,
    /// The change is under way. It completes unless something prevents it.
    UnderWay,
}

/// Requests that wait until a committed configuration includes their change.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitingChanges(Vec<(Ticket, Change)>);

impl WaitingChanges {
    /// Answers a request for a change, or keeps it waiting.
    pub(crate) fn answer_or_wait<P: Process>(
        &mut self,
        ticket: Ticket,
        change: Change,
        progress: Result<ChangeProgress, SubmitError>,
        out: &mut Effects<P>,
    ) {
        let error = match progress {
            Ok(ChangeProgress::Done) => return out.push(Effect::Done { ticket }),
            Ok(ChangeProgress::UnderWay) => return self.wait((ticket, change), out),
            Err(error) => error,
        };
        out.push(Effect::Answer { ticket, error });
    }

    /// Adds a request. If there are too many, the oldest is refused: a client that repeats its
    /// request has given up the earlier ones.
    fn wait<P: Process>(&mut self, request: (Ticket, Change), out: &mut Effects<P>) {
        if self.0.len() == WAITING_MAX {
            let (ticket, _) = self.0.remove(0);
            out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit: WAITING_MAX } });
        }
        self.0.push(request);
    }

    /// Answers the requests whose change is part of `present`, which is committed, or has become
    /// impossible.
    pub(crate) fn answer<P: Process>(&mut self, present: &Membership, out: &mut Effects<P>) {
        self.0.retain(|(ticket, change)| {
            let ticket = *ticket;
            if change.is_done(present) {
                out.push(Effect::Done { ticket });
                return false;
            }
            let error = match change.apply(present) {
                Ok(target) if target == *present => return true,
                // Another request has asked for the opposite since.
                Ok(_) => ChangeError::Underway,
                Err(error) => error,
            };
            out.push(Effect::Answer { ticket, error: error.into() });
            false
        });
    }

    /// Returns whether no request waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tickets of the waiting requests.
    pub(crate) fn tickets(&self) -> impl Iterator<Item = Ticket> + '_ {
        self.0.iter().map(|(ticket, _)| *ticket)
    }

    /// Removes all waiting requests, and returns their tickets.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        std::mem::take(&mut self.0).into_iter().map(|(ticket, _)| ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::raft::Raft;

    // Goal: a client that repeats its request during a long change, and gives up the earlier ones,
    // is not refused in the end. If too many requests wait, the oldest is refused.
    #[test]
    fn oldest_request_is_refused_at_the_limit() {
        let mut waiting = WaitingChanges::default();
        let mut out = Effects::<Raft>::default();
        let limit = WAITING_MAX as u64;
        for ticket in (1..=limit + 2).map(Ticket) {
            let change = Change::Remove {
                node: crate::contract::membership::voters::NodeId::new(1).expect("it is positive"),
            };
            waiting.answer_or_wait(ticket, change, Ok(ChangeProgress::UnderWay), &mut out);
        }
        let refused = out.drain().map(|effect| match effect {
            Effect::Answer { ticket, error: SubmitError::Busy { .. } } => ticket,
            other => panic!("{other:?}"),
        });
        assert_eq!(refused.collect::<Vec<_>>(), [Ticket(1), Ticket(2)]);
        assert_eq!(waiting.tickets().last(), Some(Ticket(limit + 2)));
    }
}
