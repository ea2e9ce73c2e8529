//! The simulator's interface to a protocol that chooses one value.

use super::{
    Config, Control, Message, PROPOSER, Record, Role,
    invariants::{Observer, Violation},
    simulation,
};
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Effect, Input, RoleId, Ticket, Token},
    },
    protocols::sim_hooks::{
        decision::{Deciding, DecisionConfig, DecisionJudge},
        log::Broken,
    },
};

impl Deciding for Role {
    type Judge = Observer;

    const SEATS: &'static [RoleId] = &Self::SEATS;

    const ASKED: RoleId = PROPOSER;

    fn config(decision_config: &DecisionConfig, seat: RoleId) -> (Config, RoleId) {
        (simulation::configured(decision_config), seat)
    }

    fn read(ticket: Ticket) -> Input<Self> {
        Input::Control(Control::Read(vec![ticket]))
    }

    fn standing(&self) -> (&'static str, u64) {
        match self {
            Self::Proposer(proposer) => (proposer.phase().0, proposer.round().0),
            Self::Acceptor(_) | Self::Learner(_) => (self.name(), 0),
        }
    }

    fn describe_message(message: &Message) -> String {
        simulation::message(message)
    }

    fn describe_record(record: &Record) -> String {
        simulation::record(record)
    }
}

impl DecisionJudge<Role> for Observer {
    fn recovered(&mut self, role: &Role) -> Result<(), Broken> {
        Self::recovered(self, role).map_err(|violation| self.broken(&violation))
    }

    fn asked(&mut self, node: NodeId, input: &Input<Role>) {
        Self::asked(self, node, input);
    }

    fn stepped(&mut self, role: &Role, effects: &[Effect<Role>]) -> Result<(), Broken> {
        self.observe(role, effects).map_err(|violation| self.broken(&violation))
    }

    fn durable(&mut self, node: NodeId, seat: RoleId, upto: Token) -> Result<(), Broken> {
        Self::durable(self, node, seat, upto).map_err(|violation| self.broken(&violation))
    }

    fn sent(&mut self, from: NodeId, message: &Message) -> Result<(), Broken> {
        Self::sent(self, from, message).map_err(|violation| self.broken(&violation))
    }
}

impl Observer {
    /// Describes the violation, and the durable state of each acceptor.
    fn broken(&self, violation: &Violation) -> Broken {
        Broken { what: violation.to_string(), evidence: self.standings() }
    }
}
