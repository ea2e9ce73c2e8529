//! The Primary: proposes batches of the requests that wait.

use super::{
    Pbft,
    message::{Batch, Message, PrePrepare, Request, Sequence},
    record::Record,
    state::State,
    view_changing::ViewChanging,
};
use crate::{
    process::{Effects, Input},
    role::{Next, Step},
    time::Time,
};

/// The role of a replica that proposes.
#[derive(Clone, Debug)]
pub struct Primary {
    /// The last position with a proposal.
    last: Sequence,
    /// The number of the last request that was proposed.
    proposed: u64,
}

impl Primary {
    /// Makes the role of the primary of a view that has begun. `last` is the last position with a
    /// proposal of this view, or before it.
    pub(super) fn new(last: Sequence) -> Self {
        Self { last, proposed: 0 }
    }

    /// Proposes the requests that wait, as long as there is room in the window.
    fn propose(&mut self, state: &mut State, now: Time, out: &mut Effects<Pbft>) {
        let Some(clock) = state.wall_time(now) else { return };
        let end = state.stable.sequence().0.saturating_add(state.config.proposal_window());
        while self.last.0 < end {
            let requests = self.next_requests(state);
            if requests.is_empty() {
                return;
            }
            self.last = self.last.next();
            let batch = Batch { time: clock.max(state.time), requests };
            let digest = batch.digest();
            let proposal = PrePrepare { view: state.view, sequence: self.last, digest };
            let proposed = state.config.sign(proposal);
            state.batches.insert(digest, batch.clone());
            let record = Record::Accepted(proposed.clone(), Some(batch.clone()));
            let token = state.persist(record, out);
            state.send_all(&Message::PrePrepare(proposed.clone(), Some(batch)), Some(token), out);
            state.accept(&proposed, None, out);
        }
    }

    /// Returns the requests of the next batch.
    fn next_requests(&mut self, state: &State) -> Vec<Request> {
        let (mut requests, mut bytes) = (Vec::new(), 0);
        for (number, waiting) in state.requests.after(self.proposed) {
            bytes += waiting.request.command.len();
            let is_full = bytes > state.config.batch_bytes_max && !requests.is_empty();
            if is_full || requests.len() == state.config.batch_requests_max {
                break;
            }
            self.proposed = number;
            if !state.is_proposed(&waiting.request) {
                requests.push(waiting.request.clone());
            }
        }
        requests
    }
}

impl State {
    /// Returns whether a request is in a batch that this view has taken over from an earlier one.
    fn is_proposed(&self, request: &Request) -> bool {
        self.slots.range(self.executed.next()..).any(|(_, slot)| {
            let accepted = slot.accepted.as_ref().filter(|it| self.is_taken_over(it.body.sequence));
            let batch = accepted.and_then(|it| self.batches.get(&it.body.digest));
            batch.is_some_and(|batch| batch.requests.contains(request))
        })
    }

    fn is_taken_over(&self, sequence: Sequence) -> bool {
        let taken_over = self.new_view.as_ref().and_then(|it| it.body.pre_prepares.last());
        taken_over.is_some_and(|last| sequence <= last.body.sequence)
    }
}

impl Step<Pbft> for Primary {
    fn name(&self) -> &'static str {
        "primary"
    }

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let next = state.step_any_role(now, input, out);
        if !matches!(next, Next::Stay) {
            return next;
        }
        self.propose(state, now, out);
        state.requests.watch(now);
        // A primary that cannot reach the others gives up, too.
        if state.requests.has_waited(now, state.view_timeout()) {
            return ViewChanging::start(state, state.view.next(), out);
        }
        Next::Stay
    }

    fn retire(&mut self, state: &mut State, _: &mut Effects<Pbft>) {
        state.requests.restart_timer();
    }
}
