//! Multi-Paxos: a replicated log. Each slot is an instance of Paxos, and one stable leader proposes
//! in all of them. It tolerates crashes and an unreliable network.
//!
//! Based on L. Lamport, "Paxos Made Simple" (2001), section 3, and "The Part-Time Parliament"
//! (1998). The practical parts of a log follow T. Chandra, R. Griesemer, J. Redstone, "Paxos Made
//! Live" (2007), and R. van Renesse, D. Altinbuken, "Paxos Made Moderately Complex" (2015). Quorums
//! of two sizes follow H. Howard, D. Malkhi, A. Spiegelman, "Flexible Paxos" (2016). Membership
//! changes follow L. Lamport, D. Malkhi, L. Zhou, "Stoppable Paxos" (2008) and "Reconfiguring a
//! State Machine" (2010).
//!
//! ```text
//!   Proposer of the leader          Acceptors                       Learners
//!      | Prepare b, all slots  ----->  reject earlier ballots           |
//!      | <--------- Promise b, with the last accepted value per slot    |
//!      |                                                                |
//!      | Accept (b, slots, values) ->  accept, durably                  |
//!      |                                  Voted: values, not chosen yet |
//!      | <------------------- Accepted b --- (own node) --------------> |
//!      | chosen, slot by slot; sent with the next Accept -------------> | applies in order
//! ```
//!
//! Each node runs the three roles as three processes. They communicate by messages only, also
//! within one node.

pub mod invariants;

mod acceptor;
mod ballot;
mod chosen_watermarks;
mod config;
mod learner;
mod log_protocol;
mod message;
mod mutant;
mod proposer;
pub(crate) mod quorum_rule;
mod record;
mod stored_log;
mod values;
mod violation;
mod votes;
mod wire;

pub use acceptor::Acceptor;
pub use ballot::Ballot;
pub use config::{Builder, Config, ConfigError};
pub use learner::Learner;
pub use message::{Message, Value, Vote};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use proposer::Proposer;
pub use record::Record;
pub use values::Values;

use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        colocated_roles::{ColocatedRoles, Roles},
        error::RecoverError,
        log::Index,
        membership::voters::NodeId,
        process::{Effects, Input, Process, RoleId, Status, Ticket, Token},
        read::Read,
    },
};

/// One node's part of a group: its proposer, acceptor and learner as one process.
pub type MultiPaxos = ColocatedRoles<Role>;

/// The role id of a node's proposer.
pub const PROPOSER: RoleId = RoleId(0);

/// The role id of a node's acceptor.
pub const ACCEPTOR: RoleId = RoleId(1);

/// The role id of a node's learner.
pub const LEARNER: RoleId = RoleId(2);

/// Multi-Paxos's own inputs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Reads, each at its level; for proposers.
    Read(Vec<Read>),
    /// A request of an operator; for proposers.
    Admin(Ticket, Admin),
    /// The process will shut down. A leader hands over leadership, and the proposer starts no more
    /// campaigns. The ticket is answered once another node leads, or at once if this node does not
    /// lead. For proposers.
    Resign(Ticket),
    /// The disk is full (true), or has room again (false). For all.
    StorageFull(bool),
    /// The journal needs space: the roles must write new records for old ones that they still need.
    /// For all.
    MakeRoom,
    /// Take a snapshot now, even if none is due. For learners.
    TakeSnapshot,
    /// The replica has too many slots to apply (true), or can take more again (false). For
    /// proposers and learners.
    Behind(bool),
}

/// One of the roles of a node, each with its own role id.
#[derive(Clone, Debug)]
pub enum Role {
    /// At [`PROPOSER`].
    Proposer(Proposer),
    /// At [`ACCEPTOR`].
    Acceptor(Acceptor),
    /// At [`LEARNER`].
    Learner(Learner),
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
            PROPOSER => Proposer::recover(config, now, records).map(Self::Proposer),
            ACCEPTOR => Acceptor::recover(config, now, records).map(Self::Acceptor),
            LEARNER => Learner::recover(config, now, records).map(Self::Learner),
            other => unreachable!("Multi-Paxos has no role with the id {other:?}"),
        }
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match self {
            Self::Proposer(proposer) => proposer.step(now, input, out),
            Self::Acceptor(acceptor) => acceptor.step(now, input, out),
            Self::Learner(learner) => learner.step(now, input, out),
        }
    }
}

impl Roles for Role {
    type Common = Config;

    const SEATS: &'static [RoleId] = &[PROPOSER, ACCEPTOR, LEARNER];

    fn configured(config: &Config, seat: RoleId) -> (Config, RoleId) {
        (config.clone(), seat)
    }

    fn node(config: &Config) -> NodeId {
        config.id()
    }

    fn concerned<P: Process<Control = Self::Control>>(input: &Input<P>) -> &'static [RoleId] {
        match input {
            Input::Tick => Self::SEATS,
            Input::Submit(_) => &[PROPOSER],
            Input::Snapshot(_) => &[LEARNER],
            // Messages carry an address, and each role gets notices about its own records only.
            Input::Receive { .. } | Input::Persisted { .. } => &[],
            Input::Control(control) => match control {
                Control::Read(_) | Control::Admin(..) | Control::Resign(_) => &[PROPOSER],
                Control::StorageFull(_) | Control::MakeRoom => Self::SEATS,
                Control::TakeSnapshot => &[LEARNER],
                Control::Behind(_) => &[PROPOSER, LEARNER],
            },
        }
    }

    fn followers(&self) -> Vec<(NodeId, Index)> {
        match self {
            Self::Proposer(proposer) => proposer.followers(),
            Self::Acceptor(_) | Self::Learner(_) => Vec::new(),
        }
    }

    fn awaits(&self, upto: Token) -> bool {
        match self {
            Self::Acceptor(acceptor) => acceptor.can_release_records(upto),
            Self::Proposer(_) | Self::Learner(_) => true,
        }
    }

    fn tell(&self, status: &mut Status) {
        match self {
            Self::Proposer(proposer) => proposer.add_status(status),
            Self::Acceptor(acceptor) => acceptor.add_status(status),
            Self::Learner(learner) => learner.add_status(status),
        }
    }
}
