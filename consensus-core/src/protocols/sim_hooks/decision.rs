//! What the simulator needs of a protocol that decides one value and has several roles on each
//! node.

use std::{fmt, time::Duration};

use super::log::Broken;
use crate::{
    base::codec::{Decode, Encode},
    contract::{
        membership::voters::{Members, NodeId},
        process::{Effect, GroupId, Input, Process, RoleId, Ticket, Token},
    },
};

/// A protocol that decides one value. Each node runs one process for each role, and the type of the
/// process covers all roles.
pub trait Deciding: Process<Message: Encode + Decode, Record: Encode + Decode> {
    /// The protocol's invariants.
    type Judge: DecisionJudge<Self> + fmt::Debug;

    /// The roles of a node.
    const SEATS: &'static [RoleId];

    /// The role that serves callers.
    const ASKED: RoleId;

    /// Makes the configuration of a role.
    fn config(decision_config: &DecisionConfig, seat: RoleId) -> Self::Config;

    /// Makes the input that asks for the decided value.
    fn read(ticket: Ticket) -> Input<Self>;

    /// Returns the role's phase and the round that it is in, for the trace.
    fn standing(&self) -> (&'static str, u64);

    /// Describes a message, for traces.
    fn describe_message(message: &Self::Message) -> String;

    /// Describes a record, for traces.
    fn describe_record(record: &Self::Record) -> String;
}

/// The protocol's invariants. The simulator checks the roles of a group with them after every step.
pub trait DecisionJudge<P: Deciding>: Default {
    /// Checks a role that was rebuilt from its disk.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn recovered(&mut self, process: &P) -> Result<(), Broken>;

    /// Records an input before the role handles it.
    fn asked(&mut self, node: NodeId, input: &Input<P>);

    /// Checks a role after a step that returned `effects`.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn stepped(&mut self, process: &P, effects: &[Effect<P>]) -> Result<(), Broken>;

    /// Records that a role's records up to `upto` are durable.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn durable(&mut self, node: NodeId, seat: RoleId, upto: Token) -> Result<(), Broken>;

    /// Checks a message when it is sent.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn sent(&mut self, from: NodeId, message: &P::Message) -> Result<(), Broken>;
}

/// The configuration of a simulated node's roles.
#[derive(Clone, Debug)]
pub struct DecisionConfig {
    /// The node.
    pub id: NodeId,
    /// The group.
    pub group: GroupId,
    /// All nodes of the group.
    pub members: Members,
    /// How many members make a quorum in the first phase, and in the second.
    pub quorums: (usize, usize),
    /// How long a role waits for an answer before it sends a request again.
    pub retry: Duration,
    /// The longest pause before another attempt.
    pub pause_max: Duration,
    /// The seed of the random pauses.
    pub seed: u64,
    /// The known bug that is put back.
    #[cfg(feature = "mutants")]
    pub bug: Option<crate::protocols::mutants::Bug>,
}
