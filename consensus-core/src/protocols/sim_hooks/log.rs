//! What the simulator needs of a protocol that replicates a log, besides [`LogProtocol`].

use super::incident::Incident;
use crate::{
    base::time::Time,
    contract::{
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
    protocols::log_protocol::LogProtocol,
};

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The invariant that does not hold, in a sentence.
    pub what: String,
    /// The facts that contradict each other, a line each.
    pub evidence: Vec<String>,
}

/// The protocol's invariants. The simulator checks the replicas of a group with them after every
/// step.
pub trait Judge<P: LogProtocol>: Default {
    /// Checks a replica that was rebuilt from its disk.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn recovered(&mut self, process: &P) -> Result<(), Broken>;

    /// Checks a replica after a step that returned `effects`.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn stepped(&mut self, process: &P, effects: &[Effect<P>]) -> Result<(), Broken>;

    /// Records until when, in true time, a replica answers reads under its lease; `None` without a
    /// lease.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn leased(&mut self, node: NodeId, now: Time, until: Option<Time>) -> Result<(), Broken>;

    /// Returns the latest membership that is committed.
    fn membership(&self) -> &Membership;

    /// Returns the later memberships that are in any replica's log and not committed.
    fn pending(&self) -> Vec<Membership>;

    /// Records that a replica's records up to `upto` are durable.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken>;

    /// Checks a message when it is sent.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn sent(&mut self, from: NodeId, to: NodeId, message: &P::Message) -> Result<(), Broken>;
}

/// When snapshots are taken, and how much of the log is kept after one.
#[derive(Clone, Copy, Debug)]
pub struct Snapshots {
    /// After how many entries a snapshot is taken.
    pub entries: u64,
    /// After how many bytes of commands a snapshot is taken.
    pub bytes: usize,
    /// The length of a snapshot's chunks, in bytes.
    pub chunk_bytes: usize,
    /// How many parts of a snapshot may be unanswered.
    pub window: u32,
    /// How many entries that a snapshot covers stay in memory, for slow followers.
    pub tail_entries: u64,
    /// After how many bytes of commands there are enough of them.
    pub tail_bytes: usize,
    /// How many bytes of commands stay in memory for a follower that is sent an older snapshot.
    pub fed_bytes: usize,
    /// How many snapshots stay on disk.
    pub keep: usize,
}

/// A replica that does not follow the protocol. It takes the place of a node, receives the node's
/// messages, and sends any messages.
///
/// It has no disk and serves no callers. No invariant is checked on it.
pub trait Adversary<P: LogProtocol> {
    /// Handles the passing of time. Adds the messages that it sends to `out`, each with its
    /// receiver.
    fn tick(&mut self, now: Time, out: &mut Vec<(NodeId, P::Message)>);

    /// Handles a message. Adds the messages that it sends to `out`, each with its receiver.
    fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: P::Message,
        out: &mut Vec<(NodeId, P::Message)>,
    );
}

/// Changes the messages of a node that runs the protocol, and so makes it a faulty replica.
pub trait FaultyReplica<M> {
    /// Notes the signer of the node's present epoch.
    fn sign_with(&mut self, signer: &crate::protocols::pbft::Signer) {
        let _ = signer;
    }

    /// Notes a message that the node receives.
    fn observe(&mut self, message: &M);

    /// Adds the messages that the node sends instead of this one to `out`, each with its receiver.
    /// Returns the kind of lie, if it was one.
    fn send(&mut self, to: NodeId, message: M, out: &mut Vec<(NodeId, M)>) -> Option<Incident>;
}
