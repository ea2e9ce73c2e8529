//! The role of EPaxos as an actor.

use consensus_core::{
    epaxos::{self, EPaxos, State},
    internal::is_epaxos_paused,
};

use crate::{
    base::sync::lock,
    group::{
        role::{Hosted, HostedLog, RoleActor, RoleContext},
        status::GroupStatus,
    },
};

impl Hosted for EPaxos {
    fn start(role: epaxos::Replica, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::launch(role, context, first)
    }

    fn publish_details(state: &State, status: &GroupStatus) {
        *lock(&status.paths) = Some(state.paths());
        status.set_paused_for_change(is_epaxos_paused(state));
    }
}

impl HostedLog for EPaxos {}
