//! The decisions of a node: the actor for their roles, and the callers that wait for results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
    vec::Drain,
};

use bytes::Bytes;
use consensus_core::{
    Address, GroupId, Input, Members, NodeId, Process, Status, Submission, SubmitError, Ticket,
    Token,
    codec::{Decode, DecodeError, Encode},
    colocated_roles::Colocated,
    decisions::{Control, Decisions, Name, Named},
    directory::{DecisionVote, Voting},
    fast_paxos, paxos,
    server::ProtocolOutput,
    snapshot::Order,
};
use tokio::sync::oneshot;

use super::acceptor_sets::AcceptorSets;
use crate::{
    base::{clock::TickReceiver, sync::lock},
    config::choices::DecisionProtocol,
    group::{
        role::{EffectSink, Hosted, RoleActor, RoleContext},
        role_slot::{InputSink, RoleSlot},
    },
    net::transport::{Arena, GroupReceiver, Item, Kind, Links, send_all},
    storage::journal::{Durability, Records},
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
    fn start(role: Colocated, post: Box<RoleContext<Self>>, first: bool) {
        RoleActor::<Self, Colocated>::launch(role, post, first)
    }
}

/// Receives the journal's notifications for the roles.
pub(crate) struct DecisionJournal<R: DecisionRole> {
    pub(crate) slot: Arc<RoleSlot<Decisions<R>>>,
    /// The sum of the longest records of all decisions.
    pub(crate) bytes: Arc<AtomicUsize>,
    pub(crate) segment_bytes: usize,
}

impl<R: DecisionRole> Durability for DecisionJournal<R> {
    fn persisted(&self, upto: Token) {
        self.slot.send([Input::Persisted { upto }]);
    }

    /// Does nothing: requests that wait for disk space continue when there is space.
    fn storage_full(&self, _: bool) {}

    fn make_room(&self) {
        self.slot.send([Input::Control(Control::MakeRoom)]);
    }

    fn segments_kept(&self) -> usize {
        // The acceptor and the learner each keep the value.
        2 * self.bytes.load(Ordering::Relaxed) / self.segment_bytes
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

/// Delivers messages and ticks to this node's roles for decisions.
pub(crate) struct DecisionInput<R: DecisionRole> {
    pub(crate) slot: Arc<RoleSlot<Decisions<R>>>,
    pub(crate) waiters: Arc<DecisionWaiters>,
}

impl<R: DecisionRole> GroupReceiver for DecisionInput<R> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let input = |item: Item| Ok(Input::Receive { from, message: item.into_message()? });
        // An empty item reports that the peer uses the other protocol. It refers to messages that
        // this node sent before it was restarted with this protocol, so it is ignored.
        let items = items.into_iter().filter(|item| !item.bytes.is_empty());
        let inputs = items.map(input).collect::<Result<Vec<_>, _>>()?;
        self.waiters.record_protocol(from, true);
        self.slot.send(inputs);
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

impl<R: DecisionRole> TickReceiver for DecisionInput<R> {
    fn tick(&self) {
        if !self.slot.is_at_rest() {
            self.slot.send([Input::Tick]);
        }
    }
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

/// Carries out the effects of the roles for decisions.
pub(crate) struct DecisionEffectSink {
    pub(crate) records: Records,
    pub(crate) links: Links,
    pub(crate) waiters: Arc<DecisionWaiters>,
    pub(crate) sets: Arc<AcceptorSets>,
    /// The length of the longest record of each decision, and their sum.
    pub(crate) sizes: BTreeMap<Name, usize>,
    pub(crate) bytes: Arc<AtomicUsize>,
    pub(crate) arena: Arena,
}

impl<R: DecisionRole> EffectSink<Decisions<R>> for DecisionEffectSink {
    fn persist(&mut self, records: &[(Token, <Decisions<R> as Process>::Record)]) -> Option<Token> {
        self.sets.add_names(records.iter().map(|(_, record)| Arc::clone(&record.name)));
        for (_, record) in records {
            let longest = self.sizes.entry(Arc::clone(&record.name)).or_default();
            let more = record.size_hint().saturating_sub(*longest);
            *longest += more;
            self.bytes.fetch_add(more, Ordering::Relaxed);
        }
        self.records.append(self.waiters.group, records)
    }

    fn send(&mut self, messages: Drain<'_, (Address, <Decisions<R> as Process>::Message)>) {
        send_all(&self.links, &mut self.arena, self.waiters.group, messages);
    }

    fn deliver(&mut self, decisions: Vec<ProtocolOutput>) {
        for decision in decisions {
            match decision {
                ProtocolOutput::Apply(decided) => {
                    for decided in decided {
                        let ticket = decided.ticket.expect("a decision is told to who asks");
                        self.waiters.answer(ticket, Ok(decided.command));
                    }
                }
                ProtocolOutput::Answer { ticket, error } => self.waiters.answer(ticket, Err(error)),
                // Decisions have no leader, no reads at an index and no snapshots.
                ProtocolOutput::ReadReady { .. }
                | ProtocolOutput::Done { .. }
                | ProtocolOutput::TakeSnapshot(_)
                | ProtocolOutput::DeclineSnapshot
                | ProtocolOutput::Notice(_)
                | ProtocolOutput::RestoreSnapshot(_)
                | ProtocolOutput::Route { .. } => {}
            }
        }
    }

    fn order(&mut self, _: Order) {}

    fn compact(&mut self, before: Token) {
        self.records.compact(self.waiters.group, before);
    }

    fn publish(&mut self, _: Status) {}
}
