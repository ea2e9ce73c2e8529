//! Proposers and acceptors as parts of a search, and the check that only one value is chosen.

use std::{
    collections::{BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Address, Effect, Effects, Index, Input, NodeId, Process, RoleId, Submission, Ticket, Time,
    paxos::LEARNER,
};

use crate::states::{Letter, Participating, Search};

/// A protocol in which proposers and acceptors choose one value.
pub(crate) trait Party: Process<Message: PartialEq> {
    /// The type of the rounds in which votes are counted.
    type Round: Clone + PartialEq;

    /// Hashes everything that determines the future behavior of the role.
    fn fingerprint(&self, out: &mut impl Hasher);

    /// If the message reports a vote of its sender, returns the round and the value.
    fn vote(message: &Self::Message) -> Option<(Self::Round, &Bytes)>;

    /// If the message reports a value as chosen, returns the value.
    fn claim(message: &Self::Message) -> Option<&Bytes>;

    /// Returns the number of votes with which a value is chosen in a round.
    fn needed(round: &Self::Round) -> u32;

    /// Returns whether a message is never delivered in this search.
    fn is_left_out(message: &Self::Message) -> bool;

    /// Returns `Some` if the role may give up its current attempt. It then receives the contained
    /// message, if any, and its timers fire.
    fn gives_up(&self) -> Option<Option<Self::Message>>;
}

/// A role, and how often its timers may fire.
#[derive(Clone, Debug)]
pub(crate) struct Part<P> {
    role: P,
    node: NodeId,
    seat: RoleId,
    ticks: u32,
    ticked: u32,
}

impl<P: Party> Part<P> {
    pub(crate) fn new(role: P, node: NodeId, seat: RoleId, ticks: u32) -> Self {
        Self { role, node, seat, ticks, ticked: 0 }
    }

    /// Submits a value to a proposer.
    pub(crate) fn submit(&mut self, value: &'static [u8]) -> Vec<Letter<P::Message>> {
        let submission = Submission { ticket: Ticket(1), command: Bytes::from_static(value) };
        self.step(Input::Submit(vec![submission]))
    }

    /// Runs one step of the role, with a disk that writes at once. Returns the messages that it
    /// sends, except for those to learners. Messages that report a chosen value are always
    /// returned.
    pub(crate) fn step(&mut self, input: Input<P>) -> Vec<Letter<P::Message>> {
        let now = Time::ZERO + Duration::from_secs(1_000) * self.ticked;
        let mut sent = Vec::new();
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Effects::default();
            self.role.step(now, input, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Persist { token, .. } => {
                        inputs.push_back(Input::Persisted { upto: token });
                    }
                    Effect::Send { to, message, .. } => {
                        let is_said = P::vote(&message).is_some() && to.seat != LEARNER;
                        let is_claimed = P::claim(&message).is_some();
                        let arrives = to.seat != LEARNER && !P::is_left_out(&message);
                        if arrives || is_said || is_claimed {
                            sent.push(Letter { from: self.node, to, message });
                        }
                    }
                    Effect::ReadReady { at, .. } => assert!(at <= Index(1)),
                    _ => {}
                }
            }
        }
        sent
    }
}

impl<P: Party> Participating for Part<P> {
    type Message = P::Message;
    type Round = P::Round;
    type Value = Bytes;

    fn address(&self) -> Address {
        Address { node: self.node, seat: self.seat }
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.node, self.seat, self.ticks, self.ticked).hash(&mut hasher);
        self.role.fingerprint(&mut hasher);
        hasher.finish()
    }

    fn receive(&mut self, from: NodeId, message: P::Message) -> Vec<Letter<P::Message>> {
        self.step(Input::Receive { from, message })
    }

    fn own_steps(&self) -> Vec<(Self, Vec<Letter<P::Message>>)> {
        let Some(refusal) = self.role.gives_up().filter(|_| self.ticked < self.ticks) else {
            return Vec::new();
        };
        let mut after = self.clone();
        let mut sent = Vec::new();
        if let Some(message) = refusal {
            sent.extend(after.receive(self.node, message));
        }
        // The time advances so far that every timer fires.
        after.ticked += 1;
        sent.extend(after.step(Input::Tick));
        vec![(after, sent)]
    }

    fn vote(message: &P::Message) -> Option<(P::Round, Bytes)> {
        P::vote(message).map(|(round, value)| (round, value.clone()))
    }

    fn claim(message: &P::Message) -> Option<Bytes> {
        P::claim(message).cloned()
    }
}

/// The result of a search.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) states: usize,
    /// For each reachable state, the set of values that are chosen in it.
    pub(crate) outcomes: BTreeSet<BTreeSet<Bytes>>,
    /// The violation in the last state, if there is one.
    pub(crate) broken: Option<&'static str>,
}

/// Visits all states until a violation is found. The proposers have already handled their clients'
/// requests, and have sent `letters`.
pub(crate) fn explore<P: Party>(parts: Vec<Part<P>>, letters: Vec<Letter<P::Message>>) -> Found {
    let mut outcomes = BTreeSet::<BTreeSet<Bytes>>::new();
    let mut broken = None;
    let states = Search::<Part<P>>::explore(parts, letters, P::is_left_out, |search, state| {
        let chosen: BTreeSet<&Bytes> = search.chosen(state, P::needed).collect();
        if chosen.len() > 1 {
            broken = Some("two values are chosen");
        } else if search.claimed(state).any(|value| !chosen.contains(value)) {
            broken = Some("a value is said to be chosen that is not");
        }
        if !outcomes.iter().any(|known| known.iter().eq(chosen.iter().copied())) {
            outcomes.insert(chosen.into_iter().cloned().collect());
        }
        broken.is_some()
    });
    Found { states, outcomes, broken }
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("it is positive")
}
