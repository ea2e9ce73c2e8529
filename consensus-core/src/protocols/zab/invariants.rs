//! Zab's safety properties, checked after every step of every test.
//!
//! The invariants of the shared log give integrity, agreement, total order and both primary orders.
//! This file adds the promises of discovery, and primary integrity.

use super::{Message, Role, State, Zab};
use crate::{
    base::time::Time,
    contract::{
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
    protocols::{
        raft::{self, Payload, Raft, Term, invariants},
        sim_hooks::log::{Broken, Judge},
    },
};

/// Everything observed of a group so far.
#[derive(Clone, Debug, Default)]
pub struct Observer(invariants::Observer);

impl Judge<Zab> for Observer {
    fn recovered(&mut self, process: &Zab) -> Result<(), Broken> {
        self.0.recovered_state(&process.state.log).map_err(|violation| self.0.broken(&violation))
    }

    /// Checks a replica after a step: Raft's invariants on its log and, if it leads, primary
    /// integrity, which says that it neither proposes nor serves before a quorum has its history.
    fn stepped(&mut self, process: &Zab, effects: &[Effect<Zab>]) -> Result<(), Broken> {
        // Raft's observer checks the shared log, and gets the writes as Raft's effects.
        let mut writes = Vec::<Effect<Raft>>::new();
        for effect in effects {
            if let Effect::Persist { token, record } = effect {
                writes.push(Effect::Persist { token: *token, record: record.0.clone() });
            } else if let Effect::Compact { before } = effect {
                writes.push(Effect::Compact { before: *before });
            }
        }
        let leader = match &process.role {
            Role::Leading(leading) => leading.replication(),
            Role::Looking(_) | Role::Following(_) => None,
        };
        self.0
            .observe_state(&process.state.log, leader, &writes)
            .map_err(|violation| self.0.broken(&violation))?;
        match leader {
            Some(leader) => check_primary_integrity(&process.state, leader),
            None => Ok(()),
        }
    }

    fn leased(&mut self, _: NodeId, _: Time, _: Option<Time>) -> Result<(), Broken> {
        Ok(())
    }

    fn membership(&self) -> &Membership {
        Judge::membership(&self.0)
    }

    fn pending(&self) -> Vec<Membership> {
        Judge::pending(&self.0)
    }

    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        Judge::durable(&mut self.0, node, upto)
    }

    /// Checks that a message promises only what is durable at its sender. Accepting an epoch
    /// promises what a vote does in Raft. So Raft's observer is shown `NewEpoch` as the leader's
    /// vote for itself, and `AckEpoch` as a vote for the receiver. Elections promise nothing.
    fn sent(&mut self, from: NodeId, to: NodeId, message: &Message) -> Result<(), Broken> {
        let (leader, epoch, granted) = match message {
            Message::Notification(_) | Message::FollowerInfo { .. } => return Ok(()),
            Message::Sync(message) | Message::Broadcast(message) => {
                return Judge::sent(&mut self.0, from, to, message);
            }
            Message::NewEpoch { epoch, .. } => (from, *epoch, true),
            Message::AckEpoch { epoch, counts, .. } => (to, *epoch, *counts),
        };
        let vote = raft::Message::VoteReply { term: Term(epoch), granted };
        Judge::sent(&mut self.0, from, leader, &vote)
    }
}

/// Checks that a leader neither proposes nor serves before NEWLEADER is committed.
///
/// NEWLEADER is the empty first entry of its epoch. Its commit also commits the inherited history,
/// which Zab requires before any new proposal. A leader serves once it has a route for calls.
fn check_primary_integrity(state: &State, leader: &raft::Leader) -> Result<(), Broken> {
    let new_leader_index = leader.noop();
    if state.log.committed() >= new_leader_index {
        return Ok(());
    }
    let entries_of_epoch = state.log.log().from(new_leader_index);
    let has_proposed = entries_of_epoch.iter().any(|entry| entry.payload != Payload::NoOp);
    if has_proposed || state.route().is_some() {
        let what =
            format!("primary integrity: {} serves before a quorum has its history", state.id());
        return Err(Broken { what, evidence: Vec::new() });
    }
    Ok(())
}
