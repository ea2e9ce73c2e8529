//! The role of EPaxos as an actor.

use consensus_core::{
    epaxos::{self, EPaxos, State},
    internal::is_epaxos_paused,
};

use crate::group::role::{Hosted, HostedLog, RoleActor, RoleContext};

impl Hosted for EPaxos {
    fn start(role: epaxos::Replica, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::launch(role, context, first)
    }

    fn paths(state: &State) -> Option<[u64; 2]> {
        Some(state.paths())
    }

    fn is_paused_for_change(state: &State) -> Option<bool> {
        Some(is_epaxos_paused(state))
    }
}

impl HostedLog for EPaxos {}
