//! The Primary: proposes batches of the requests that wait.

use super::{
    Control, Pbft,
    keys::Digest,
    message::{Message, PrePrepare, Sequence},
    record::Record,
    request::{Batch, Request},
    state::State,
    view_changing::ViewChanging,
};
use crate::{
    base::time::Time,
    contract::{
        process::{Effects, Input},
        role::{Next, Step},
    },
};

/// The maximum number of batches that are proposed and not executed. Further requests wait, and
/// share the signatures of the next batch.
const PIPELINE_MAX: u64 = 4;

/// The role of a replica that proposes. It keeps nothing from an earlier view (PBFT-P11).
#[derive(Clone, Debug)]
pub struct Primary {
    /// The last position with a proposal.
    last: Sequence,
    /// The arrival of the last request that was proposed.
    proposed: u64,
    /// Whether a stop was proposed. No later batch would be executed.
    has_proposed_stop: bool,
}

impl Primary {
    /// Makes the role of the primary of a view that has begun.
    pub(super) fn new(state: &State) -> Self {
        let last = state.slots.iter().rfind(|(_, slot)| slot.accepted.is_some());
        let last = last.map(|(sequence, _)| *sequence).unwrap_or_default();
        Self { last, proposed: 0, has_proposed_stop: false }
    }

    /// Proposes the requests that wait, as long as there is room.
    fn propose(&mut self, state: &mut State, out: &mut Effects<Pbft>) {
        let Some(time) = state.wall_time() else { return };
        if state.is_paused() || state.has_executed_stop() {
            return;
        }
        let low = state.low_position();
        self.last = self.last.max(low);
        let end =
            (low.0 + state.config.proposal_window()).min(state.executed.max(low).0 + PIPELINE_MAX);
        while self.last.0 < end && !self.has_proposed_stop {
            if let Some(stop) = state.due_stop() {
                self.has_proposed_stop = true;
                return self.propose_next(state, stop, None, out);
            }
            let batch = Batch { time, requests: self.next_requests(state) };
            if batch.requests.is_empty() {
                return;
            }
            self.propose_next(state, batch.digest(), Some(batch), out);
        }
    }

    /// Proposes a batch or a stop for the next position.
    fn propose_next(
        &mut self,
        state: &mut State,
        digest: Digest,
        batch: Option<Batch>,
        out: &mut Effects<Pbft>,
    ) {
        self.last = self.last.next();
        let sequence = self.last;
        let proposed = state.config.sign(PrePrepare { view: state.view, sequence, digest });
        if let Some(batch) = &batch {
            state.store_batch(sequence, digest, batch.clone(), out);
        }
        state.persist(Record::Accepted(proposed.clone()), out);
        state.send_all(&Message::PrePrepare(proposed.clone(), batch), out);
        state.accept(&proposed, out);
    }

    /// Returns the requests of the next batch.
    fn next_requests(&mut self, state: &State) -> Vec<Request> {
        let mut requests = Vec::new();
        let mut bytes = 0;
        for waiting in state.pool.after(self.proposed) {
            bytes += waiting.size;
            if bytes > state.config.batch_bytes() && !requests.is_empty() {
                break;
            }
            self.proposed = waiting.arrival;
            requests.push(waiting.request.clone());
        }
        requests
    }
}

impl Step<Pbft> for Primary {
    fn name(&self) -> &'static str {
        "primary"
    }

    fn step(
        &mut self,
        state: &mut State,
        _: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let resigns = matches!(input, Input::Control(Control::Resign(_)));
        if let Some(next) = state.step_any_role(input, out) {
            return next;
        }
        if resigns && state.reaches_quorum() {
            return ViewChanging::start(state, state.view.next(), out);
        }
        self.propose(state, out);
        state.watch_requests(out);
        state.leave_view_if_wanted(out)
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Pbft>) {}
}
