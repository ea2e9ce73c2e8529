//! Atomic commit: all participants of a transaction commit, or all abort.
//!
//! * [`paxos_commit`] is the protocol to use. It needs a majority of its acceptors. With one
//!   acceptor it is two-phase commit.
//! * [`three_phase`] needs no acceptors. It needs a majority of the participants.
//!
//! Each process belongs to one transaction. A host runs the processes of many transactions side by
//! side, and finds them by their [`TransactionId`]. A process has several roles on each node, which
//! a [`ColocatedRoles`](crate::colocated_roles::ColocatedRoles) can run together.
//!
//! # What the host does
//!
//! 1. It passes [`Control::Begin`] to the node that coordinates the transaction.
//! 2. A participant that must vote reports this by [`Effect::Apply`] at [`VOTE_REQUESTED`]. The
//!    host makes the participant's work durable, and passes [`Control::Vote`]. A participant that
//!    has voted for commit keeps its locks until it gets the decision.
//! 3. A participant reports the decision by [`Effect::Apply`] at [`DECIDED`], with the encoded
//!    [`Decision`]. It does so again after a restart.
//! 4. The caller of `Begin` gets the decision in the same way, under its ticket.
//!
//! Each role keeps its last record when the transaction has ended. The host may delete a
//! transaction only when no message about it can arrive any more. It never uses an id twice.
//!
//! [`Effect::Apply`]: crate::Effect::Apply

pub mod paxos_commit;
pub mod three_phase;

mod host;
mod hosted_message;
mod records;
mod timer;
mod timing;
mod transactions;
mod wire;

pub use hosted_message::{Message, Record};
pub use timing::ConfigError;
pub use transactions::{
    CommitRole, Control as HostControl, Report, Standing, TRANSACTIONS_MAX, Transactions,
};

use crate::contract::{
    error::RecoverError,
    log::Index,
    membership::voters::{Members, NodeId},
    process::{Ticket, Token},
};
pub use crate::state::transaction::{Decision, TransactionId};

/// The index at which a participant reports that it must vote. The entry has no command.
pub const VOTE_REQUESTED: Index = Index(1);

/// The index at which the decision is reported.
pub const DECIDED: Index = Index(2);

/// The maximum number of participants of a transaction. Their ids and votes fit into one message.
pub const PARTICIPANTS_MAX: usize = 1_024;

/// The maximum number of callers that wait for one transaction. A caller that repeats its request
/// is counted again.
const CALLERS_MAX: usize = 64;

/// The vote of a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Vote {
    /// The participant can commit and can abort, also after a restart.
    Prepared,
    /// The participant cannot commit.
    Aborted,
}

/// The nodes that take part in a transaction. They are fixed before the first vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    coordinator: NodeId,
    participants: Members,
}

impl Transaction {
    /// Creates a transaction that begins at `coordinator`; `None` unless it has between one and
    /// [`PARTICIPANTS_MAX`] participants.
    pub fn new(coordinator: NodeId, participants: Members) -> Option<Self> {
        let count = participants.voters().len();
        (1..=PARTICIPANTS_MAX).contains(&count).then_some(Self { coordinator, participants })
    }

    /// Returns the node at which the transaction begins.
    pub fn coordinator(&self) -> NodeId {
        self.coordinator
    }

    /// Returns the participants.
    pub fn participants(&self) -> &Members {
        &self.participants
    }
}

/// The inputs that only these protocols have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Starts a transaction, on the node of its coordinator. Repeating the request is safe. The
    /// caller gets the decision under its ticket, unless the node restarts.
    Begin {
        /// The id that the answer repeats.
        ticket: Ticket,
        /// The transaction.
        transaction: Transaction,
    },
    /// The vote of this node's participant. Only the first one after a request counts.
    Vote(Vote),
}

/// Returns the error for a record that cannot follow the ones before it.
fn contradiction<T>(token: Token, reason: &'static str) -> Result<T, RecoverError> {
    Err(RecoverError::Contradiction { token: token.0, reason })
}
