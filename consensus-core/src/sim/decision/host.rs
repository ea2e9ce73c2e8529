//! A simulated node with several roles, each of which has its own records.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::world::Event;
use crate::{
    base::{
        codec::{Decode, DecodeError, Encode},
        sorted::SortedMap,
    },
    contract::process::{Address, Process, RoleId, Ticket, Token},
    protocols::sim_hooks::random::Random,
    sim::common::machine::{Clock, Machine},
};

/// A node.
#[derive(Debug)]
pub(crate) struct MultiRoleHost<P: Process> {
    pub(crate) roles: SortedMap<RoleId, HostedRole<P>>,
    pub(crate) machine: Machine<Event>,
    /// The decided value, if this run of the process knows it.
    pub(crate) applied: Option<Bytes>,
    /// The operations whose callers wait for an answer.
    pub(crate) open: BTreeMap<Ticket, usize>,
    /// Those of them that are answered as soon as the value is known.
    pub(crate) ready: Vec<Ticket>,
    /// The phase and round of the role that serves callers, when they were last recorded.
    pub(crate) standing: (&'static str, u64),
}

const NODES: u64 = 8 << 32;

impl<P: Process> MultiRoleHost<P> {
    /// Makes the node of this number with empty disks.
    pub(crate) fn new(seed: u64, number: u64, seats: &[RoleId], drift: i64) -> Self {
        Self {
            roles: seats.iter().map(|seat| (*seat, HostedRole::default())).collect(),
            machine: Machine::new(Clock::new(drift), Random::new(seed, NODES + number)),
            applied: None,
            open: BTreeMap::new(),
            ready: Vec::new(),
            standing: ("", 0),
        }
    }

    pub(crate) fn role(&mut self, seat: RoleId) -> &mut HostedRole<P> {
        self.roles.get_mut(&seat).expect("a node has all roles")
    }
}

/// A role, and the records that it has made durable.
#[derive(Debug)]
pub(crate) struct HostedRole<P: Process> {
    /// `None` while the node is down.
    pub(crate) process: Option<P>,
    written: Vec<(Token, Bytes)>,
    queue: VecDeque<(Token, Bytes)>,
    /// Messages that wait for a record.
    pub(crate) held: VecDeque<(Token, Address, P::Message)>,
    pub(crate) is_committing: bool,
    /// The last record on the disk, and the last one that the role knows to be durable.
    upto: Token,
    pub(crate) notified: Token,
}

impl<P: Process> Default for HostedRole<P> {
    fn default() -> Self {
        Self {
            process: None,
            written: Vec::new(),
            queue: VecDeque::new(),
            held: VecDeque::new(),
            is_committing: false,
            upto: Token::default(),
            notified: Token::default(),
        }
    }
}

impl<P: Process<Record: Encode + Decode>> HostedRole<P> {
    /// Queues a record.
    pub(crate) fn push(&mut self, token: Token, record: &P::Record) {
        self.queue.push_back((token, Bytes::from(record.encoded())));
    }

    /// Returns how many records wait to be durable.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Makes the oldest `count` waiting records durable. Returns the last record that is durable.
    pub(crate) fn write(&mut self, count: usize) -> Token {
        for (token, bytes) in self.queue.drain(..count.min(self.queue.len())) {
            self.upto = token;
            self.written.push((token, bytes));
        }
        self.upto
    }

    /// Drops records that are not needed to recover.
    pub(crate) fn compact(&mut self, before: Token) {
        self.written.retain(|(token, _)| *token >= before);
    }

    /// Ends the role; returns how many records are lost.
    pub(crate) fn crash(&mut self) -> usize {
        self.process = None;
        self.held.clear();
        self.is_committing = false;
        self.notified = self.upto;
        self.queue.drain(..).count()
    }

    /// Empties the disk.
    pub(crate) fn wipe(&mut self) {
        self.written = Vec::new();
        self.upto = Token::default();
    }

    /// Reads the records back.
    pub(crate) fn records(&self) -> Result<Vec<(Token, P::Record)>, DecodeError> {
        let records = self.written.iter();
        records.map(|(token, bytes)| Ok((*token, P::Record::decode_all(bytes.clone())?))).collect()
    }
}
