//! The actor for a node's roles in atomic commit. `node/decisions/atomic_commit.rs` starts it.

use std::time::Duration;

use consensus_core::{
    Input, Members, NodeId,
    atomic_commit::{CommitRole, HostControl, Transactions, paxos_commit, three_phase},
    codec::{Decode, Encode},
    colocated_roles::Colocated,
};

use crate::group::{
    role::{Hosted, RoleActor, RoleContext},
    role_slot::{InputSink, RoleSlot},
};

/// A protocol for atomic commit, as a node hosts it.
pub(crate) trait CommitRoles:
    CommitRole<Message: Encode + Decode + Unpin, Record: Unpin, Common: Unpin> + Unpin
{
    /// Returns the configuration of the roles of node `id`. Unanswered messages are sent again
    /// after `retry`. After `timeout`, another node takes over.
    fn configure(
        id: NodeId,
        acceptors: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> Self::Common;
}

impl CommitRoles for paxos_commit::Role {
    fn configure(
        id: NodeId,
        acceptors: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> paxos_commit::Config {
        let config = paxos_commit::Config::builder(id, acceptors.clone());
        let config = config.retry(retry).timeout(timeout).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

impl CommitRoles for three_phase::Role {
    fn configure(
        id: NodeId,
        _: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> three_phase::Config {
        let config = three_phase::Config::builder(id).retry(retry).timeout(timeout).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

impl<R: CommitRoles> Hosted for Transactions<R> {
    fn start(role: Colocated, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::<Self, Colocated>::launch(role, context, first)
    }
}

/// Receives requests for the roles. It hides which protocol the slot uses.
pub(crate) trait RoleRequests: Send + Sync {
    /// Sends a request to the roles.
    fn request(&self, control: HostControl);

    /// Stops the roles.
    fn close(&self);
}

impl<R: CommitRoles> RoleRequests for RoleSlot<Transactions<R>> {
    fn request(&self, control: HostControl) {
        self.send([Input::Control(control)]);
    }

    fn close(&self) {
        self.end_actors();
    }
}
