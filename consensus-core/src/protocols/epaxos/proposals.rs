//! The commands of this node, from their submission to their execution.
//!
//! Commands wait while an own instance with their footprint is not executed, and then share the
//! next one. Otherwise new instances could keep joining a cycle, which would never be executed
//! (EPX-P18).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::{
    instance::{Ballot, Batch, Footprint, Id, Value},
    message::Request,
    mutant::Mutant,
    state::{Out, State},
};
use crate::{
    contract::{
        error::SubmitError,
        process::{Effect, Submission, Ticket},
    },
    state::replica::commuting_key,
};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Proposals {
    waiting: BTreeMap<Footprint, VecDeque<(Ticket, Bytes)>>,
    /// The footprints whose commands may be proposed now.
    due: Vec<Footprint>,
    proposed: BTreeMap<Id, Vec<(Ticket, Bytes)>>,
    /// The number and the bytes of all these commands.
    count: usize,
    bytes: usize,
}

impl Proposals {
    fn finish(&mut self, commands: impl IntoIterator<Item = (Ticket, Bytes)>) -> Vec<Ticket> {
        let finish = |(ticket, command): (Ticket, Bytes)| {
            (self.count, self.bytes) = (self.count - 1, self.bytes - command.len());
            ticket
        };
        commands.into_iter().map(finish).collect()
    }
}

impl State {
    pub(super) fn on_submit(&mut self, submissions: Vec<Submission>, out: &mut Out) {
        let (limit, leader) = (self.config.log.proposals_max, self.peers.route);
        for Submission { ticket, command } in submissions {
            let own = &mut self.proposals;
            let error = if leader != Some(self.config.log.id) {
                SubmitError::NotLeader { leader }
            } else if self.is_full {
                SubmitError::StorageFull
            } else if self.is_behind
                || own.count >= limit
                || own.bytes >= self.config.log.proposals_bytes_max
            {
                SubmitError::Busy { limit }
            } else {
                let footprint = commuting_key(&command).into();
                (own.count, own.bytes) = (own.count + 1, own.bytes + command.len());
                own.waiting.entry(footprint).or_default().push_back((ticket, command));
                own.due.push(footprint);
                continue;
            };
            out.push(Effect::Answer { ticket, error });
        }
    }

    /// Proposes the commands that may go, and a barrier if a read or a snapshot waits for one.
    pub(super) fn propose(&mut self, out: &mut Out) {
        let needs_barrier = !self.is_at_barrier()
            && (self.snapshots.is_due() || !self.reads.at_barrier.is_empty())
            && self.commits(self.config.me);
        self.proposals.due.extend(needs_barrier.then_some(Footprint::All));
        for footprint in std::mem::take(&mut self.proposals.due) {
            if self.executor.has_pending(footprint, self.config.me)
                && !(self.has_bug(Mutant::OwnInstancesOverlap)
                    && self.proposals.proposed.is_empty())
            {
                continue;
            }
            let commands = self.take_batch(footprint);
            if !commands.is_empty() || needs_barrier && footprint == Footprint::All {
                let id = self.instances.highest.end(self.config.me).next();
                let batch = Batch {
                    footprint,
                    commands: commands.iter().map(|(_, it)| it.clone()).collect(),
                };
                // With all executed instances, those that a peer has dropped are no new dependencies.
                let dependencies = self.interfering(footprint).union(self.executed.prefix);
                self.proposals.proposed.insert(id, commands);
                self.ask(
                    id,
                    Ballot::default(),
                    Request::PreAccept(Value { batch, dependencies }),
                    None,
                    out,
                );
            }
        }
    }

    fn take_batch(&mut self, footprint: Footprint) -> Vec<(Ticket, Bytes)> {
        let mut queue = self.proposals.waiting.remove(&footprint).unwrap_or_default();
        let (mut commands, mut bytes) = (Vec::new(), 0);
        while bytes < self.config.log.append_bytes_max.max(1)
            && let Some(command) = queue.pop_front()
        {
            bytes += command.1.len();
            commands.push(command);
        }
        if !queue.is_empty() {
            self.proposals.waiting.insert(footprint, queue);
        }
        commands
    }

    /// Ends an own instance. Returns its footprint, and its commands if this process proposed them.
    fn end_proposal(&mut self, id: Id) -> Option<(Footprint, Vec<(Ticket, Bytes)>)> {
        let footprint = (id.owner == self.config.me).then(|| self.instances.batch(id))??.footprint;
        self.proposals.due.push(footprint);
        Some((footprint, self.proposals.proposed.remove(&id)?))
    }

    /// Returns the tickets of an instance that is executed.
    pub(super) fn take_tickets(&mut self, id: Id) -> Vec<Ticket> {
        self.end_proposal(id)
            .map(|(_, commands)| self.proposals.finish(commands))
            .unwrap_or_default()
    }

    /// Lets the commands of an instance that has become a Nop wait for another one.
    pub(super) fn propose_again(&mut self, id: Id) {
        if let Some((footprint, commands)) = self.end_proposal(id) {
            let queue = self.proposals.waiting.entry(footprint).or_default();
            commands.into_iter().rev().for_each(|it| queue.push_front(it));
        }
    }

    /// Refuses the commands that are not proposed, since calls go elsewhere now.
    pub(super) fn refuse_waiting(&mut self, out: &mut Out) {
        let waiting = std::mem::take(&mut self.proposals.waiting);
        for ticket in self.proposals.finish(waiting.into_values().flatten()) {
            out.push(Effect::Answer {
                ticket,
                error: SubmitError::NotLeader { leader: self.peers.route },
            });
        }
    }

    /// Ends the proposals that a peer's snapshot contains. Their callers ask again for the replies.
    pub(super) fn end_proposals_in_snapshot(&mut self, out: &mut Out) {
        let own = &mut self.proposals;
        let ended =
            Vec::from_iter(own.proposed.extract_if(.., |id, _| self.executed.contains(*id)));
        for ticket in own.finish(ended.into_iter().flat_map(|(_, it)| it)) {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
        own.due.extend(own.waiting.keys());
    }
}
