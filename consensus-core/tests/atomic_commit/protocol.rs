//! What the tests need to know of each protocol.

use std::{fmt::Debug, hash::Hasher, time::Duration};

use consensus_core::{
    Input, Members, NodeId, RoleId, Ticket,
    atomic_commit::{
        Control, Decision, Transaction, Vote,
        paxos_commit::{self, LEADER},
        three_phase::{self, COORDINATOR, State, Termination},
    },
    codec::{Decode, Encode},
    colocated_roles::Roles,
    mutants::Bug,
};

use crate::active_bug;

pub(crate) const RETRY: Duration = Duration::from_millis(100);
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);

/// The nodes of a cluster, and what they run.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) coordinator: u64,
    pub(crate) participants: Vec<u64>,
    /// The acceptors of Paxos Commit. Their nodes also have the leaders that take over.
    pub(crate) acceptors: Vec<u64>,
    /// The termination of three-phase commit.
    pub(crate) termination: Termination,
}

impl Setup {
    /// Returns a cluster in which three-phase commit terminates by quorums.
    pub(crate) fn new(coordinator: u64, participants: Vec<u64>, acceptors: Vec<u64>) -> Self {
        Self { coordinator, participants, acceptors, termination: Termination::Quorum }
    }

    pub(crate) fn transaction(&self) -> Transaction {
        let transaction = Transaction::new(id(self.coordinator), members(&self.participants));
        transaction.expect("there are participants")
    }

    /// Returns the input that begins the transaction.
    pub(crate) fn begin<P: Protocol>(&self) -> Input<P> {
        Input::Control(Control::Begin { ticket: Ticket(1), transaction: self.transaction() })
    }

    /// Returns how many acceptors, or participants if there are none, are a majority.
    pub(crate) fn majority(&self) -> u32 {
        let voters = if self.acceptors.is_empty() { &self.participants } else { &self.acceptors };
        voters.len() as u32 / 2 + 1
    }

    /// Returns all nodes, each once.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let others = self.participants.iter().chain(&self.acceptors);
        let nodes = members(&others.copied().chain([self.coordinator]).collect::<Vec<_>>());
        nodes.voters().collect::<Vec<_>>().into_iter()
    }
}

/// A protocol of atomic commit.
pub(crate) trait Protocol:
    Roles<
        Message: Encode + Decode + PartialEq,
        Record: Encode + Decode + PartialEq,
        Control = Control,
        Common: Debug,
    >
{
    /// The id of the role that begins a transaction.
    const BEGINS: RoleId;
    /// The id of the participants.
    const VOTES: RoleId;

    /// Returns the configuration of a node.
    fn common(node: NodeId, setup: &Setup) -> Self::Common;

    /// Returns the decision, if the role knows it.
    fn decision(&self) -> Option<Decision>;

    /// Returns whether the role waits for the end of the transaction.
    fn is_in_doubt(&self) -> bool;

    /// If the message reports a decision, returns it.
    fn reported(message: &Self::Message) -> Option<Decision>;

    /// If the message shows that its sender supports a decision, returns the decision. Equal
    /// messages support the same attempt to decide, which a majority must support.
    fn supported(message: &Self::Message) -> Option<Decision>;

    /// Returns the message by which a role asks a coordinator to end the transaction.
    fn ask(transaction: Transaction) -> Self::Message;

    /// Hashes everything that determines the future behavior of the role.
    fn fingerprint(&self, out: &mut impl Hasher);
}

impl Protocol for paxos_commit::Role {
    const BEGINS: RoleId = LEADER;
    const VOTES: RoleId = paxos_commit::PARTICIPANT;

    fn common(node: NodeId, setup: &Setup) -> paxos_commit::Config {
        let mut builder = paxos_commit::Config::builder(node, members(&setup.acceptors));
        if let Some(Bug::PaxosCommit(mutant)) = active_bug::current() {
            builder = builder.mutant(mutant);
        }
        let builder = builder.retry(RETRY).timeout(TIMEOUT);
        builder.build().expect("the values fit")
    }

    fn decision(&self) -> Option<Decision> {
        match self {
            Self::Leader(leader) => leader.decision(),
            Self::Acceptor(acceptor) => acceptor.decision(),
            Self::Participant(participant) => participant.decision(),
        }
    }

    fn is_in_doubt(&self) -> bool {
        match self {
            Self::Leader(_) => false,
            Self::Acceptor(acceptor) => acceptor.accepted().is_some(),
            Self::Participant(participant) => participant.vote().is_some(),
        }
    }

    fn reported(message: &Self::Message) -> Option<Decision> {
        match message {
            paxos_commit::Message::Decided { decision }
            | paxos_commit::Message::Forget { decision } => Some(*decision),
            _ => None,
        }
    }

    fn supported(message: &Self::Message) -> Option<Decision> {
        let paxos_commit::Message::Phase2b { accepted } = message else { return None };
        let commits = accepted.votes.values().all(|vote| *vote == Vote::Prepared);
        Some(if commits { Decision::Commit } else { Decision::Abort })
    }

    fn ask(transaction: Transaction) -> Self::Message {
        paxos_commit::Message::Ask { transaction }
    }

    fn fingerprint(&self, out: &mut impl Hasher) {
        Self::fingerprint(self, out);
    }
}

impl Protocol for three_phase::Role {
    const BEGINS: RoleId = COORDINATOR;
    const VOTES: RoleId = three_phase::PARTICIPANT;

    fn common(node: NodeId, setup: &Setup) -> three_phase::Config {
        let mut builder = three_phase::Config::builder(node);
        if let Some(Bug::ThreePhaseCommit(mutant)) = active_bug::current() {
            builder = builder.mutant(mutant);
        }
        let builder = builder.termination(setup.termination).retry(RETRY).timeout(TIMEOUT);
        builder.build().expect("the values fit")
    }

    fn decision(&self) -> Option<Decision> {
        match self {
            Self::Coordinator(coordinator) => coordinator.decision(),
            Self::Participant(participant) => participant.state().decision(),
        }
    }

    fn is_in_doubt(&self) -> bool {
        match self {
            Self::Coordinator(_) => false,
            Self::Participant(participant) => {
                !matches!(participant.state(), State::Initial | State::Decided(_))
            }
        }
    }

    fn reported(message: &Self::Message) -> Option<Decision> {
        match message {
            three_phase::Message::DoCommit => Some(Decision::Commit),
            three_phase::Message::Abort => Some(Decision::Abort),
            _ => None,
        }
    }

    fn supported(message: &Self::Message) -> Option<Decision> {
        let three_phase::Message::AckPre { state } = message else { return None };
        match state {
            State::PreCommitted { .. } => Some(Decision::Commit),
            State::PreAborted { .. } => Some(Decision::Abort),
            State::Initial | State::Waiting | State::Decided(_) => None,
        }
    }

    fn ask(transaction: Transaction) -> Self::Message {
        three_phase::Message::Ask { transaction }
    }

    fn fingerprint(&self, out: &mut impl Hasher) {
        Self::fingerprint(self, out);
    }
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("it is positive")
}

pub(crate) fn members(nodes: &[u64]) -> Members {
    Members::new(nodes.iter().copied().map(id)).expect("there are some")
}
