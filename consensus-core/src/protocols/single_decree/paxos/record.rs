//! The records that the roles write to the journal.

use super::{Ballot, Proposal, Round};

/// The name of these records in errors.
pub(super) const NAME: &str = "Paxos record";

/// The record of an accepted proposal, under the name that both protocols share.
pub(super) use self::Record::Accepted as AcceptedRecord;

/// One durable fact of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A proposer uses this round. The record is durable before a Prepare is sent, so that no round
    /// is used twice (2.5).
    Round(Round),
    /// An acceptor takes part in no earlier ballot.
    Promised(Ballot),
    /// An acceptor has accepted a proposal, and takes part in no earlier ballot. One record holds
    /// both, so a crash cannot separate them.
    Accepted(Proposal),
    /// A learner knows which proposal was chosen.
    Chosen(Proposal),
}
