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
    mutant::Mutant,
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
    asking: BTreeMap<u64, Request>,
    executing: Vec<Group>,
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
    /// Each with whether it needs a barrier.
    tickets: Vec<(Ticket, bool)>,
    interfering: Vector,
    asked_at: Time,
}

impl Reads {
    pub(super) fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }
}

impl State {
    pub(super) fn on_read(&mut self, reads: Vec<(Read, Option<u64>)>, out: &mut Out) {
        if self.peers.route.is_none() {
            return self.read_without_leader(self.now, reads.into_iter().map(|(it, _)| it), out);
        }
        let (mut groups, limit) = (BTreeMap::<_, Vec<_>>::new(), self.config.log.proposals_max);
        for (read, key) in reads {
            let Some(Read { ticket, level }) = self.try_local_read(self.now, read, out) else {
                continue;
            };
            if self.peers.route != Some(self.config.log.id) {
                out.push(Effect::Answer {
                    ticket,
                    error: SubmitError::NoState { leader: self.peers.route },
                });
            } else if self.reads.count + self.reads.at_barrier.len() >= limit {
                out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            } else {
                // A request for all keys also confirms the stale reads that follow.
                let footprint = key.filter(|_| level == ReadLevel::Linearizable).into();
                groups.entry(footprint).or_default().push((ticket, key.is_none()));
                self.reads.count += 1;
            }
        }
        if groups.is_empty() {
            return;
        }
        let number = self.next_read_id();
        self.broadcast(&Body::Read(number, groups.keys().copied().collect()), out);
        let own = Vec::from_iter(groups.keys().map(|it| self.interfering(*it)));
        let group = |(footprint, tickets)| Group {
            footprint,
            tickets,
            interfering: Vector::default(),
            asked_at: self.now,
        };
        let groups = groups.into_iter().map(group).collect();
        self.reads
            .asking
            .insert(number, Request { groups, answered: SortedSet::new(), sent: self.now });
        self.on_read_reply(self.config.me, number, &own);
    }

    pub(super) fn on_peer_read(
        &self,
        from: Rank,
        number: u64,
        footprints: &[Footprint],
        out: &mut Out,
    ) {
        self.send(
            from,
            Body::ReadReply(number, footprints.iter().map(|it| self.interfering(*it)).collect()),
            out,
        );
    }

    pub(super) fn on_read_reply(&mut self, from: Rank, number: u64, vectors: &[Vector]) {
        let needed = self.config.quorum() - usize::from(self.has_bug(Mutant::ReadWithoutQuorum));
        let Some(request) =
            self.reads.asking.get_mut(&number).filter(|it| it.groups.len() == vectors.len())
        else {
            return;
        };
        for (group, vector) in request.groups.iter_mut().zip(vectors) {
            group.interfering = group.interfering.union(*vector);
            self.instances.highest = self.instances.highest.union(*vector);
        }
        request.answered.insert(from);
        if request.answered.len() >= needed {
            self.reads.executing.append(&mut request.groups);
            self.reads.asking.remove(&number);
            self.executor.has_news = true;
        }
    }

    pub(super) fn answer_reads(&mut self, out: &mut Out) {
        if !std::mem::take(&mut self.executor.has_news) {
            return;
        }
        let is_ready = |it: &mut Group| self.executor.has_executed(it.footprint, it.interfering);
        for group in Vec::from_iter(self.reads.executing.extract_if(.., is_ready)) {
            if group.footprint == Footprint::All {
                self.confirm(group.asked_at, self.index);
            }
            self.reads.count -= group.tickets.len();
            for (ticket, needs_barrier) in group.tickets {
                match needs_barrier {
                    true => self.reads.at_barrier.push(ticket),
                    false => out.push(Effect::ReadReady { ticket, at: self.index }),
                }
            }
        }
    }

    pub(super) fn repeat_reads(&mut self, out: &mut Out) {
        let mut due = Vec::new();
        for (number, request) in &mut self.reads.asking {
            if self.now >= request.sent + self.config.timeout() / 2 {
                request.sent = self.now;
                due.push(Body::Read(
                    *number,
                    request.groups.iter().map(|it| it.footprint).collect(),
                ));
            }
        }
        due.iter().for_each(|it| self.broadcast(it, out));
    }

    /// Refuses all reads, since calls go elsewhere now.
    pub(super) fn refuse_reads(&mut self, out: &mut Out) {
        let empty = Reads::new(self.reads.number);
        let Reads { asking, executing, at_barrier, .. } = std::mem::replace(&mut self.reads, empty);
        let groups = asking.into_values().flat_map(|it| it.groups).chain(executing);
        for ticket in groups.flat_map(|it| it.tickets).map(|(it, _)| it).chain(at_barrier) {
            out.push(Effect::Answer {
                ticket,
                error: SubmitError::NotLeader { leader: self.peers.route },
            });
        }
    }
}

impl ReadState for State {
    type Process = EPaxos;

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
