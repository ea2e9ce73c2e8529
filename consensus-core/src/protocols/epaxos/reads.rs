//! Reads. A quorum knows each instance that any replica has executed. So a read asks a quorum for
//! the instances that interfere with it, and waits until they are executed here.
//!
//! Between barriers, two replicas may each have a command that the other lacks. So a read of the
//! whole state also waits for a barrier.

use std::collections::BTreeMap;

use super::{
    EPaxos,
    instance::{Footprint, Rank, Vector},
    message::Body,
    state::{Out, State},
};
use crate::{
    base::{sorted::SortedSet, time::Time},
    contract::{
        error::SubmitError,
        membership::voters::NodeId,
        process::{Effect, Ticket},
        read::{Read, ReadLevel},
    },
    protocols::leadership::{Confirmed, ReadSettings, ReadState},
};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Reads {
    /// The number of the last request. No other run of the process uses the same numbers.
    number: u64,
    /// The requests that a quorum has not answered yet, by their numbers.
    asking: BTreeMap<u64, Request>,
    /// The reads that wait until their interfering instances are executed.
    executing: Vec<Group>,
    /// The reads of the whole state that only wait for the next barrier.
    pub(super) at_barrier: Vec<Ticket>,
    /// The number of reads in `asking` and `executing`.
    count: usize,
}

#[derive(Clone, Debug, Hash)]
struct Request {
    groups: Vec<Group>,
    answered: SortedSet<Rank>,
    sent: Time,
}

/// The reads of one request with the same footprint.
#[derive(Clone, Debug, Hash)]
struct Group {
    footprint: Footprint,
    reads: Vec<WaitingRead>,
    /// The instances that must be executed first, according to the answers so far.
    interfering: Vector,
    asked_at: Time,
}

#[derive(Clone, Debug, Hash)]
struct WaitingRead {
    ticket: Ticket,
    /// Whether it reads the whole state.
    needs_barrier: bool,
}

impl Reads {
    pub(super) fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }
}

impl State {
    /// Answers or refuses the reads that need no peer, and asks a quorum for the others. Each read
    /// comes with the hash of its key, or `None` for the whole state.
    pub(super) fn on_read(&mut self, reads: Vec<(Read, Option<u64>)>, out: &mut Out) {
        // No node is known to take calls, so only reads that need no quorum can be answered.
        if self.peers.route.is_none() {
            self.read_without_leader(self.now, reads.into_iter().map(|(read, _)| read), out);
            return;
        }
        let limit = self.config.log.proposals_max;
        let mut by_footprint = BTreeMap::<_, Vec<_>>::new();
        for (read, key) in reads {
            let Some(Read { ticket, level }) = self.try_local_read(self.now, read, out) else {
                continue;
            };
            if self.peers.route != Some(self.config.log.id) {
                // Another node takes this node's calls. This error sends the client there.
                let error = SubmitError::NoState { leader: self.peers.route };
                out.push(Effect::Answer { ticket, error });
            } else if self.reads.count + self.reads.at_barrier.len() >= limit {
                out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            } else {
                // A read that allows stale data asks about all keys. That proves the whole replica
                // fresh, so the next such reads need no messages.
                let footprint =
                    if level == ReadLevel::Linearizable { key.into() } else { Footprint::All };
                let read = WaitingRead { ticket, needs_barrier: key.is_none() };
                by_footprint.entry(footprint).or_default().push(read);
                self.reads.count += 1;
            }
        }
        if !by_footprint.is_empty() {
            self.ask_for_interfering(by_footprint, out);
        }
    }

    /// Asks all nodes, this one included, for the instances that interfere with these reads.
    ///
    /// The reads wait in `asking`, under a number that the replies repeat, until a quorum has
    /// answered. A reply has one vector for each footprint, in the order of the groups.
    fn ask_for_interfering(
        &mut self,
        by_footprint: BTreeMap<Footprint, Vec<WaitingRead>>,
        out: &mut Out,
    ) {
        let number = self.next_read_id();
        self.broadcast(&Body::Read(number, by_footprint.keys().copied().collect()), out);
        let own_answer =
            Vec::from_iter(by_footprint.keys().map(|footprint| self.interfering(*footprint)));
        let new_group = |(footprint, reads)| Group {
            footprint,
            reads,
            interfering: Vector::default(),
            asked_at: self.now,
        };
        let groups = by_footprint.into_iter().map(new_group).collect();
        let request = Request { groups, answered: SortedSet::new(), sent: self.now };
        self.reads.asking.insert(number, request);
        self.on_read_reply(self.config.me, number, &own_answer);
    }

    /// Tells a peer which instances interfere with each footprint that it wants to read.
    pub(super) fn on_peer_read(
        &self,
        from: Rank,
        number: u64,
        footprints: &[Footprint],
        out: &mut Out,
    ) {
        let vectors = footprints.iter().map(|footprint| self.interfering(*footprint)).collect();
        self.send(from, Body::ReadReply(number, vectors), out);
    }

    /// Counts an answer, which has the interfering instances for each group of the request. With a
    /// quorum of answers, the reads begin to wait for the execution of those instances.
    pub(super) fn on_read_reply(&mut self, from: Rank, number: u64, vectors: &[Vector]) {
        let needed = self.config.quorum();
        let Some(request) = self.reads.asking.get_mut(&number) else { return };
        if request.groups.len() != vectors.len() {
            return;
        }
        for (group, vector) in request.groups.iter_mut().zip(vectors) {
            group.interfering = group.interfering.union(*vector);
            // The read may wait for instances that this node has not seen, and may have to recover.
            self.instances.highest = self.instances.highest.union(*vector);
        }
        request.answered.insert(from);
        if request.answered.len() >= needed {
            self.reads.executing.append(&mut request.groups);
            self.reads.asking.remove(&number);
            // The instances may be executed already, so `answer_reads` must look in this step.
            self.executor.has_news = true;
        }
    }

    /// Answers the reads whose interfering instances are executed. Those of the whole state move to
    /// `at_barrier` instead, where `use_barrier` answers them.
    pub(super) fn answer_reads(&mut self, out: &mut Out) {
        // No read can have become ready unless the executor has changed or a quorum has answered.
        if !std::mem::take(&mut self.executor.has_news) {
            return;
        }
        let is_ready =
            |group: &mut Group| self.executor.has_executed(group.footprint, group.interfering);
        for group in Vec::from_iter(self.reads.executing.extract_if(.., is_ready)) {
            if group.footprint == Footprint::All {
                // This replica has all that was executed anywhere before `asked_at`. Reads that
                // allow data of that age can now be answered without asking the peers.
                self.confirm(group.asked_at, self.index);
            }
            self.reads.count -= group.reads.len();
            for WaitingRead { ticket, needs_barrier } in group.reads {
                if needs_barrier {
                    self.reads.at_barrier.push(ticket);
                } else {
                    out.push(Effect::ReadReady { ticket, at: self.index });
                }
            }
        }
    }

    /// Sends the requests again that have had no quorum for half a timeout.
    ///
    /// A request or its replies may have been lost. It keeps its number, so that the replies to all
    /// copies count together.
    pub(super) fn repeat_reads(&mut self, out: &mut Out) {
        let mut due = Vec::new();
        for (number, request) in &mut self.reads.asking {
            if self.now >= request.sent + self.config.timeout() / 2 {
                request.sent = self.now;
                let footprints = request.groups.iter().map(|group| group.footprint).collect();
                due.push(Body::Read(*number, footprints));
            }
        }
        for message in &due {
            self.broadcast(message, out);
        }
    }

    /// Refuses all waiting reads when this node stops taking calls. The error names the node at
    /// which the callers can try again, if there is one.
    pub(super) fn refuse_reads(&mut self, out: &mut Out) {
        // The numbering continues, so that a late reply cannot count for a new request.
        let empty = Reads::new(self.reads.number);
        let Reads { asking, executing, at_barrier, .. } = std::mem::replace(&mut self.reads, empty);
        let groups = asking.into_values().flat_map(|request| request.groups).chain(executing);
        let tickets = groups.flat_map(|group| group.reads).map(|read| read.ticket);
        for ticket in tickets.chain(at_barrier) {
            out.push(Effect::Answer {
                ticket,
                error: SubmitError::NotLeader { leader: self.peers.route },
            });
        }
    }
}

impl ReadState for State {
    type Process = EPaxos;

    /// Returns the settings for the read code that EPaxos shares with the protocols that have a
    /// leader. Without a leader there is no lease, so that code refuses lease reads.
    fn read_settings(&self) -> ReadSettings {
        let log = &self.config.log;
        ReadSettings {
            node: log.id,
            lease: false,
            reads_max: log.proposals_max,
            give_up_after: log.election_timeout,
            repeat_after: log.heartbeat,
        }
    }

    fn leader(&self) -> Option<NodeId> {
        self.peers.route
    }

    fn confirmed(&self) -> Option<Confirmed> {
        self.confirmed
    }

    fn set_confirmed(&mut self, confirmed: Confirmed) {
        self.confirmed = Some(confirmed);
    }

    fn next_read_id(&mut self) -> u64 {
        self.reads.number += 1;
        self.reads.number
    }

    /// There is no leader to ask.
    fn send_read_index(&self, _: u64, _: bool, _: &mut Out) {}
}
