//! Paxos Commit: a transaction that does not block while a majority of the acceptors is up.
//!
//! After J. Gray and L. Lamport, "Consensus on transaction commit", TODS 31(1), 2006.
//!
//! ```text
//!   Leader                 Participants                Acceptors (a majority is enough)
//!      | Prepare  ----------> | writes its vote            |
//!      |                      | Vote (phase 2a)  ---------> | writes the votes of all
//!      | <------------------------------------- Phase2b --- |
//!      | Decided  ----------> | writes the decision        |
//!      | <--------------- Ack |                            |
//!      | Forget  ------------------------------------------> |
//! ```
//!
//! There is one instance of Paxos for each participant, which chooses its vote. In ballot 0 only
//! the participant itself proposes. If all votes are `Prepared`, the decision is to commit; if one
//! is `Aborted`, it is to abort. If votes are missing, any leader starts a ballot of its own. It
//! proposes the votes that may be chosen already, and `Aborted` for the other participants.
//!
//! With one acceptor, on the node of the coordinator, this is two-phase commit, with the same
//! messages and the same forced writes. A transaction then blocks while this node is down.
//!
//! Differences from the paper:
//! * A leader always starts a ballot for all participants together. So an acceptor has one promise
//!   for all instances, and its accepted votes all belong to the same ballot.
//! * An acceptor collects the votes of ballot 0, and accepts them with one record.
//! * There is no election. An acceptor that has waited too long asks one leader after the other to
//!   end the transaction. Leaders whose ballots were refused wait for different times.
//! * The leader lets the acceptors forget the votes when all participants know the decision.
//!
//! The code trusts no message of a peer: any message may be late, repeated or reordered.

mod acceptor;
mod config;
mod leader;
mod message;
mod mutant;
mod participant;
mod record;
mod votes;
mod wire;

use std::{
    hash::{Hash, Hasher},
    mem,
};

pub use acceptor::Acceptor;
pub use config::{Builder, Config};
pub use leader::Leader;
pub use message::{Accepted, Message, Votes};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use participant::Participant;
pub use record::Record;

use crate::{
    base::time::Time,
    contract::{
        colocated_roles::Roles,
        error::RecoverError,
        membership::voters::NodeId,
        process::{Effects, Input, Process, RoleId, Status, Token},
    },
    protocols::atomic_commit::{CommitRole, Control, Standing},
};

/// The role id of a node's leader.
pub const LEADER: RoleId = RoleId(0);

/// The role id of a node's acceptor.
pub const ACCEPTOR: RoleId = RoleId(1);

/// The role id of a node's participant.
pub const PARTICIPANT: RoleId = RoleId(2);

/// One of the roles of a node, each with its own role id.
#[derive(Clone, Debug)]
pub enum Role {
    /// At [`LEADER`].
    Leader(Leader),
    /// At [`ACCEPTOR`].
    Acceptor(Acceptor),
    /// At [`PARTICIPANT`].
    Participant(Participant),
}

impl Role {
    /// Hashes into `out` everything that decides what this role will do, but not when. The
    /// configuration, the timers and the numbers of records are left out.
    ///
    /// A search through all states uses the hash to tell roles apart.
    pub fn fingerprint(&self, out: &mut impl Hasher) {
        mem::discriminant(self).hash(out);
        match self {
            Self::Leader(leader) => leader.fingerprint(out),
            Self::Acceptor(acceptor) => acceptor.fingerprint(out),
            Self::Participant(participant) => participant.fingerprint(out),
        }
    }
}

impl Process for Role {
    type Config = (Config, RoleId);
    type Message = Message;
    type Record = Record;
    type Control = Control;

    fn recover(
        (config, seat): (Config, RoleId),
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        match seat {
            LEADER => Leader::recover(config, now, records).map(Self::Leader),
            ACCEPTOR => Acceptor::recover(config, now, records).map(Self::Acceptor),
            PARTICIPANT => Participant::recover(config, now, records).map(Self::Participant),
            other => unreachable!("Paxos Commit has no role with the id {other:?}"),
        }
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match self {
            Self::Leader(leader) => leader.step(now, input, out),
            Self::Acceptor(acceptor) => acceptor.step(now, input, out),
            Self::Participant(participant) => participant.step(now, input, out),
        }
    }
}

impl CommitRole for Role {
    fn is_open(&self) -> bool {
        match self {
            Self::Leader(leader) => leader.is_open(),
            Self::Acceptor(acceptor) => acceptor.is_open(),
            Self::Participant(participant) => participant.is_open(),
        }
    }

    fn standing(&self) -> Option<Standing> {
        let Self::Participant(participant) = self else { return None };
        Some(match (participant.decision(), participant.vote()) {
            (Some(decision), _) => Standing::Decided(decision),
            (None, Some(_)) => Standing::InDoubt,
            (None, None) => Standing::NotVoted,
        })
    }
}

impl Roles for Role {
    type Common = Config;

    const SEATS: &'static [RoleId] = &[LEADER, ACCEPTOR, PARTICIPANT];

    fn configured(config: &Config, seat: RoleId) -> (Config, RoleId) {
        (config.clone(), seat)
    }

    fn node(config: &Config) -> NodeId {
        config.id()
    }

    fn concerned<P: Process<Control = Control>>(input: &Input<P>) -> &'static [RoleId] {
        match input {
            Input::Tick => Self::SEATS,
            Input::Control(Control::Begin { .. }) => &[LEADER],
            Input::Control(Control::Vote(_)) => &[PARTICIPANT],
            // These inputs name their role, or do not occur.
            Input::Receive { .. }
            | Input::Persisted { .. }
            | Input::Submit(_)
            | Input::Snapshot(_) => &[],
        }
    }

    /// Adds nothing to the status, since a transaction has no log.
    fn tell(&self, _: &mut Status) {}
}
