//! PBFT's roles as actors.

use std::sync::Arc;

use consensus_core::{
    Input, WallTime,
    internal::{is_checkpoint_disputed, is_pbft_paused, log_time_of},
    pbft::{Control, Pbft, Request, Role, State},
    server::ProtocolOutput,
};

use crate::{
    base::sync::lock,
    group::{
        role::{Hosted, HostedLog, RoleActor, RoleContext},
        status::{EpochKeys, GroupStatus, PbftLog},
    },
};

impl Hosted for Pbft {
    fn start(role: Role, context: Box<RoleContext<Self>>, first: bool) {
        match role {
            Role::Primary(role) => RoleActor::launch(role, context, first),
            Role::Backup(role) => RoleActor::launch(role, context, first),
            Role::ViewChanging(role) => RoleActor::launch(role, context, first),
        }
    }

    fn publish_details(state: &State, status: &GroupStatus) {
        *lock(&status.pbft_log) = PbftLog {
            time: log_time_of(state),
            is_snapshot_disputed: is_checkpoint_disputed(state),
        };
        status.set_paused_for_change(is_pbft_paused(state));
    }

    fn take_notices(state: &mut State) -> Vec<ProtocolOutput> {
        state
            .take_notices()
            .into_iter()
            .map(|notice| ProtocolOutput::Notice(Box::new(notice)))
            .collect()
    }

    fn take_new_keys(state: &mut State) -> Option<EpochKeys> {
        state.take_has_new_keys().then(|| EpochKeys {
            signer: state.config().signer().clone(),
            proofs: Arc::clone(state.config().proofs()),
            approved: state.approved().cloned(),
        })
    }
}

impl HostedLog for Pbft {
    fn signed_request(request: Request) -> Input<Self> {
        Input::Control(Control::Request(request))
    }

    fn pace(reached: WallTime, slowdown_percent: u8) -> Option<Input<Self>> {
        Some(Input::Control(Control::Pace(reached, slowdown_percent)))
    }
}
