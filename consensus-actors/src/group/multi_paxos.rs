//! Multi-Paxos's roles as actors. By default, one actor has all roles of a node. They
//! exchange messages without a mailbox.

use consensus_core::{colocated_roles::Colocated, internal::HasTail, multi_paxos::MultiPaxos};

use crate::group::role::{Hosted, HostedLog, RoleActor, RoleContext};

impl Hosted for MultiPaxos {
    const COLLECTS_ENTRIES: bool = true;

    // After a restart, the proposer has the group's first members until the learner's first tick.
    // The replica would otherwise count as caught up while its status still shows those.
    const TICKS_AT_START: bool = true;

    fn start(role: Colocated, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::launch(role, context, first)
    }
}

impl HostedLog for MultiPaxos {
    const ANNOUNCES_COMMITS: bool = true;

    fn tail(state: &mut Self::State) -> Option<&mut dyn HasTail> {
        Some(state)
    }
}
