//! The transitions between the states of a proposer.

use std::mem;

use super::{
    CampaignTrigger, Next, Proposer, ProposerState, leading::Leading, pre_vote::PreVote,
    preparing::Preparing,
};
use crate::{
    base::time::Time,
    contract::process::Effects,
    protocols::{leadership::FollowerReads, multi_paxos::Role},
};

impl Proposer {
    /// Ends the present state and begins the next one. [`Next::Stay`] changes nothing.
    pub(super) fn change_state(&mut self, next: Next, now: Time, out: &mut Effects<Role>) {
        if matches!(next, Next::Stay) {
            return;
        }
        let idle = ProposerState::Follower(FollowerReads::default());
        let state = &mut self.state;
        let handoff = match (mem::replace(&mut self.role_state, idle), &next) {
            (ProposerState::Follower(mut follower_reads), _) => {
                state.refuse(follower_reads.drain(), out);
                None
            }
            (ProposerState::PreVote(_), _) => None,
            (ProposerState::Preparing(preparing), _) => {
                state.note_round(preparing.ballot().round);
                preparing.into_handoff()
            }
            (ProposerState::Leading(leading), Next::Reconfigure | Next::Lead(_)) => {
                Some(leading.end_for_reconfiguration(state, now, out))
            }
            (ProposerState::Leading(leading), _) => {
                leading.retire(state, now, out);
                None
            }
        };
        let handoff = match &next {
            Next::Lead(_) | Next::Reconfigure => handoff,
            Next::Stay | Next::Follow | Next::PreVote(_) | Next::Prepare(_) => {
                if let Some(handoff) = handoff {
                    state.abandon_handoff(handoff, out);
                }
                None
            }
        };
        match next {
            Next::Stay | Next::Follow => {}
            Next::PreVote(proof) => {
                let pre_vote = PreVote::begin(proof, state, now, out);
                self.role_state = ProposerState::PreVote(pre_vote);
            }
            Next::Prepare(trigger) => {
                let preparing = Preparing::begin(trigger, state, now, out);
                self.role_state = ProposerState::Preparing(preparing);
            }
            Next::Reconfigure => {
                let trigger = CampaignTrigger::Reconfigured(Box::new(handoff.unwrap_or_default()));
                let preparing = Preparing::begin(trigger, state, now, out);
                self.role_state = ProposerState::Preparing(preparing);
            }
            Next::Lead(elected) => {
                let leading = Leading::begin(elected, handoff.unwrap_or_default(), state, now, out);
                self.role_state = ProposerState::Leading(Box::new(leading));
            }
        }
    }
}
