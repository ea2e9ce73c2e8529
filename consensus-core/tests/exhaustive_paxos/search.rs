//! A breadth-first search. Two states are equal if all their roles will behave in the same way.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Address, Effect, Effects, Index, Input, NodeId, Process, RoleId, Submission, Ticket, Time,
    paxos::{ACCEPTOR, LEARNER, PROPOSER},
};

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

/// The initial state of a search.
pub(crate) struct Scene<P: Process> {
    /// The proposers, ordered by node, from the first node on. They have already handled their
    /// clients' requests.
    pub(crate) proposers: Vec<Part<P>>,
    pub(crate) acceptors: Vec<Part<P>>,
    /// The messages that were sent so far.
    pub(crate) letters: Vec<Letter<P>>,
}

/// A role, and how often its timers may fire.
#[derive(Clone, Debug)]
pub(crate) struct Part<P> {
    pub(crate) role: P,
    pub(crate) node: NodeId,
    pub(crate) seat: RoleId,
    pub(crate) ticks: u32,
    ticked: u32,
}

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Letter<P: Process> {
    from: NodeId,
    to: Address,
    message: P::Message,
}

impl<P: Party> PartialEq for Letter<P> {
    fn eq(&self, other: &Self) -> bool {
        (self.from, self.to) == (other.from, other.to) && self.message == other.message
    }
}

impl<P: Party> Part<P> {
    pub(crate) fn new(role: P, node: NodeId, seat: RoleId, ticks: u32) -> Self {
        Self { role, node, seat, ticks, ticked: 0 }
    }

    /// Submits a value to a proposer.
    pub(crate) fn submit(&mut self, value: &'static [u8]) -> Vec<Letter<P>> {
        let submission = Submission { ticket: Ticket(1), command: Bytes::from_static(value) };
        self.step(Input::Submit(vec![submission]))
    }

    /// Advances the time so far that every timer fires.
    pub(crate) fn tick(&mut self) -> Vec<Letter<P>> {
        self.ticked += 1;
        self.step(Input::Tick)
    }

    /// Runs one step of the role, with a disk that writes at once. Returns the messages that it
    /// sends, except for those to learners. Messages that report a chosen value are always
    /// returned.
    pub(crate) fn step(&mut self, input: Input<P>) -> Vec<Letter<P>> {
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

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.node, self.seat, self.ticks, self.ticked).hash(&mut hasher);
        self.role.fingerprint(&mut hasher);
        hasher.finish()
    }
}

const PARTS_MAX: usize = 6;

/// The identity of a state: the numbers of its roles, and the messages that were sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    parts: [u16; PARTS_MAX],
    sent: u128,
}

/// The messages that report votes for one value in one round.
struct Votes<R> {
    round: R,
    value: Bytes,
    letters: u128,
}

/// All roles and messages so far, by their numbers, and the result of each message for each role.
pub(crate) struct Search<P: Party> {
    parts: Vec<Part<P>>,
    numbers: BTreeMap<u64, u16>,
    letters: Vec<Letter<P>>,
    /// The results of messages, by role and then by message.
    arrivals: Vec<Vec<Option<(u16, u128)>>>,
    ticks: Vec<Option<(u16, u128)>>,
    votes: Vec<Votes<P::Round>>,
    claims: Vec<(Bytes, u128)>,
    proposers: usize,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) states: usize,
    /// For each reachable state, the set of values that are chosen in it.
    pub(crate) outcomes: BTreeSet<BTreeSet<Bytes>>,
    /// The violation in the last state, if there is one.
    pub(crate) broken: Option<&'static str>,
}

impl<P: Party> Search<P> {
    /// Visits all states that can follow an initial state, until a violation is found.
    #[expect(clippy::disallowed_types, reason = "states are only looked up, in no order")]
    pub(crate) fn explore(scene: Scene<P>) -> Found {
        let mut search = Self {
            parts: Vec::new(),
            numbers: BTreeMap::new(),
            letters: Vec::new(),
            arrivals: Vec::new(),
            ticks: Vec::new(),
            votes: Vec::new(),
            claims: Vec::new(),
            proposers: scene.proposers.len(),
        };
        let mut first = State { parts: [0; PARTS_MAX], sent: search.post(scene.letters) };
        for (place, part) in scene.proposers.into_iter().chain(scene.acceptors).enumerate() {
            first.parts[place] = search.number(part);
        }
        let mut seen = std::collections::HashSet::from([fingerprint(&first)]);
        let mut queue = VecDeque::from([first]);
        let mut found = Found::default();
        let mut next = Vec::new();
        while let Some(state) = queue.pop_front() {
            found.broken = search.judge(state.sent, &mut found.outcomes);
            if found.broken.is_some() {
                break;
            }
            search.next(state, &mut next);
            let fresh = next.drain(..).filter(|state| seen.insert(fingerprint(state)));
            queue.extend(fresh);
        }
        found.states = seen.len();
        found
    }

    fn number(&mut self, part: Part<P>) -> u16 {
        let next = u16::try_from(self.parts.len()).expect("there are few states of parts");
        let number = *self.numbers.entry(part.fingerprint()).or_insert(next);
        if number == next {
            self.parts.push(part);
            self.arrivals.push(Vec::new());
            self.ticks.push(None);
        }
        number
    }

    fn post(&mut self, letters: Vec<Letter<P>>) -> u128 {
        letters.into_iter().fold(0, |bits, letter| bits | 1 << self.letter(letter))
    }

    fn letter(&mut self, letter: Letter<P>) -> usize {
        if let Some(known) = self.letters.iter().position(|known| *known == letter) {
            return known;
        }
        let number = self.letters.len();
        assert!(number < 128, "there are more messages than bits");
        if let Some((round, value)) = P::vote(&letter.message) {
            let same = |votes: &&mut Votes<P::Round>| votes.round == round && votes.value == *value;
            match self.votes.iter_mut().find(same) {
                Some(votes) => votes.letters |= 1 << number,
                None => {
                    let value = value.clone();
                    self.votes.push(Votes { round, value, letters: 1 << number });
                }
            }
        }
        if let Some(value) = P::claim(&letter.message) {
            self.claims.push((value.clone(), 1 << number));
        }
        self.letters.push(letter);
        number
    }

    /// Returns the violation in a state in which these messages were sent, if there is one. Adds
    /// the chosen values to `outcomes`.
    fn judge(&self, sent: u128, outcomes: &mut BTreeSet<BTreeSet<Bytes>>) -> Option<&'static str> {
        let is_chosen = |votes: &&Votes<P::Round>| {
            (votes.letters & sent).count_ones() >= P::needed(&votes.round)
        };
        let chosen: BTreeSet<&Bytes> =
            self.votes.iter().filter(is_chosen).map(|votes| &votes.value).collect();
        let claimed = self.claims.iter().filter(|(_, bit)| sent & bit != 0);
        let lies = claimed.into_iter().any(|(value, _)| !chosen.contains(value));
        let disagrees = chosen.len() > 1;
        if !outcomes.iter().any(|known| known.iter().eq(chosen.iter().copied())) {
            outcomes.insert(chosen.into_iter().cloned().collect());
        }
        if disagrees {
            return Some("two values are chosen");
        }
        lies.then_some("a value is said to be chosen that is not")
    }

    /// Lists the possible next states.
    fn next(&mut self, state: State, next: &mut Vec<State>) {
        let mut left = state.sent;
        while left != 0 {
            let letter = left.trailing_zeros() as usize;
            left &= left - 1;
            let Letter { to, message, .. } = &self.letters[letter];
            if P::is_left_out(message) {
                continue;
            }
            let node = to.node.number() as usize - 1;
            let place = match to.seat {
                PROPOSER if node < self.proposers => node,
                ACCEPTOR => self.proposers + node,
                _ => continue,
            };
            let (part, sent) = self.arrives(state.parts[place], letter);
            let mut after = State { sent: state.sent | sent, ..state };
            after.parts[place] = part;
            if after != state {
                next.push(after);
            }
        }
        for place in 0..self.proposers {
            let part = &self.parts[state.parts[place] as usize];
            if part.ticked < part.ticks && part.role.gives_up().is_some() {
                let (part, sent) = self.ticks(state.parts[place]);
                let mut after = State { sent: state.sent | sent, ..state };
                after.parts[place] = part;
                next.push(after);
            }
        }
    }

    /// Returns the role after it has received a message, and the messages that it sends.
    fn arrives(&mut self, part: u16, letter: usize) -> (u16, u128) {
        let known = self.arrivals[part as usize].get(letter).copied().flatten();
        if let Some(known) = known {
            return known;
        }
        let mut after = self.parts[part as usize].clone();
        let Letter { from, message, .. } = self.letters[letter].clone();
        let sent = after.step(Input::Receive { from, message });
        let done = (self.number(after), self.post(sent));
        let arrivals = &mut self.arrivals[part as usize];
        arrivals.resize(arrivals.len().max(letter + 1), None);
        arrivals[letter] = Some(done);
        done
    }

    /// Returns the role after its timers have fired, and the messages that it sends.
    fn ticks(&mut self, part: u16) -> (u16, u128) {
        if let Some(known) = self.ticks[part as usize] {
            return known;
        }
        let mut after = self.parts[part as usize].clone();
        let mut sent = Vec::new();
        if let Some(message) = after.role.gives_up().flatten() {
            sent.extend(after.step(Input::Receive { from: after.node, message }));
        }
        sent.extend(after.tick());
        let done = (self.number(after), self.post(sent));
        self.ticks[part as usize] = Some(done);
        done
    }
}

fn fingerprint(state: &State) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}
