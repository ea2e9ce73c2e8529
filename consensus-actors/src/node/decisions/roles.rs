//! The decisions of a node: the actor for their roles, and the callers that wait for results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Input, Members, NodeId, Process, Submission, SubmitError, Ticket,
    codec::{Decode, DecodeError, Encode},
    colocated_roles::Colocated,
    decisions::{Control, Decisions, Name, Named},
    directory::{DecisionVote, Voting},
    fast_paxos, paxos,
};
use tokio::sync::oneshot;

use super::{
    acceptor_sets::AcceptorSets,
    host::{ResultSink, Standalone},
};
use crate::{
    base::sync::lock,
    config::choices::DecisionProtocol,
    group::{
        role::{Hosted, RoleActor, RoleContext},
        role_slot::{InputSink, RoleSlot},
    },
    net::transport::{GroupReceiver, Item, Kind, Links},
};

/// A protocol that this node can use for decisions. The node has a proposer, an acceptor and a
/// learner of it.
pub(crate) trait DecisionRole:
    Voting<Message: Encode + Decode + Unpin, Record: Unpin, Common: Unpin> + Unpin
{
    /// The protocol's public name.
    const PROTOCOL: DecisionProtocol;

    /// Creates the configuration of the roles of node `id`. They send a request again after
    /// `retry`, and wait at most `pause_max` before another attempt.
    fn configure(
        id: NodeId,
        acceptors: Members,
        retry: Duration,
        pause_max: Duration,
    ) -> Self::Common;
}

impl DecisionRole for paxos::Role {
    const PROTOCOL: DecisionProtocol = DecisionProtocol::Paxos;

    fn configure(
        id: NodeId,
        acceptors: Members,
        retry: Duration,
        pause_max: Duration,
    ) -> paxos::Config {
        let config = paxos::Config::builder(id, Self::PROTOCOL.group(), acceptors);
        let config = config.retry(retry).pause_max(pause_max).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

impl DecisionRole for fast_paxos::Role {
    const PROTOCOL: DecisionProtocol = DecisionProtocol::FastPaxos;

    fn configure(
        id: NodeId,
        acceptors: Members,
        retry: Duration,
        pause_max: Duration,
    ) -> fast_paxos::Config {
        let config = fast_paxos::Config::builder(id, Self::PROTOCOL.group(), acceptors);
        let config = config.retry(retry).pause_max(pause_max).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

/// The chosen value, or `None` if none had been chosen at the time of the request.
pub(crate) type Chosen = Result<Option<Bytes>, SubmitError>;

impl<R: DecisionRole> Hosted for Decisions<R> {
    fn start(role: Colocated, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::<Self, Colocated>::launch(role, context, first)
    }
}

impl<R: DecisionRole> Standalone for Decisions<R> {
    const NAME: &str = "decisions";

    fn make_room() -> Control {
        Control::MakeRoom
    }
}

/// Receives requests for decisions. It hides which protocol the role slot uses.
pub(crate) trait DecisionRequests: Send + Sync {
    /// Sends a request to the roles.
    fn request(&self, control: Control);

    /// Seals the roles, and returns their votes.
    fn seal(&self) -> oneshot::Receiver<Vec<DecisionVote>>;

    /// Stops the roles.
    fn close(&self);
}

impl<R: DecisionRole> DecisionRequests for RoleSlot<Decisions<R>> {
    fn request(&self, control: Control) {
        self.send([Input::Control(control)]);
    }

    fn seal(&self) -> oneshot::Receiver<Vec<DecisionVote>> {
        self.visit(Decisions::seal)
    }

    fn close(&self) {
        self.end_actors();
    }
}

/// The callers that wait for results of decisions.
pub(crate) struct DecisionWaiters {
    slot: Arc<dyn DecisionRequests>,
    protocol: DecisionProtocol,
    /// The id that messages and the journal use for this set of acceptors.
    group: GroupId,
    tickets: AtomicU64,
    waiting: Mutex<BTreeMap<Ticket, oneshot::Sender<Chosen>>>,
    /// Peers whose last message used the other decision protocol.
    mismatched_peers: Mutex<BTreeSet<NodeId>>,
}

/// A waiting caller. Dropping this value cancels the wait.
pub(crate) struct Waiter {
    waiters: Arc<DecisionWaiters>,
    ticket: Ticket,
    pub(crate) answer: oneshot::Receiver<Chosen>,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        lock(&self.waiters.waiting).remove(&self.ticket);
    }
}

impl DecisionWaiters {
    /// Creates the list of callers for a role slot.
    pub(crate) fn new<R: DecisionRole>(slot: &Arc<RoleSlot<Decisions<R>>>, group: GroupId) -> Self {
        let slot = Arc::clone(slot) as Arc<dyn DecisionRequests>;
        Self {
            slot,
            protocol: R::PROTOCOL,
            tickets: AtomicU64::new(1),
            waiting: Mutex::default(),
            group,
            mismatched_peers: Mutex::default(),
        }
    }

    /// Seals the roles, and returns their votes.
    pub(crate) fn seal(&self) -> oneshot::Receiver<Vec<DecisionVote>> {
        self.slot.seal()
    }

    /// Stops the node's roles for decisions.
    pub(crate) fn close(&self) {
        self.slot.close();
    }

    /// Returns a message if some peers use the other decision protocol. It names them and says what
    /// to do.
    pub(crate) fn protocol_mismatch(&self) -> Option<String> {
        let mismatched_peers = lock(&self.mismatched_peers);
        let peers = mismatched_peers.iter().map(|peer| format!("node {}", peer.number()));
        let peers: Vec<_> = peers.collect();
        let own = self.protocol.name();
        let other = self.protocol.other().name();
        (!peers.is_empty()).then(|| {
            format!(
                "this node makes decisions with {own}, but {} with {other}; set the same \
                 `decisions.protocol` on all nodes",
                peers.join(", ")
            )
        })
    }

    /// Records whether a peer uses the same decision protocol as this node.
    fn record_protocol(&self, peer: NodeId, is_same: bool) {
        let mut mismatched_peers = lock(&self.mismatched_peers);
        if is_same {
            mismatched_peers.remove(&peer);
            return;
        }
        let is_new = mismatched_peers.insert(peer);
        drop(mismatched_peers);
        if is_new && let Some(mismatch) = self.protocol_mismatch() {
            tracing::warn!(%peer, "{mismatch}");
        }
    }

    /// Requests a decision. `command` is chosen unless another value has been chosen.
    pub(crate) fn decide(self: &Arc<Self>, name: Name, command: Bytes) -> Waiter {
        self.request(|ticket| Control::Decide(Named { name, what: Submission { ticket, command } }))
    }

    /// Requests the chosen value, if there is one.
    pub(crate) fn read(self: &Arc<Self>, name: Name) -> Waiter {
        self.request(|what| Control::Read(Named { name, what }))
    }

    fn request(self: &Arc<Self>, control: impl FnOnce(Ticket) -> Control) -> Waiter {
        let ticket = Ticket(self.tickets.fetch_add(1, Ordering::Relaxed));
        let (sender, answer) = oneshot::channel();
        lock(&self.waiting).insert(ticket, sender);
        self.slot.request(control(ticket));
        Waiter { waiters: Arc::clone(self), ticket, answer }
    }

    fn answer(&self, ticket: Ticket, chosen: Chosen) {
        if let Some(waiting) = lock(&self.waiting).remove(&ticket) {
            waiting.send(chosen).ok();
        }
    }
}

/// Receives messages of the decision protocol that this node uses.
pub(crate) struct OwnProtocolInput {
    pub(crate) roles: Arc<dyn GroupReceiver>,
    pub(crate) waiters: Arc<DecisionWaiters>,
}

impl GroupReceiver for OwnProtocolInput {
    fn deliver(&self, from: NodeId, mut items: Vec<Item>) -> Result<(), DecodeError> {
        // An empty item reports that the peer uses the other protocol. It refers to messages that
        // this node sent before it was restarted with this protocol, so it is ignored.
        items.retain(|item| !item.bytes.is_empty());
        self.roles.deliver(from, items)?;
        self.waiters.record_protocol(from, true);
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

/// Receives messages of the decision protocol that this node does not use. It drops them and
/// notifies the sender.
pub(crate) struct OtherProtocolInput {
    pub(crate) waiters: Arc<DecisionWaiters>,
    pub(crate) links: Links,
}

impl GroupReceiver for OtherProtocolInput {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        self.waiters.record_protocol(from, false);
        // An empty item is such a notification itself, and is not answered.
        if items.iter().any(|item| !item.bytes.is_empty()) {
            let group = self.waiters.group;
            let notice = Item { group, kind: Kind::Message, bytes: Bytes::new() };
            self.links.send(from, vec![notice]);
        }
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

/// Answers the callers, and notes which decisions this node stores.
pub(crate) struct DecisionResults {
    pub(crate) waiters: Arc<DecisionWaiters>,
    pub(crate) sets: Arc<AcceptorSets>,
    /// The length of the longest record of each decision.
    pub(crate) sizes: BTreeMap<Name, usize>,
}

impl<R: DecisionRole> ResultSink<Decisions<R>> for DecisionResults {
    fn on_decided(&mut self, decided: Decided) {
        let ticket = decided.ticket.expect("a decision answers a request");
        self.waiters.answer(ticket, Ok(decided.command));
    }

    fn on_refused(&mut self, ticket: Ticket, error: SubmitError) {
        self.waiters.answer(ticket, Err(error));
    }

    fn on_record(&mut self, record: &<Decisions<R> as Process>::Record) -> usize {
        self.sets.add_names(std::iter::once(Arc::clone(&record.name)));
        let longest = self.sizes.entry(Arc::clone(&record.name)).or_default();
        let growth = record.size_hint().saturating_sub(*longest);
        *longest += growth;
        // The acceptor and the learner each keep the value.
        2 * growth
    }
}
