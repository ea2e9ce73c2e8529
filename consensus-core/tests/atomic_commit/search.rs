//! The roles of atomic commit as parts of a search, and the check that there is only one decision.
//!
//! Disks write at once, since `random.rs` tests crashes before a disk has written.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use consensus_core::{
    Address, Input, NodeId, RoleId, Time,
    atomic_commit::{Control, Decision, VOTE_REQUESTED, Vote},
};

use crate::{
    host::{Event, Host},
    protocol::{Protocol, Setup, id},
    states::{Letter, Participating, Search},
};

/// What may happen in a search, besides messages that arrive in any order.
#[derive(Clone, Debug)]
pub(crate) struct Limits<M> {
    /// The roles that take part.
    pub(crate) roles: Vec<RoleLimits>,
    /// The nodes whose coordinators may take over at any time.
    pub(crate) successors: Vec<u64>,
    /// Selects messages that arrive at the beginning.
    pub(crate) early: fn(&M) -> bool,
    /// Selects messages that never arrive.
    pub(crate) lost: fn(&M) -> bool,
    /// The participants that cannot commit.
    pub(crate) unable: Vec<u64>,
}

/// How often the timers of a role may fire, and how often it may restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoleLimits {
    pub(crate) node: u64,
    pub(crate) seat: RoleId,
    pub(crate) timeouts: u8,
    pub(crate) restarts: u8,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) states: usize,
    /// Whether each decision is possible.
    pub(crate) commits: bool,
    pub(crate) aborts: bool,
    /// Whether there is a state in which one role knows another decision than another role, or
    /// commits although a participant cannot.
    pub(crate) is_broken: bool,
}

/// A role, and what may still happen to it.
#[derive(Clone, Debug)]
struct Part<P: Protocol> {
    host: Host<P>,
    timeouts: u8,
    restarts: u8,
    /// The number of timeouts so far.
    time: u32,
    vote: Vote,
}

impl<P: Protocol> Part<P> {
    /// Runs a step with a disk that writes at once, and a participant that votes at once. Returns
    /// the messages that the role sends.
    fn step(&mut self, input: Input<P>) -> Vec<Letter<P::Message>> {
        let now = Time::ZERO + Duration::from_secs(10_000) * self.time;
        let mut inputs = vec![input];
        let mut letters = Vec::new();
        while let Some(input) = inputs.pop() {
            let mut events = self.host.step(now, input, usize::MAX);
            events.extend(self.host.sync(now));
            for event in events {
                match event {
                    Event::Sent(to, message) => {
                        letters.push(Letter { from: self.host.node, to, message });
                    }
                    Event::Applied(entry) if entry.index == VOTE_REQUESTED => {
                        inputs.push(Input::Control(Control::Vote(self.vote)));
                    }
                    Event::Applied(_) => {}
                }
            }
        }
        letters
    }
}

impl<P: Protocol> Participating for Part<P> {
    type Message = P::Message;
    /// Equal messages support the same attempt to decide.
    type Round = P::Message;
    type Value = Decision;

    fn address(&self) -> Address {
        Address { node: self.host.node, seat: self.host.seat }
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.host.node, self.host.seat, self.timeouts, self.restarts).hash(&mut hasher);
        self.host.fingerprint().hash(&mut hasher);
        hasher.finish()
    }

    fn receive(&mut self, from: NodeId, message: P::Message) -> Vec<Letter<P::Message>> {
        self.step(Input::Receive { from, message })
    }

    fn own_steps(&self) -> Vec<(Self, Vec<Letter<P::Message>>)> {
        let mut steps = Vec::new();
        if self.timeouts > 0 {
            let mut after = self.clone();
            after.timeouts -= 1;
            after.time += 1;
            let sent = after.step(Input::Tick);
            steps.push((after, sent));
        }
        if self.restarts > 0 {
            let mut after = self.clone();
            after.restarts -= 1;
            after.host.restart(Time::ZERO, 0);
            steps.push((after, Vec::new()));
        }
        steps
    }

    fn vote(message: &P::Message) -> Option<(P::Message, Decision)> {
        P::supported(message).map(|decision| (message.clone(), decision))
    }

    fn claim(message: &P::Message) -> Option<Decision> {
        P::reported(message)
    }

    fn known(&self) -> Option<Decision> {
        self.host.role.decision()
    }
}

/// Visits all states, until one is broken.
pub(crate) fn explore<P: Protocol>(setup: &Setup, limits: &Limits<P::Message>) -> Found {
    let (parts, letters) = begin::<P>(setup, limits);
    let majority = setup.majority();
    let mut found = Found::default();
    let states = Search::<Part<P>>::explore(parts, letters, limits.lost, |search, state| {
        let [commits, aborts] = [Decision::Commit, Decision::Abort].map(|decision| {
            let mut decided = search.claimed(state).chain(search.chosen(state, |_| majority));
            decided.any(|decided| *decided == decision)
        });
        found.commits |= commits;
        found.aborts |= aborts;
        found.is_broken = commits && (aborts || !limits.unable.is_empty());
        found.is_broken
    });
    Found { states, ..found }
}

/// Returns the roles and their messages after the transaction has begun.
fn begin<P: Protocol>(
    setup: &Setup,
    limits: &Limits<P::Message>,
) -> (Vec<Part<P>>, Vec<Letter<P::Message>>) {
    let mut parts = Vec::new();
    let mut letters = Vec::new();
    for &RoleLimits { node, seat, timeouts, restarts } in &limits.roles {
        let vote = if limits.unable.contains(&node) { Vote::Aborted } else { Vote::Prepared };
        let host = Host::<P>::new(id(node), seat, setup);
        let mut part = Part { host, timeouts, restarts, time: 0, vote };
        if (node, seat) == (setup.coordinator, P::BEGINS) {
            letters = part.step(setup.begin());
        }
        parts.push(part);
    }

    let mut at = 0;
    while let Some(Letter { from, to, message }) = letters.get(at).cloned() {
        if (limits.early)(&message)
            && let Some(part) = parts.iter_mut().find(|part| part.address() == to)
        {
            let mut sent = part.receive(from, message);
            sent.retain(|letter| !letters.contains(letter));
            letters.extend(sent);
        }
        at += 1;
    }

    for node in limits.successors.iter().copied().map(id) {
        let to = Address { node, seat: P::BEGINS };
        letters.push(Letter { from: node, to, message: P::ask(setup.transaction()) });
    }
    (parts, letters)
}
