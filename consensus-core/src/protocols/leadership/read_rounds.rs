//! Linearizable reads by ReadIndex (8; dissertation 6.4).
//!
//! A read must see everything that was committed when it arrived. So it waits for a round of
//! heartbeats that started after its arrival. Answers of a majority to that round prove that no
//! later leader had committed more. One round confirms all reads that waited for it: the leader's
//! own, and those of followers that request a read index. Reads that arrive during a round wait for
//! the next one.

use std::{
    hash::{Hash, Hasher},
    mem,
};

use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{log::Index, membership::voters::NodeId, process::Ticket},
};

/// The reads of a leader's term.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadRounds {
    /// The latest round. Its number never repeats within the term, whatever clients send
    /// (RAFT-P17).
    pub(super) round: u64,
    waiting: Batch,
    pub(super) confirming: Option<Confirming>,
}

/// A running round.
#[derive(Clone, Debug)]
pub(super) struct Confirming {
    pub(super) round: u64,
    started_at: Time,
    /// The index that its reads must see.
    index: Index,
    pub(super) reads: Batch,
}

/// Reads that one round confirms.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// The leader's own reads.
    pub(crate) tickets: Vec<Ticket>,
    /// The latest request of each follower. A new request replaces the follower's previous one.
    pub(crate) requests: SortedMap<NodeId, u64>,
}

impl ReadRounds {
    /// Returns how many of the leader's own reads wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.tickets.len()
            + self.confirming.as_ref().map_or(0, |out| out.reads.tickets.len())
    }

    /// Tells whether no read waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.confirming.is_none()
    }

    /// Returns the latest round, which heartbeats carry.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Increases the round number, so that the next heartbeats can be told from earlier ones.
    pub(crate) fn advance(&mut self) {
        self.round += 1;
    }

    /// Adds a read.
    pub(crate) fn push(&mut self, ticket: Ticket) {
        self.waiting.tickets.push(ticket);
    }

    /// Adds a follower's request. A repeated request that the running round already covers waits
    /// for that round.
    pub(crate) fn add_request(&mut self, follower: NodeId, id: u64) {
        let asked = self.confirming.as_ref().and_then(|out| out.reads.requests.get(&follower));
        let is_out = asked.is_some_and(|asked| *asked == id);
        if !is_out {
            self.waiting.requests.insert(follower, id);
        }
    }

    /// Starts a round for the waiting reads, unless one is running. Returns true if heartbeats must
    /// be sent.
    pub(crate) fn start(&mut self, now: Time, committed: Index) -> bool {
        if self.waiting.is_empty() || self.confirming.is_some() {
            return false;
        }
        self.round += 1;
        let round = self.round;
        let reads = mem::take(&mut self.waiting);
        self.confirming = Some(Confirming { round, started_at: now, index: committed, reads });
        true
    }

    /// Takes the reads of the running round, if a majority has answered it. Also returns when the
    /// round started, and the index that the reads must see.
    pub(crate) fn confirmed(&mut self, by_majority: u64) -> Option<(Time, Index, Batch)> {
        let out = self.confirming.take_if(|out| out.round <= by_majority)?;
        Some((out.started_at, out.index, out.reads))
    }

    /// Takes the leader's own reads, confirmed or not, since it no longer leads. Followers send
    /// their requests to the next leader.
    pub(crate) fn drain(&mut self) -> Vec<Ticket> {
        let confirming = self.confirming.take().map(|out| out.reads).unwrap_or_default();
        let waiting = mem::take(&mut self.waiting);
        confirming.tickets.into_iter().chain(waiting.tickets).collect()
    }

    pub(crate) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { round, waiting, confirming } = self;
        round.hash(out);
        waiting.fingerprint(name, out);
        confirming.as_ref().map(|confirming| (confirming.round, confirming.index)).hash(out);
        if let Some(confirming) = confirming {
            confirming.reads.fingerprint(name, out);
        }
    }
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.tickets.is_empty() && self.requests.is_empty()
    }

    fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { tickets, requests } = self;
        tickets.hash(out);
        let requests = requests.iter().map(|(follower, id)| (name(*follower), id));
        requests.collect::<SortedMap<_, _>>().hash(out);
    }
}
