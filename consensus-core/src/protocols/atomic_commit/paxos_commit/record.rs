//! The records that the roles write to the journal.

use super::Accepted;
use crate::protocols::{
    atomic_commit::{Decision, Transaction, Vote},
    single_decree::paxos::{Ballot, Round},
};

/// All that a role needs after a restart. Each record replaces the one before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A leader uses this round. The record is durable before the ballot is sent, so that no ballot
    /// is used twice.
    Round(Round),
    /// A participant has voted.
    Voted {
        /// The transaction.
        transaction: Transaction,
        /// The vote.
        vote: Vote,
    },
    /// The state of an acceptor.
    Accepted {
        /// The transaction.
        transaction: Transaction,
        /// The ballot before which the acceptor takes part in none; `None` for ballot 0.
        promised: Option<Ballot>,
        /// The votes that it has accepted.
        accepted: Option<Accepted>,
    },
    /// A participant knows the decision, or an acceptor has forgotten the votes.
    Decided(Decision),
}
