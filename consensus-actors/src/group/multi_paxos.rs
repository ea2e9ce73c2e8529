//! Multi-Paxos's roles as actors. By default, one actor has all roles of a node.

use actix::ArbiterHandle;
use consensus_core::{LogConfig, colocated_roles::Colocated, multi_paxos::MultiPaxos};

use crate::{
    error::Result,
    group::{
        placement::Placement,
        role::{Hosted, HostedLog, RoleActor, RoleContext},
    },
    node::{GroupName, NodeActor, StartGroup, Started},
    replicated::Replicated,
};

/// The actor with all three roles. They exchange messages without a mailbox.
pub(crate) type Roles = RoleActor<MultiPaxos, Colocated>;

impl Hosted for MultiPaxos {
    const COLLECTS_ENTRIES: bool = true;

    fn start(role: Colocated, context: Box<RoleContext<Self>>, first: bool) {
        Roles::launch(role, context, first)
    }
}

impl HostedLog for MultiPaxos {}

impl StartGroup for MultiPaxos {
    fn start_group<S: Replicated>(
        node: &mut NodeActor,
        config: LogConfig,
        placement: Placement,
        name: GroupName,
        arbiter: Option<ArbiterHandle>,
    ) -> Result<Started<S>> {
        match placement.parts() {
            [] => node.start_on_one_slot::<S, Self>(config, name, arbiter),
            parts => node.start_on_several_slots((config, parts), name, arbiter),
        }
    }
}
