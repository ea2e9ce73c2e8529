//! Messages between proposers, acceptors and learners, of one node or of different nodes.

use std::time::Duration;

use bytes::Bytes;

use super::{ACCEPTOR, LEARNER, PROPOSER, ballot::Ballot, values::Values};
use crate::{
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{RoleId, Ticket},
    },
    storage::snapshot::SnapshotId,
};

/// The value of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Value {
    /// No operation. It fills a gap that an earlier leader left, and is the first value that a new
    /// leader proposes itself.
    NoOp,
    /// A client's command, opaque to the protocol.
    Command(Bytes),
    /// The membership for all later slots, until the next such value.
    Membership(Membership),
}

impl Value {
    /// The approximate size in bytes of a value in a message, without its command.
    pub(super) const BESIDES_COMMAND: usize = 5;

    /// Returns the membership, if the value is one.
    pub(super) fn membership(&self) -> Option<&Membership> {
        match self {
            Self::Membership(membership) => Some(membership),
            Self::NoOp | Self::Command(_) => None,
        }
    }

    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::NoOp => 0,
            Self::Command(command) => command.len(),
            // An estimate is enough: memberships are rare.
            Self::Membership(membership) => 24 * membership.members().count(),
        }
    }
}

/// The value that an acceptor has accepted last in a slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The slot.
    pub slot: Index,
    /// The ballot.
    pub ballot: Ballot,
    /// The value.
    pub value: Value,
}

/// The largest valid slot. No real log reaches it, and every slot below has a next one.
const SLOT_MAX: Index = Index(u64::MAX >> 1);

/// A message between roles. Each kind has one receiving role: [`Message::seat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    // To acceptors.
    /// Asks whether the acceptor would promise this ballot (pre-vote). Nothing is made durable for
    /// it, so a proposer that cannot win does not disturb the group.
    Canvass {
        /// The ballot that the sender would use next.
        ballot: Ballot,
    },
    /// Asks the acceptor to reject all earlier ballots in all slots, and to report what it has
    /// accepted from slot `first` on (phase 1a).
    Prepare {
        /// The sender's ballot.
        ballot: Ballot,
        /// The first slot that the sender does not know to be chosen, or the first slot of the next
        /// part that it requests.
        first: Index,
        /// The ballot of the leader that told the sender to take over. The acceptor then answers
        /// even if it still refuses other ballots for this leader or an earlier one, but not if it
        /// does so for a later leader.
        transfer: Option<Ballot>,
    },
    /// Asks to accept values for the slots from `first` on (phase 2a).
    Accept {
        /// The sender's ballot.
        ballot: Ballot,
        /// The slot of the first value.
        first: Index,
        /// The values.
        values: Values,
        /// All slots up to here are chosen under this ballot.
        chosen: Index,
    },
    /// The leader of a ballot is alive.
    Heartbeat {
        /// Its ballot.
        ballot: Ballot,
        /// The round of heartbeats. Answers repeat it.
        round: u64,
        /// All slots up to here are chosen under this ballot.
        chosen: Index,
    },
    /// The node's learner requests the values that its acceptor has accepted from `first` on: after
    /// a start, or after it had to drop some.
    Recall {
        /// The first slot that the learner does not know.
        first: Index,
    },
    /// The node's learner knows the chosen values of all slots up to `upto`.
    Abreast {
        /// The last slot that the learner knows.
        upto: Index,
    },
    /// The node's learner has a durable snapshot of all slots up to `upto`, so the acceptor may
    /// discard them.
    Forget {
        /// The last slot that the acceptor may discard.
        upto: Index,
    },

    // To proposers.
    /// Answers [`Message::Canvass`]: the sender would promise.
    Support {
        /// The ballot of the request.
        ballot: Ballot,
        /// The sender's node knows that all slots up to here are chosen.
        chosen: Index,
    },
    /// Answers [`Message::Prepare`]: the sender rejects earlier ballots from now on (phase 1b).
    ///
    /// It covers the slots from `first` to `upto`. If a slot in that range has no vote, the sender
    /// has accepted nothing in it. The exception are slots up to `base`, which the sender has
    /// discarded.
    Promise {
        /// The ballot of the request.
        ballot: Ballot,
        /// The first slot covered, as in the Prepare.
        first: Index,
        /// The accepted values in these slots, by ascending slot.
        votes: Vec<Vote>,
        /// The last slot covered.
        upto: Index,
        /// The last slot in which the sender has accepted anything. It is greater than `upto` if
        /// not all votes fit into the message.
        last: Index,
        /// Slots up to here were chosen and discarded: the message does not contain their votes.
        base: Index,
    },
    /// Refuses a ballot, since the sender has promised a later one.
    Nack {
        /// The refused ballot.
        ballot: Ballot,
        /// The later ballot.
        promised: Ballot,
    },
    /// The sender has accepted the values of `first` to `last` in this ballot, durably (phase 2b).
    Accepted {
        /// The ballot.
        ballot: Ballot,
        /// The first slot.
        first: Index,
        /// The last slot.
        last: Index,
    },
    /// Answers [`Message::Heartbeat`]: the sender has promised no later ballot.
    HeartbeatReply {
        /// The ballot of the heartbeat.
        ballot: Ballot,
        /// The round of the heartbeat.
        round: u64,
        /// For how long the sender refuses other ballots, from when it received the heartbeat;
        /// `None` if it does not use leases.
        promise: Option<Duration>,
        /// The sender's node knows the chosen values of all slots up to here.
        known: Index,
        /// The sender's node has a durable snapshot of all slots up to here.
        base: Index,
    },
    /// The node's acceptor has received a message from the leader of this ballot.
    Heard {
        /// The ballot.
        ballot: Ballot,
    },
    /// The node's acceptor has promised this ballot. The proposer then waits before it campaigns,
    /// to give the ballot's proposer time to become the leader.
    Promised {
        /// The ballot.
        ballot: Ballot,
    },
    /// The node's learner knows all slots up to `chosen`, and has a durable snapshot of those up to
    /// `base`.
    Known {
        /// The last slot up to which the learner knows all chosen values.
        chosen: Index,
        /// The last slot that its snapshot covers.
        base: Index,
        /// The slot of the configuration that applies after `chosen`.
        era: Index,
        /// That configuration.
        membership: Membership,
    },
    /// A proposer that does not lead asks the leader up to which index its reads must see the log.
    ReadIndex {
        /// The id of the request. The answer repeats it.
        id: u64,
        /// Whether the leader may answer under its lease, without a round of heartbeats.
        lease: bool,
    },
    /// Answers [`Message::ReadIndex`].
    ReadIndexReply {
        /// The id of the request.
        id: u64,
        /// The reads must see all slots up to here.
        index: Index,
    },
    /// The leader tells this proposer to campaign at once, in order to hand over leadership.
    TakeOver {
        /// The leader's ballot.
        ballot: Ballot,
    },

    // To learners.
    /// The node's acceptor accepts these values. They are not necessarily chosen.
    Voted {
        /// The ballot.
        ballot: Ballot,
        /// The slot of the first value.
        first: Index,
        /// The values.
        values: Values,
        /// All slots up to here are chosen under this ballot.
        chosen: Index,
    },
    /// All slots up to `upto` are chosen under this ballot: values that were accepted in it are the
    /// chosen ones.
    Chosen {
        /// The ballot. The message says nothing about values that were accepted in other ballots
        /// (MPX-P01).
        ballot: Ballot,
        /// The last slot.
        upto: Index,
    },
    /// The node's proposer leads, and all slots up to `upto` are chosen under its ballot.
    Settled {
        /// Its ballot.
        ballot: Ballot,
        /// The last slot.
        upto: Index,
        /// The tickets of the submitted commands, each with the command's slot, by ascending slot.
        tickets: Vec<(Index, Ticket)>,
    },
    /// Requests the chosen values from `first` on from another learner.
    Learn {
        /// The first slot that the sender does not know.
        first: Index,
        /// Whether the sender has lost its state to a damaged snapshot. It then needs a snapshot,
        /// even if the values are still available.
        state: bool,
    },
    /// Answers [`Message::Learn`] with chosen values.
    Learned {
        /// The slot of the first value.
        first: Index,
        /// The values.
        values: Values,
        /// The sender knows that all slots up to here are chosen.
        chosen: Index,
    },
    /// Answers [`Message::Learn`] with a snapshot, if the requested slot was discarded or the other
    /// learner has lost its state.
    Offer {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Requests a part of a snapshot.
    Fetch {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The part.
        part: u32,
    },
    /// Answers [`Message::Fetch`].
    Part {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The part.
        part: u32,
        /// Its bytes; `None` if the sender no longer has the snapshot.
        bytes: Option<Bytes>,
    },
}

impl Message {
    /// Returns the role that receives the message.
    pub fn seat(&self) -> RoleId {
        match self {
            Self::Canvass { .. }
            | Self::Prepare { .. }
            | Self::Accept { .. }
            | Self::Heartbeat { .. }
            | Self::Recall { .. }
            | Self::Abreast { .. }
            | Self::Forget { .. } => ACCEPTOR,
            Self::Support { .. }
            | Self::Promise { .. }
            | Self::Nack { .. }
            | Self::Accepted { .. }
            | Self::HeartbeatReply { .. }
            | Self::Heard { .. }
            | Self::Promised { .. }
            | Self::Known { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::TakeOver { .. } => PROPOSER,
            Self::Voted { .. }
            | Self::Chosen { .. }
            | Self::Settled { .. }
            | Self::Learn { .. }
            | Self::Learned { .. }
            | Self::Offer { .. }
            | Self::Fetch { .. }
            | Self::Part { .. } => LEARNER,
        }
    }

    /// Returns whether this message is only sent between roles of one node.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Recall { .. }
            | Self::Abreast { .. }
            | Self::Forget { .. }
            | Self::Heard { .. }
            | Self::Promised { .. }
            | Self::Known { .. }
            | Self::Voted { .. }
            | Self::Chosen { .. }
            | Self::Settled { .. } => true,
            Self::Canvass { .. }
            | Self::Prepare { .. }
            | Self::Accept { .. }
            | Self::Heartbeat { .. }
            | Self::Support { .. }
            | Self::Promise { .. }
            | Self::Nack { .. }
            | Self::Accepted { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::TakeOver { .. }
            | Self::Learn { .. }
            | Self::Learned { .. }
            | Self::Offer { .. }
            | Self::Fetch { .. }
            | Self::Part { .. } => false,
        }
    }

    /// Returns whether `from` could have sent this to `to` under the protocol. The content may
    /// still be wrong.
    pub(super) fn is_plausible(&self, from: NodeId, to: NodeId) -> bool {
        let sound = |value: &Value| {
            value.membership().is_none_or(|membership| !membership.voters().is_empty())
        };
        let fits = |first: &Index, values: &Values| {
            let inside = first.0.saturating_add(values.len() as u64) <= SLOT_MAX.0;
            *first > Index::ZERO && inside && values.iter().all(sound)
        };
        let own = |ballot: &Ballot| ballot.is_plausible() && ballot.node == from;
        if self.is_local() && from != to {
            return false;
        }
        match self {
            // Only the proposer of a ballot sends these.
            Self::Canvass { ballot }
            | Self::Heartbeat { ballot, .. }
            | Self::TakeOver { ballot } => own(ballot),
            Self::Prepare { ballot, first, transfer } => {
                let over = transfer.is_none_or(|told| told.is_plausible() && told < *ballot);
                own(ballot) && *first > ballot.era && over
            }
            // A ballot proposes only after the configuration of its era.
            Self::Accept { ballot, first, values, .. } => {
                own(ballot) && fits(first, values) && *first > ballot.era
            }
            Self::Promise { ballot, first, votes, upto, last, base } => {
                let inside = |vote: &Vote| vote.slot >= *first && vote.slot <= *upto;
                let earlier = |vote: &Vote| vote.ballot.is_plausible() && vote.ballot < *ballot;
                ballot.is_plausible()
                    && *first > Index::ZERO
                    && [*upto, *last, *base].iter().all(|slot| *slot <= SLOT_MAX)
                    && votes.iter().all(|vote| inside(vote) && earlier(vote) && sound(&vote.value))
                    && votes.is_sorted_by(|a, b| a.slot < b.slot)
            }
            Self::Support { ballot, .. }
            | Self::HeartbeatReply { ballot, .. }
            | Self::Heard { ballot }
            | Self::Promised { ballot } => ballot.is_plausible(),
            Self::Nack { ballot, promised } => {
                ballot.is_plausible() && promised.is_plausible() && ballot < promised
            }
            Self::Accepted { ballot, first, last } => {
                ballot.is_plausible() && *first > Index::ZERO && first <= last && *last <= SLOT_MAX
            }
            Self::Learn { first, .. } => *first > Index::ZERO,
            Self::Learned { first, values, .. } => fits(first, values),
            Self::Recall { .. }
            | Self::Abreast { .. }
            | Self::Forget { .. }
            | Self::Known { .. }
            | Self::Voted { .. }
            | Self::Chosen { .. }
            | Self::Settled { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Offer { .. }
            | Self::Fetch { .. }
            | Self::Part { .. } => true,
        }
    }
}
