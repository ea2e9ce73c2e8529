//! The records that the roles write to the journal.

use super::{Ballot, Proposal};
use crate::protocols::single_decree::paxos;

/// The name of these records in errors.
pub(super) const NAME: &str = "Fast Paxos record";

/// The record of an acceptor's vote, under the name that both protocols share.
pub(super) use self::Record::Voted as AcceptedRecord;

/// One durable fact of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A coordinator uses the ballot of this round. The record is durable before a Prepare is sent,
    /// so that neither round of the ballot is started twice.
    Round(paxos::Round),
    /// An acceptor takes part in no earlier ballot.
    Promised(Ballot),
    /// An acceptor has voted, and takes part in no earlier round. One record holds both, so a crash
    /// cannot separate them.
    Voted(Proposal),
    /// A learner knows which proposal was chosen.
    Chosen(Proposal),
}
