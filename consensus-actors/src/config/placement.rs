//! The placement of a group's roles on the actors and threads of a node.

use std::str::FromStr;

use consensus_core::{
    RoleId,
    multi_paxos::{ACCEPTOR, LEARNER, PROPOSER},
};

/// The placement of roles that a node has at the same time: Multi-Paxos's proposer, acceptor and
/// learner.
///
/// The placement does not affect the roles' messages and records. It may change from one start to
/// the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Placement {
    /// One actor has all three roles. They exchange messages without a mailbox.
    #[default]
    Together,
    /// Each role has an actor of its own, and all actors run on the node's thread.
    Apart,
    /// The acceptor has a thread of its own.
    Acceptor,
    /// The learner has a thread of its own.
    Learner,
    /// The acceptor and the learner have a thread each.
    Threads,
}

/// Roles that share an actor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    /// The roles.
    pub(crate) roles: &'static [RoleId],
    /// Whether the actor has a thread of its own.
    pub(crate) own_thread: bool,
}

const fn on_node(roles: &'static [RoleId]) -> Part {
    Part { roles, own_thread: false }
}

const fn on_thread(roles: &'static [RoleId]) -> Part {
    Part { roles, own_thread: true }
}

impl Placement {
    /// All placements.
    pub const ALL: [Self; 5] =
        [Self::Together, Self::Apart, Self::Acceptor, Self::Learner, Self::Threads];

    /// Returns the placement's name as it is written in configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Together => "together",
            Self::Apart => "apart",
            Self::Acceptor => "acceptor",
            Self::Learner => "learner",
            Self::Threads => "threads",
        }
    }

    /// Returns the parts, each with an actor of its own, beginning with the proposer's. Returns
    /// none if one actor has all roles.
    pub(crate) fn parts(self) -> &'static [Part] {
        match self {
            Self::Together => &[],
            Self::Apart => {
                const { &[on_node(&[PROPOSER]), on_node(&[ACCEPTOR]), on_node(&[LEARNER])] }
            }
            Self::Acceptor => const { &[on_node(&[PROPOSER, LEARNER]), on_thread(&[ACCEPTOR])] },
            Self::Learner => const { &[on_node(&[PROPOSER, ACCEPTOR]), on_thread(&[LEARNER])] },
            Self::Threads => {
                const { &[on_node(&[PROPOSER]), on_thread(&[ACCEPTOR]), on_thread(&[LEARNER])] }
            }
        }
    }
}

impl FromStr for Placement {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|placement| placement.name() == name).ok_or(())
    }
}
