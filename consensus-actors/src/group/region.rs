//! What a group needs to be a region.
//!
//! Every node runs the replica's actor of every region, so that it can take calls. Roles and state
//! exist only while the node has a [`RegionReplica`]. The roles know members by [`ReplicaId`], and
//! all other code by node. This file translates between the two.

use std::{
    cell::RefCell,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use consensus_core::{
    Address, GroupId, Index, Membership, NodeId, Status, SubmitError, TransferError,
    client::Admin,
    codec::{DecodeError, Encode, put_u32, take_u32},
    regions::{HostedFamily, ReplicaId},
    server::{ProtocolInput, ProtocolOutput},
    sorted::{SortedMap, SortedSet},
};
use tokio::sync::{broadcast, oneshot};

use super::replica::ProtocolHandle;
use crate::{
    base::sync::lock,
    net::transport::{Arena, Item, Kind, Links},
};

/// The role of a node that is no member of a region.
pub(crate) const NO_ROLE: &str = "none";

thread_local! {
    /// The regions of a thread share it, since there may be thousands.
    static ARENA: RefCell<Arena> = RefCell::default();
}

/// A family with the setting `sharding`.
pub(crate) struct ShardedFamily {
    pub(crate) name: String,
    pub(crate) report: HostedFamily,
    pub(crate) layout: consensus_core::ranges::Layout,
    pub(crate) is_placed: AtomicBool,
}

impl ShardedFamily {
    /// Returns whether the driver chooses the members. Until all nodes have the setting, operators do.
    pub(crate) fn is_placed(&self) -> bool {
        self.is_placed.load(Ordering::Acquire)
    }
}

/// This node's replica of a region.
pub(crate) struct RegionReplica {
    pub(crate) id: ReplicaId,
    protocol: Arc<dyn ProtocolHandle>,
    /// Held while the replica's parts send or publish something, so that nothing follows its end.
    is_running: Mutex<bool>,
    view: Mutex<View>,
    /// Notifies of a new leader or membership.
    changes: broadcast::Sender<()>,
}

#[derive(Default)]
struct View {
    leader: Option<NodeId>,
    members: Membership,
    /// The nodes of `members`.
    nodes: Membership,
    /// The silent nodes, each with the members that the roles know to be silent.
    silent: SortedMap<NodeId, SortedSet<NodeId>>,
}

/// A message with the generations of its sender and its receiver.
struct Addressed<M>([u32; 2], M);

impl<M: Encode> Encode for Addressed<M> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|generation| put_u32(out, *generation));
        self.1.encode(out);
    }
}

pub(crate) fn node_of(member: NodeId) -> NodeId {
    ReplicaId::from(member).node
}

impl RegionReplica {
    pub(crate) fn new(
        id: ReplicaId,
        protocol: Arc<dyn ProtocolHandle>,
        changes: broadcast::Sender<()>,
    ) -> Self {
        Self { id, protocol, is_running: Mutex::new(true), view: Mutex::default(), changes }
    }

    /// Returns the members as the roles have them.
    pub(crate) fn members(&self) -> Membership {
        lock(&self.view).members.clone()
    }

    pub(crate) fn end(&self) {
        *lock(&self.is_running) = false;
    }

    pub(super) fn while_running<T>(&self, act: impl FnOnce() -> T) -> Option<T> {
        lock(&self.is_running).then(act)
    }

    /// Calls `publish` unless the roles publish the status themselves.
    pub(crate) fn unless_member(&self, publish: impl FnOnce()) {
        self.while_running(|| (!self.members().is_member(self.id.member())).then(publish));
    }

    /// Takes a status of the roles. Returns it with the ids of nodes, if this replica is a member.
    pub(super) fn on_status(&self, status: Status) -> Option<Status> {
        let mut view = lock(&self.view);
        if (view.leader, &view.members) != (status.leader, &status.membership) {
            (view.leader, view.members) = (status.leader, status.membership.clone());
            view.nodes = ReplicaId::nodes_of(&view.members);
            self.report_silent_members(&mut view);
            self.changes.send(()).ok();
        }
        view.members.is_member(self.id.member()).then(|| Status {
            leader: status.leader.map(node_of),
            transfer: status.transfer.map(node_of),
            membership: view.nodes.clone(),
            ..status
        })
    }

    fn report_silent_members(&self, view: &mut View) {
        for member in view.members.members() {
            if view.silent.get_mut(&node_of(member)).is_some_and(|it| it.insert(member)) {
                self.protocol.set_presence(member, false);
            }
        }
    }

    /// Sends messages of the roles. Those within generation 0 have the form that all releases know.
    pub(super) fn send(
        &self,
        links: &Links,

        group: GroupId,
        messages: impl IntoIterator<Item = (Address, impl Encode)>,
    ) {
        let mut by_peer = SortedMap::<NodeId, Vec<Item>>::new();
        for (to, message) in messages {
            let to = ReplicaId::from(to.node);
            let (kind, bytes) = match [self.id.generation, to.generation] {
                [0, 0] => (Kind::Message, ARENA.with_borrow_mut(|it| it.encode(&message))),
                both => (
                    Kind::ReplicaMessage,
                    ARENA.with_borrow_mut(|it| it.encode(&Addressed(both, message))),
                ),
            };
            by_peer.entry(to.node).or_default().push(Item { group, kind, bytes });
        }
        by_peer.into_iter().for_each(|(peer, items)| links.send(peer, items));
    }

    /// Returns the member that has sent a message, unless it is for another replica of this node.
    pub(super) fn sender(
        &self,
        node: NodeId,
        kind: Kind,
        bytes: &mut Bytes,
    ) -> Result<Option<NodeId>, DecodeError> {
        let [generation, receiver] =
            if kind == Kind::Message { [0, 0] } else { [take_u32(bytes)?, take_u32(bytes)?] };
        Ok((receiver == self.id.generation).then(|| ReplicaId { node, generation }.member()))
    }
}

/// Replaces the members in an output of the roles by their nodes.
pub(super) fn name_nodes(output: &mut ProtocolOutput) {
    use TransferError::{Aborted, NotAVoter, UnderWay};
    if let ProtocolOutput::Route { leader: Some(to) }
    | ProtocolOutput::Answer {
        error: SubmitError::Transfer(NotAVoter { to } | UnderWay { to } | Aborted { to }),
        ..
    } = output
    {
        *to = node_of(*to);
    }
}

impl ProtocolHandle for RegionReplica {
    fn pass(&self, mut input: ProtocolInput) {
        if let ProtocolInput::Admin(_, Admin::Transfer { to: Some(to) }) = &mut input {
            *to = self.members().members().find(|it| node_of(*it) == *to).unwrap_or(*to);
        }
        self.protocol.pass(input);
    }

    fn has_inputs(&self) -> bool {
        self.protocol.has_inputs()
    }

    fn take_snapshot(&self) {
        self.protocol.take_snapshot();
    }

    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>) {
        self.protocol.request_follower_progress(answer);
    }

    fn set_presence(&self, peer: NodeId, present: bool) {
        let mut view = lock(&self.view);
        if present {
            view.silent
                .remove(&peer)
                .into_iter()
                .flatten()
                .for_each(|it| self.protocol.set_presence(it, true));
        } else {
            view.silent.entry(peer).or_default();
            self.report_silent_members(&mut view);
        }
    }
}
