//! A cluster with one transaction. After every step it checks that the transaction is atomic.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use consensus_core::{
    Address, Decided, Input, NodeId, Time,
    atomic_commit::{Control, DECIDED, Decision, VOTE_REQUESTED, Vote, three_phase::Termination},
    codec::Decode,
};

use crate::{
    host::{Event, Host},
    protocol::{Protocol, Setup, id},
    states::Letter,
};

/// How much time passes between two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Cluster<P: Protocol> {
    pub(crate) setup: Setup,
    /// Whether decisions are checked.
    pub(crate) is_checked: bool,
    pub(crate) now: Time,
    pub(crate) hosts: Vec<Host<P>>,
    pub(crate) letters: VecDeque<Letter<P::Message>>,
    /// Participants that were asked to vote.
    pub(crate) asked: VecDeque<NodeId>,
    pub(crate) down: BTreeSet<NodeId>,
    /// Nodes that are suspended. They do nothing until they resume.
    pub(crate) suspended: BTreeSet<NodeId>,
    /// Links that lose all messages, each in one direction.
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    /// Participants that cannot commit. After a crash a participant has lost its work, unless it
    /// has voted.
    pub(crate) unable: BTreeSet<NodeId>,
    /// The last vote of each participant.
    pub(crate) votes: BTreeMap<NodeId, Vote>,
    /// The decisions that participants have carried out.
    pub(crate) decisions: BTreeMap<NodeId, Decision>,
    /// The answer to the caller.
    pub(crate) answer: Option<Decision>,
    /// The number of messages between nodes.
    pub(crate) sent: usize,
}

impl<P: Protocol> Cluster<P> {
    pub(crate) fn new(setup: Setup) -> Self {
        let nodes = setup.nodes();
        let hosts = nodes.flat_map(|node| P::SEATS.iter().map(move |seat| (node, *seat)));
        Self {
            hosts: hosts.map(|(node, seat)| Host::new(node, seat, &setup)).collect(),
            is_checked: setup.termination == Termination::Quorum,
            setup,
            now: Time::ZERO,
            letters: VecDeque::new(),
            asked: VecDeque::new(),
            down: BTreeSet::new(),
            suspended: BTreeSet::new(),
            cut: BTreeSet::new(),
            unable: BTreeSet::new(),
            votes: BTreeMap::new(),
            decisions: BTreeMap::new(),
            answer: None,
            sent: 0,
        }
    }

    fn place(&self, to: Address) -> Option<usize> {
        self.hosts.iter().position(|host| (host.node, host.seat) == (to.node, to.seat))
    }

    fn is_running(&self, node: NodeId) -> bool {
        !self.down.contains(&node) && !self.suspended.contains(&node)
    }

    /// Passes an input to a role, and carries out the first `limit` effects.
    pub(crate) fn step(&mut self, place: usize, input: Input<P>, limit: usize) {
        let host = &mut self.hosts[place];
        let was_undecided = host.role.decision().is_none();
        let is_alone = matches!(input, Input::Tick) && host.seat == P::VOTES && was_undecided;
        let events = host.step(self.now, input, limit);
        if is_alone && host.role.decision().is_some() {
            assert!(!self.is_checked, "participant {:?} decides alone", host.node);
        }
        self.handle(place, events);
    }

    /// Lets the disk of a role write.
    pub(crate) fn sync(&mut self, place: usize) {
        let events = self.hosts[place].sync(self.now);
        self.handle(place, events);
    }

    fn handle(&mut self, place: usize, events: Vec<Event<P::Message>>) {
        let from = self.hosts[place].node;
        for event in events {
            match event {
                Event::Sent(to, message) => {
                    self.sent += usize::from(to.node != from);
                    self.letters.push_back(Letter { from, to, message });
                }
                Event::Applied(Decided { index: VOTE_REQUESTED, .. }) => self.asked.push_back(from),
                Event::Applied(Decided { index, command, ticket }) => {
                    assert_eq!(index, DECIDED);
                    let decision = Decision::decode_all(command.expect("it is the decision"));
                    let decision = decision.expect("the decision is encoded");
                    match ticket {
                        Some(_) => self.answer = Some(decision),
                        None => {
                            let before = self.decisions.insert(from, decision);
                            let is_same = before.is_none_or(|earlier| earlier == decision);
                            assert!(is_same, "{from} changes its decision");
                        }
                    }
                    if self.is_checked {
                        self.check();
                    }
                }
            }
        }
    }

    /// Checks that all decisions are the same, and that all participants have voted to commit if
    /// that is the decision.
    fn check(&self) {
        let known: BTreeSet<_> = self.decisions.values().copied().chain(self.answer).collect();
        assert!(known.len() <= 1, "some commit and others abort: {:?}", self.decisions);
        if known.contains(&Decision::Commit) {
            let can_commit = |node: &u64| self.votes.get(&id(*node)) == Some(&Vote::Prepared);
            assert!(self.setup.participants.iter().all(can_commit), "votes: {:?}", self.votes);
        }
    }

    pub(crate) fn begin(&mut self) {
        let to = Address { node: id(self.setup.coordinator), seat: P::BEGINS };
        let place = self.place(to).expect("the coordinator has this role");
        self.step(place, self.setup.begin(), usize::MAX);
    }

    /// Lets the participant of a node vote.
    pub(crate) fn vote(&mut self, node: NodeId, limit: usize) {
        let vote = if self.unable.contains(&node) { Vote::Aborted } else { Vote::Prepared };
        self.votes.insert(node, vote);
        let place = self.place(Address { node, seat: P::VOTES }).expect("it is a participant");
        self.step(place, Input::Control(Control::Vote(vote)), limit);
    }

    /// Delivers a message, unless its link is cut or its receiver is down.
    pub(crate) fn deliver(&mut self, letter: Letter<P::Message>, limit: usize) {
        let Letter { from, to, message } = letter;
        if !self.cut.contains(&(from, to.node)) && !self.down.contains(&to.node) {
            let place = self.place(to).expect("roles send to roles that exist");
            self.step(place, Input::Receive { from, message }, limit);
        }
    }

    /// Stops a node. Each of its roles has written the first `written` of its waiting records.
    pub(crate) fn crash(&mut self, node: NodeId, written: usize) {
        self.down.insert(node);
        self.asked.retain(|asked| *asked != node);
        for host in self.hosts.iter_mut().filter(|host| host.node == node) {
            host.restart(self.now, written);
        }
        let place = self.place(Address { node, seat: P::VOTES }).expect("all nodes have it");
        let role = &self.hosts[place].role;
        if !role.is_in_doubt() && role.decision().is_none() {
            self.unable.insert(node);
        }
    }

    /// Starts a node again.
    pub(crate) fn restart(&mut self, node: NodeId) {
        self.down.remove(&node);
        for host in self.hosts.iter_mut().filter(|host| host.node == node) {
            host.restart(self.now, 0);
        }
    }

    /// Cuts all links between the nodes of different groups.
    pub(crate) fn split(&mut self, groups: [&[NodeId]; 2]) {
        let [left, right] = groups;
        let links = left.iter().flat_map(|from| right.iter().map(|to| (*from, *to)));
        self.cut.extend(links.flat_map(|(from, to)| [(from, to), (to, from)]));
    }

    /// Delivers messages in order until there are none left, or until `is_done`. Disks write at
    /// once, and participants vote at once.
    pub(crate) fn settle_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            let running = |place: &usize| self.is_running(self.hosts[*place].node);
            let writing = (0..self.hosts.len()).filter(running);
            if let Some(place) = { writing }.find(|place| self.hosts[*place].is_writing()) {
                self.sync(place);
            } else if let Some(at) = self.asked.iter().position(|node| self.is_running(*node)) {
                let node = self.asked.remove(at).expect("it was just found");
                self.vote(node, usize::MAX);
            } else {
                let is_open = |letter: &Letter<_>| !self.suspended.contains(&letter.to.node);
                let Some(at) = self.letters.iter().position(is_open) else { return };
                let letter = self.letters.remove(at).expect("it was just found");
                self.deliver(letter, usize::MAX);
            }
        }
    }

    /// Lets time pass without further faults.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.pass_until(time, |_| false);
    }

    /// Lets time pass without further faults, until `is_done`. Returns whether it is.
    pub(crate) fn pass_until(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + time;
        self.settle_until(|_| false);
        while !is_done(self) {
            if self.now >= end {
                return false;
            }
            self.now = self.now + TICK;
            self.tick();
            self.settle_until(|_| false);
        }
        true
    }

    /// Tells all roles that run that time has passed.
    pub(crate) fn tick(&mut self) {
        for place in 0..self.hosts.len() {
            if self.is_running(self.hosts[place].node) {
                self.step(place, Input::Tick, usize::MAX);
            }
        }
    }

    /// Returns whether the transaction has ended for all nodes that are up: no role waits for
    /// anything, and if it was committed, all participants have committed.
    pub(crate) fn has_ended(&self) -> bool {
        let up = || self.hosts.iter().filter(|host| !self.down.contains(&host.node));
        let is_committed = self.decisions.values().any(|decided| *decided == Decision::Commit);
        let participants = self.setup.participants.iter().map(|node| id(*node));
        let mut undecided = participants.filter(|node| !self.decisions.contains_key(node));
        let misses = undecided.any(|node| is_committed && !self.down.contains(&node));
        !up().any(|host| host.role.is_in_doubt()) && !misses
    }
}
