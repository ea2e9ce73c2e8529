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
    state::{Out, State},
};
use crate::{
    contract::{
        error::SubmitError,
        log::Index,
        process::{Effect, Submission, Ticket},
    },
    state::replica::GroupCommand,
    state::replica::commuting_key,
};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Proposals {
    /// The commands that are in no instance yet.
    waiting: BTreeMap<Footprint, VecDeque<(Ticket, Bytes)>>,
    /// The footprints whose commands may be proposed now.
    due: Vec<Footprint>,
    /// The commands of each own instance that is not executed.
    proposed: BTreeMap<Id, Vec<(Ticket, Bytes)>>,
    /// The number and the bytes of all these commands.
    count: usize,
    bytes: usize,
}

impl Proposals {
    /// Lets a command wait for the next instance with its footprint.
    fn enqueue(&mut self, ticket: Ticket, command: Bytes) {
        let footprint = Footprint::from(commuting_key(&command));
        self.count += 1;
        self.bytes += command.len();
        self.waiting.entry(footprint).or_default().push_back((ticket, command));
        self.due.push(footprint);
    }

    /// Stops counting these commands against the limits, and returns their tickets.
    fn finish(&mut self, commands: impl IntoIterator<Item = (Ticket, Bytes)>) -> Vec<Ticket> {
        let finish = |(ticket, command): (Ticket, Bytes)| {
            self.count -= 1;
            self.bytes -= command.len();
            ticket
        };
        commands.into_iter().map(finish).collect()
    }
}

impl State {
    pub(super) fn on_submit(&mut self, submissions: Vec<Submission>, out: &mut Out) {
        for Submission { ticket, command } in submissions {
            match self.reason_to_refuse(&command) {
                Some(error) => out.push(Effect::Answer { ticket, error }),
                None => self.proposals.enqueue(ticket, command),
            }
        }
    }

    /// Returns why this node cannot take another command, or `None` if it can.
    fn reason_to_refuse(&self, command: &[u8]) -> Option<SubmitError> {
        let log = &self.config.log;
        let is_at_limit = self.proposals.count >= log.proposals_max
            || self.proposals.bytes >= log.proposals_bytes_max;
        // EPaxos has no leader. `NotLeader` names the node that takes calls in place of this one.
        if self.peers.route != Some(log.id) {
            Some(SubmitError::NotLeader { leader: self.peers.route })
        } else if self.is_full {
            Some(SubmitError::StorageFull)
        } else if (self.is_behind || is_at_limit) && !GroupCommand::frees_something(command) {
            Some(SubmitError::Busy { limit: log.proposals_max })
        } else {
            None
        }
    }

    /// Begins an instance for each footprint that has waiting commands and no unexecuted instance
    /// of this node. `due` has the footprints for which that may have become true.
    ///
    /// Snapshots, stops and reads of the whole state need a barrier, where all replicas have the
    /// same state. If one of them waits, a barrier is proposed even without commands.
    pub(super) fn propose(&mut self, out: &mut Out) {
        if self.has_reached_stop() {
            return;
        }
        let needs_barrier = self.is_barrier_awaited() && self.can_commit(self.config.me);
        if needs_barrier {
            self.proposals.due.push(Footprint::All);
        }
        for footprint in std::mem::take(&mut self.proposals.due) {
            if self.executor.has_pending(footprint, self.config.me) {
                // The footprint becomes due again when the pending instance ends.
                continue;
            }
            let commands = self.take_batch(footprint);
            let is_needed_barrier = needs_barrier && footprint == Footprint::All;
            if !commands.is_empty() || is_needed_barrier {
                self.begin_instance(footprint, commands, out);
            }
        }
    }

    fn is_barrier_awaited(&self) -> bool {
        if self.changes.has_approved_stop() {
            return true;
        }
        if self.is_at_barrier() {
            // A snapshot needs at least one entry.
            return self.snapshots.is_due() && self.index == Index::ZERO;
        }
        self.snapshots.is_due() || !self.reads.at_barrier.is_empty()
    }

    /// Proposes commands in this node's next instance, by sending `PreAccept` in the first ballot.
    /// They stay in `proposed`, to answer their callers at execution, or to be proposed again if a
    /// recovery discards them.
    fn begin_instance(
        &mut self,
        footprint: Footprint,
        commands: Vec<(Ticket, Bytes)>,
        out: &mut Out,
    ) {
        let id = self.instances.highest.end(self.config.me).next();
        let batch = Batch {
            footprint,
            commands: commands.iter().map(|(_, command)| command.clone()).collect(),
            next_members: if footprint == Footprint::All {
                self.changes.take_stop(id)
            } else {
                None
            },
        };
        // A peer adds all instances that it has dropped, and a new dependency ends the fast path.
        // So the proposal covers the executed instances from the start.
        let dependencies = self.interfering(footprint).union(self.executed.prefix);
        self.proposals.proposed.insert(id, commands);
        let request = Request::PreAccept(Value { batch, dependencies });
        self.ask(id, Ballot::default(), request, None, out);
    }

    /// Takes the commands for one instance: the oldest waiting ones with this footprint, until they
    /// reach `append_bytes_max`, which limits the size of messages and records. The last one may
    /// exceed the limit, so that a large command cannot get stuck.
    fn take_batch(&mut self, footprint: Footprint) -> Vec<(Ticket, Bytes)> {
        let mut queue = self.proposals.waiting.remove(&footprint).unwrap_or_default();
        let mut commands = Vec::new();
        let mut bytes = 0;
        while bytes < self.config.log.append_bytes_max.max(1)
            && let Some((ticket, command)) = queue.pop_front()
        {
            bytes += command.len();
            commands.push((ticket, command));
        }
        if !queue.is_empty() {
            self.proposals.waiting.insert(footprint, queue);
        }
        commands
    }

    /// Ends an own instance, so that the next one with its footprint may be proposed. Returns the
    /// footprint and the commands, if this node has proposed them since its last start.
    fn end_proposal(&mut self, id: Id) -> Option<(Footprint, Vec<(Ticket, Bytes)>)> {
        if id.owner != self.config.me {
            return None;
        }
        let footprint = self.instances.batch(id)?.footprint;
        self.proposals.due.push(footprint);
        let commands = self.proposals.proposed.remove(&id)?;
        Some((footprint, commands))
    }

    /// Returns the tickets of an instance that is executed.
    pub(super) fn take_tickets(&mut self, id: Id) -> Vec<Ticket> {
        let Some((_, commands)) = self.end_proposal(id) else { return Vec::new() };
        self.proposals.finish(commands)
    }

    /// Lets the commands of an instance that has become a Nop wait for another one.
    pub(super) fn propose_again(&mut self, id: Id) {
        if let Some((footprint, commands)) = self.end_proposal(id) {
            let queue = self.proposals.waiting.entry(footprint).or_default();
            // They keep their order, ahead of the commands that have arrived since.
            for command in commands.into_iter().rev() {
                queue.push_front(command);
            }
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

    /// Answers all proposed commands with `error`, because their epoch has ended.
    pub(super) fn end_all_proposals(&mut self, error: &SubmitError, out: &mut Out) {
        let proposed = std::mem::take(&mut self.proposals.proposed);
        for ticket in self.proposals.finish(proposed.into_values().flatten()) {
            out.push(Effect::Answer { ticket, error: error.clone() });
        }
        self.refuse_waiting(out);
    }

    /// Ends the proposals that a restored snapshot of a peer contains. They will not be executed
    /// here, so this node has no replies for them. `LeadershipLost` tells their callers that the
    /// outcome is unknown, and they ask again.
    pub(super) fn end_proposals_in_snapshot(&mut self, out: &mut Out) {
        let proposals = &mut self.proposals;
        let ended =
            Vec::from_iter(proposals.proposed.extract_if(.., |id, _| self.executed.contains(*id)));
        for ticket in proposals.finish(ended.into_iter().flat_map(|(_, commands)| commands)) {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
        // Commands that waited behind those instances may be proposed now.
        proposals.due.extend(proposals.waiting.keys());
    }
}
