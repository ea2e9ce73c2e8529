//! Three-phase commit, which is unsafe with [`Termination::TextbookUnsafe`] if the network splits,
//! a node pauses for long, or the coordinator fails while it sends: use a replicated decision
//! instead, as [`paxos_commit`](super::paxos_commit) does.
//!
//! With [`Termination::Quorum`], the default, it is safe. A transaction ends as long as a majority
//! of its participants can communicate.
//!
//! After D. Skeen, "Nonblocking commit protocols" (1981) and "A quorum-based commit protocol"
//! (1982). The termination is that of I. Keidar and D. Dolev, "Increasing the resilience of
//! distributed and replicated database systems", JCSS 57(3), 1998 (E3PC).
//!
//! ```text
//!   Coordinator                Participants: q
//!      | CanCommit  -----------> | w, writes its vote
//!      | <---------------- Vote  |
//!      | PreCommit  -----------> | p, writes it
//!      | <-------------- AckPre  |
//!      | DoCommit  ------------> | c
//! ```
//!
//! A participant that waits too long asks the coordinator of its own node to take over:
//!
//! 1. The new coordinator sends its epoch (`StateRequest`). A participant that answers ignores all
//!    coordinators of earlier epochs. So a slow coordinator that resumes does no harm.
//! 2. If a participant knows the decision, that is the decision.
//! 3. Otherwise the coordinator needs the states of a majority. It continues the latest attempt
//!    that it finds there: to commit (`PreCommit`) or to abort (`PreAbort`). If there is none, it
//!    tries to abort.
//! 4. When a majority has acknowledged, this is the decision.
//!
//! Differences from the papers:
//! * The quorum for each step is a majority of the participants. Skeen lets commit and abort have
//!   quorums of different sizes. With his rule, a majority can be blocked: a participant that is
//!   ready to abort never helps to commit. Here it does so in a later epoch.
//! * The first coordinator commits when a majority is pre-committed, and does not wait for all.
//! * Participants do not acknowledge the decision. One that misses it asks.
//! * The first coordinator writes no record. If votes are missing, it needs a majority to abort.
//!
//! The code trusts no message of a peer: any message may be late, repeated or reordered.

mod config;
mod coordinator;
mod message;
mod mutant;
mod participant;
mod record;
mod state;
mod wire;

use std::{
    hash::{Hash, Hasher},
    mem,
};

pub use config::{Builder, Config, Termination};
pub use coordinator::Coordinator;
pub use message::Message;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use participant::Participant;
pub use record::Record;
pub use state::State;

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

/// The role id of a node's coordinator.
pub const COORDINATOR: RoleId = RoleId(0);

/// The role id of a node's participant.
pub const PARTICIPANT: RoleId = RoleId(1);

/// One of the roles of a node, each with its own role id.
#[derive(Clone, Debug)]
pub enum Role {
    /// At [`COORDINATOR`].
    Coordinator(Coordinator),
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
            Self::Coordinator(coordinator) => coordinator.fingerprint(out),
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
            COORDINATOR => Coordinator::recover(config, now, records).map(Self::Coordinator),
            PARTICIPANT => Participant::recover(config, now, records).map(Self::Participant),
            other => unreachable!("three-phase commit has no role with the id {other:?}"),
        }
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match self {
            Self::Coordinator(coordinator) => coordinator.step(now, input, out),
            Self::Participant(participant) => participant.step(now, input, out),
        }
    }
}

impl CommitRole for Role {
    fn is_open(&self) -> bool {
        match self {
            Self::Coordinator(coordinator) => coordinator.is_open(),
            Self::Participant(participant) => participant.is_open(),
        }
    }

    fn standing(&self) -> Option<Standing> {
        let Self::Participant(participant) = self else { return None };
        Some(match participant.state() {
            State::Initial => Standing::NotVoted,
            State::Waiting | State::PreCommitted { .. } | State::PreAborted { .. } => {
                Standing::InDoubt
            }
            State::Decided(decision) => Standing::Decided(decision),
        })
    }
}

impl Roles for Role {
    type Common = Config;

    const SEATS: &'static [RoleId] = &[COORDINATOR, PARTICIPANT];

    fn configured(config: &Config, seat: RoleId) -> (Config, RoleId) {
        (config.clone(), seat)
    }

    fn node(config: &Config) -> NodeId {
        config.id()
    }

    fn concerned<P: Process<Control = Control>>(input: &Input<P>) -> &'static [RoleId] {
        match input {
            Input::Tick => Self::SEATS,
            Input::Control(Control::Begin { .. }) => &[COORDINATOR],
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
