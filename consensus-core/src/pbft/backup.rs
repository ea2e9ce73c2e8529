//! The Backup: accepts the proposals of the primary, and watches that it executes all requests.

use super::{Pbft, message::Message, state::State, view_changing::ViewChanging};
use crate::{
    process::{Effects, Input},
    role::{Next, Step},
    time::Time,
};

/// The role of a replica that accepts the proposals of another one.
#[derive(Clone, Debug)]
pub struct Backup {
    _private: (),
}

impl Backup {
    /// Makes the role of a replica whose view has begun, and has another primary.
    pub(super) fn new() -> Self {
        Self { _private: () }
    }
}

impl Step<Pbft> for Backup {
    fn name(&self) -> &'static str {
        "backup"
    }

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let next = match input {
            Input::Receive { message: Message::PrePrepare(proposed, batch), .. } => {
                state.on_pre_prepare(now, (proposed, batch), out);
                Next::Stay
            }
            other => state.step_any_role(now, other, out),
        };
        if !matches!(next, Next::Stay) {
            return next;
        }
        state.requests.watch(now);
        if state.requests.has_waited(now, state.view_timeout()) {
            return ViewChanging::start(state, state.view.next(), out);
        }
        Next::Stay
    }

    fn retire(&mut self, state: &mut State, _: &mut Effects<Pbft>) {
        state.requests.restart_timer();
    }
}
