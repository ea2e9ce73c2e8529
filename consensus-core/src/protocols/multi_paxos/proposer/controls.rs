//! Handles requests of operators and of the host to a proposer.

use super::{super::Control, Next, Proposer, ProposerState, Role};
use crate::{
    base::time::Time,
    client::Admin,
    contract::process::{Effect, Effects, Ticket},
    protocols::leadership::ReadState,
};

impl Proposer {
    pub(super) fn on_control(
        &mut self,
        now: Time,
        control: Control,
        out: &mut Effects<Role>,
    ) -> Next {
        match control {
            Control::Read(reads) => match &mut self.role_state {
                ProposerState::Follower(follower_reads) => {
                    follower_reads.on_read(&mut self.state, now, reads, out);
                }
                ProposerState::Leading(leading) => {
                    leading.on_read(&mut self.state, now, reads, out)
                }
                ProposerState::PreVote(_) | ProposerState::Preparing(_) => {
                    self.state.read_without_leader(now, reads, out);
                }
            },
            Control::Admin(ticket, admin) => self.on_admin(now, ticket, admin, out),
            Control::Resign(ticket) => return self.on_resign(now, ticket, out),
            Control::StorageFull(full) => self.state.storage_full = full,
            Control::Behind(behind) => self.state.behind = behind,
            Control::MakeRoom => self.state.make_room(out),
            // Handled by the learner.
            Control::TakeSnapshot => {}
        }
        Next::Stay
    }

    fn on_admin(&mut self, now: Time, ticket: Ticket, admin: Admin, out: &mut Effects<Role>) {
        let state = &mut self.state;
        let ProposerState::Leading(leading) = &mut self.role_state else {
            return state.refuse([ticket], out);
        };
        match admin {
            Admin::Transfer { to } => leading.on_transfer(state, now, (ticket, to), out),
            Admin::Change(change) => leading.on_change(state, now, (ticket, change), out),
        }
    }

    pub(super) fn on_resign(&mut self, now: Time, ticket: Ticket, out: &mut Effects<Role>) -> Next {
        self.state.resigned = true;
        match &mut self.role_state {
            ProposerState::Leading(leading) => {
                leading.on_transfer(&mut self.state, now, (ticket, None), out);
                Next::Stay
            }
            ProposerState::Follower(_) => {
                out.push(Effect::Done { ticket });
                Next::Stay
            }
            ProposerState::PreVote(_) | ProposerState::Preparing(_) => {
                out.push(Effect::Done { ticket });
                Next::Follow
            }
        }
    }
}
