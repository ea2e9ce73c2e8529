//! The records that the roles write to the journal.

use super::State;
use crate::protocols::{
    atomic_commit::{Decision, Transaction},
    single_decree::paxos::{Ballot, Round},
};

/// All that a role needs after a restart. Each record replaces the one before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A coordinator uses this round for an election. The record is durable before the request is
    /// sent, so that no epoch is used twice.
    Round(Round),
    /// The state of a participant that does not know the decision.
    Undecided {
        /// The transaction.
        transaction: Transaction,
        /// The epoch of the last elected coordinator; `None` if there was no election.
        elected: Option<Ballot>,
        /// The state.
        state: State,
    },
    /// A participant knows the decision.
    Decided(Decision),
}
