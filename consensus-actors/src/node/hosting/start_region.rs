//! Starts the actor of a region, which outlives the region's replicas on this node.

use std::sync::Arc;

use consensus_core::{GroupId, Status, raft::Raft, regions::ReplicaId, replica::AnyReplica};

use super::{
    node_actor::{NodeActor, Started},
    start_group::NewGroup,
};
use crate::{
    base::error::Result,
    config::{
        sharding::is_split_off,
        table::{DEADLINE, PROTOCOL},
    },
    group::{
        calls::router::Router,
        hosted::{Group, Log},
        region::{NO_ROLE, RegionReplica},
        replica::ProtocolHandle,
        role_slot::RoleSlot,
    },
    surroundings::Thread,
};

/// A region whose actor runs, and which can be given a replica.
pub(in crate::node) trait RegionHost: Send + Sync {
    fn group(&self) -> &Group;

    /// Returns the thread for the region's roles.
    fn thread(&self) -> Option<Thread>;

    /// Gives the region a replica on this node, and returns it. The actor that takes the region's
    /// calls outlives its replicas, so it is given the first `state` and the consensus roles in
    /// `protocol`, before these start. With `is_restoring`, it applies no entry until a snapshot is
    /// restored.
    fn attach(
        &self,
        id: ReplicaId,
        protocol: Arc<dyn ProtocolHandle>,
        state: Box<AnyReplica>,
        is_restoring: bool,
    ) -> Arc<RegionReplica>;
}

/// Returns a slot that drops all inputs.
fn no_roles() -> Arc<RoleSlot<Raft>> {
    let slot = RoleSlot::empty();
    slot.set_at_rest(true);
    Arc::new(slot)
}

impl NodeActor {
    /// Starts the actor that takes the calls of a region. It begins without consensus roles, as a
    /// node that has no replica only forwards calls. `update_replica` adds them if this node must
    /// have one.
    pub(super) fn start_region(&mut self, new: NewGroup) -> Result<Started> {
        let name = new.name.clone();
        let layout = new.family.as_ref().map(|family| family.layout);
        let (log, thread) = self.start_replica(new, no_roles(), None, None)?;
        self.run_without_roles(&name, &log);
        // A router finds the region of a key. One serves a root and all regions split off from it.
        if let Some(layout) = layout
            && !is_split_off(&name)
        {
            let groups = Arc::downgrade(&self.groups);
            let deadline = self.settings.group(&name).get(&DEADLINE);
            let connect = Box::new(move |name: &str| groups.upgrade()?.sink(GroupId::named(name)));
            let router = Router::new(Arc::clone(&log.inbox) as _, layout, deadline, connect);
            self.groups.add_router(GroupId::named(&name), router);
        }
        Ok(Started {
            protocol: self.settings.group(&name).get(&PROTOCOL),
            log,
            eventual: None,
            thread,
        })
    }

    /// Lets a region take calls while this node has no replica of it. Messages for the consensus
    /// roles are dropped, and the routing task tells the actor where to forward calls.
    pub(in crate::node) fn run_without_roles(&self, name: &str, log: &Log) {
        let (input, running) = self.inputs(name, log, no_roles(), None);
        self.groups.connect(GroupId::named(name), input);
        self.groups.start(GroupId::named(name), running, None);
        log.status.set_status(Status {
            role: NO_ROLE,
            membership: log.status.membership(),
            ..Status::default()
        });
    }
}
