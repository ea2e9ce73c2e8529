//! The Backup: accepts the proposals of the primary, and watches that it executes all requests.

use super::{Pbft, message::Message, state::State};
use crate::{
    base::time::Time,
    contract::{
        process::{Effects, Input},
        role::{Next, Step},
    },
};

/// The role of a replica that accepts the proposals of another one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backup;

impl Step<Pbft> for Backup {
    fn name(&self) -> &'static str {
        "backup"
    }

    fn step(
        &mut self,
        state: &mut State,
        _: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        match input {
            Input::Receive { message: Message::PrePrepare(proposed, batch), .. }
                if !state.is_paused() =>
            {
                state.on_pre_prepare(proposed, batch, out);
                state.send_own_request(out);
            }
            other => {
                if let Some(next) = state.step_any_role(other, out) {
                    return next;
                }
            }
        }
        state.watch_requests(out);
        state.leave_view_if_wanted(out)
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Pbft>) {}
}
