//! Zab's roles as actors.

use consensus_core::{
    internal::HasTail,
    zab::{Role, Zab},
};

use crate::group::role::{Hosted, HostedLog, RoleActor, RoleContext};

impl Hosted for Zab {
    const COLLECTS_ENTRIES: bool = true;

    fn start(role: Role, context: Box<RoleContext<Self>>, first: bool) {
        match role {
            Role::Looking(role) => RoleActor::launch(role, context, first),
            Role::Following(role) => RoleActor::launch(role, context, first),
            Role::Leading(role) => RoleActor::launch(role, context, first),
        }
    }
}

impl HostedLog for Zab {
    const ANNOUNCES_COMMITS: bool = true;

    fn tail(state: &mut Self::State) -> Option<&mut dyn HasTail> {
        Some(state)
    }
}
