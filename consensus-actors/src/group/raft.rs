//! Raft's roles as actors.

use consensus_core::{
    internal::HasTail,
    raft::{Raft, Role},
};

use crate::group::role::{Hosted, HostedLog, RoleActor, RoleContext};

impl Hosted for Raft {
    const COLLECTS_ENTRIES: bool = true;

    fn start(role: Role, context: Box<RoleContext<Self>>, first: bool) {
        match role {
            Role::Follower(role) => RoleActor::launch(role, context, first),
            Role::PreCandidate(role) => RoleActor::launch(role, context, first),
            Role::Candidate(role) => RoleActor::launch(role, context, first),
            Role::Leader(role) => RoleActor::launch(role, context, first),
        }
    }
}

impl HostedLog for Raft {
    const ANNOUNCES_COMMITS: bool = true;

    fn tail(state: &mut Self::State) -> Option<&mut dyn HasTail> {
        Some(state)
    }
}
