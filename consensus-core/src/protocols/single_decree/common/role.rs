//! One type for all three roles, for hosts that treat them alike.

use std::{
    hash::{Hash, Hasher},
    mem,
};

use super::{
    ACCEPTOR, Acceptor, Config, Control, LEARNER, Learner, Message, PROPOSER, Proposer, Record,
};
use crate::{
    base::time::Time,
    contract::{
        colocated_roles::Roles,
        error::RecoverError,
        membership::voters::NodeId,
        process::{Effects, Input, Process, RoleId, Status, Token},
    },
    protocols::single_decree::control::{concerned, step},
};

/// One of the three roles of a node, each with its own role id.
///
/// Each role is a separate process and can also be used without this type. The type is for hosts
/// that run all three on each node, such as a simulator.
#[derive(Clone, Debug)]
pub enum Role {
    /// The role with id [`PROPOSER`]. In Fast Paxos it includes the node's coordinator.
    Proposer(Proposer),
    /// The role with id [`ACCEPTOR`].
    Acceptor(Acceptor),
    /// The role with id [`LEARNER`].
    Learner(Learner),
}

impl Role {
    /// The ids of a node's roles, in the order of the protocol.
    pub const SEATS: [RoleId; 3] = [PROPOSER, ACCEPTOR, LEARNER];

    /// Returns the id of the role.
    pub fn seat(&self) -> RoleId {
        match self {
            Self::Proposer(_) => PROPOSER,
            Self::Acceptor(_) => ACCEPTOR,
            Self::Learner(_) => LEARNER,
        }
    }

    /// Returns the role's name in the paper, lower case.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Proposer(_) => "proposer",
            Self::Acceptor(_) => "acceptor",
            Self::Learner(_) => "learner",
        }
    }

    /// Hashes into `out` everything that decides what this role will do, but not when. The
    /// configuration, the times of its next attempts, the random generator and the numbers of its
    /// records are left out.
    ///
    /// A state-space search uses the hash to tell roles apart.
    pub fn fingerprint(&self, out: &mut impl Hasher) {
        mem::discriminant(self).hash(out);
        match self {
            Self::Proposer(proposer) => proposer.fingerprint(out),
            Self::Acceptor(acceptor) => acceptor.fingerprint(out),
            Self::Learner(learner) => learner.fingerprint(out),
        }
    }

    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        match self {
            Self::Proposer(proposer) => proposer.config(),
            Self::Acceptor(acceptor) => acceptor.config(),
            Self::Learner(learner) => learner.config(),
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
            PROPOSER => Proposer::recover(config, now, records).map(Self::Proposer),
            ACCEPTOR => Acceptor::recover(config, now, records).map(Self::Acceptor),
            LEARNER => Learner::recover(config, now, records).map(Self::Learner),
            other => unreachable!("a decision has no role with the id {other:?}"),
        }
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match self {
            Self::Proposer(proposer) => step(proposer, now, input, out),
            Self::Acceptor(acceptor) => step(acceptor, now, input, out),
            Self::Learner(learner) => step(learner, now, input, out),
        }
    }
}

impl Roles for Role {
    type Common = Config;

    const SEATS: &'static [RoleId] = &Self::SEATS;

    fn configured(config: &Config, seat: RoleId) -> (Config, RoleId) {
        (config.clone(), seat)
    }

    fn node(config: &Config) -> NodeId {
        config.id()
    }

    fn concerned<P: Process<Control = Self::Control>>(input: &Input<P>) -> &'static [RoleId] {
        concerned(input)
    }

    /// Adds nothing to the status, since a group that chooses one value has no log.
    fn tell(&self, _: &mut Status) {}
}
