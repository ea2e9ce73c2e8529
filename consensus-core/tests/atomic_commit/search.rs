//! A breadth-first search through all states that a small cluster can reach.
//!
//! A message that was sent may arrive at any time, repeatedly, or never. So messages are never
//! removed from the network. Disks write at once, since `random.rs` tests crashes before a disk has
//! written. States are remembered by hashes of 64 bits.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use consensus_core::{
    Address, Input, RoleId, Ticket, Time,
    atomic_commit::{Control, Decision, VOTE_REQUESTED, Vote},
};

use crate::{
    host::{Event, Host},
    protocol::{Letter, Protocol, Setup, id},
};

/// The maximum number of roles.
const PARTS_MAX: usize = 8;

/// The maximum number of different messages.
const LETTERS_MAX: usize = 256;

/// A set of messages, by their numbers.
type Letters = [u128; LETTERS_MAX / 128];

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

    fn tick(&mut self) -> Vec<Letter<P::Message>> {
        self.timeouts -= 1;
        self.time += 1;
        self.step(Input::Tick)
    }

    fn restart(&mut self) {
        self.restarts -= 1;
        self.host.restart(Time::ZERO, 0);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    parts: [u16; PARTS_MAX],
    sent: Letters,
}

/// A role after a step, and the messages that it has sent.
type Step = (u16, Letters);

/// The messages that support the same attempt to decide.
struct Attempt<M> {
    message: M,
    decision: Decision,
    letters: Letters,
}

struct Search<P: Protocol> {
    lost: fn(&P::Message) -> bool,
    /// How many roles must support an attempt to decide.
    majority: u32,
    attempts: Vec<Attempt<P::Message>>,
    /// The messages that report each decision.
    reports: [Letters; 2],
    /// The decision that each role knows.
    known: Vec<Option<Decision>>,
    parts: Vec<Part<P>>,
    numbers: BTreeMap<u64, u16>,
    letters: Vec<Letter<P::Message>>,
    /// The results of messages, by role and then by message.
    arrivals: Vec<Vec<Option<Step>>>,
    timeouts: Vec<Option<Step>>,
    restarts: Vec<Option<Step>>,
}

/// Visits all states, until one is broken.
#[expect(clippy::disallowed_types, reason = "states are only looked up, in no order")]
pub(crate) fn explore<P: Protocol>(setup: &Setup, limits: &Limits<P::Message>) -> Found {
    let mut search = Search::<P> {
        lost: limits.lost,
        majority: setup.majority(),
        attempts: Vec::new(),
        reports: [Letters::default(); 2],
        known: Vec::new(),
        parts: Vec::new(),
        numbers: BTreeMap::new(),
        letters: Vec::new(),
        arrivals: Vec::new(),
        timeouts: Vec::new(),
        restarts: Vec::new(),
    };
    let first = search.first(setup, limits);
    let mut seen = std::collections::HashSet::from([fingerprint(&first)]);
    let mut queue = VecDeque::from([first]);
    let mut found = Found::default();
    let mut next = Vec::new();
    while let Some(state) = queue.pop_front() {
        let [commits, aborts] =
            [Decision::Commit, Decision::Abort].map(|decision| search.is_decided(&state, decision));
        found.commits |= commits;
        found.aborts |= aborts;
        found.is_broken = commits && (aborts || !limits.unable.is_empty());
        if found.is_broken {
            break;
        }
        search.next(&state, &mut next);
        queue.extend(next.drain(..).filter(|state| seen.insert(fingerprint(state))));
    }
    found.states = seen.len();
    found
}

impl<P: Protocol> Search<P> {
    /// Returns the state after the transaction has begun.
    fn first(&mut self, setup: &Setup, limits: &Limits<P::Message>) -> State {
        let mut first = State { parts: [u16::MAX; PARTS_MAX], sent: Letters::default() };
        for (place, role) in limits.roles.iter().enumerate() {
            let RoleLimits { node, seat, timeouts, restarts } = *role;
            let is_unable = limits.unable.contains(&node);
            let vote = if is_unable { Vote::Aborted } else { Vote::Prepared };
            let host = Host::new(id(node), seat, setup);
            let mut part = Part { host, timeouts, restarts, time: 0, vote };
            if (node, seat) == (setup.coordinator, P::BEGINS) {
                let ticket = Ticket(1);
                let transaction = setup.transaction();
                let letters = part.step(Input::Control(Control::Begin { ticket, transaction }));
                first.sent = self.post(letters);
            }
            first.parts[place] = self.number(part);
        }
        let mut letter = 0;
        while letter < self.letters.len() {
            if (limits.early)(&self.letters[letter].message)
                && let Some(place) = self.receiver(&first, letter)
            {
                let step = self.arrive(first.parts[place], letter);
                first = after(&first, place, step).unwrap_or(first);
            }
            letter += 1;
        }
        let asks = limits.successors.iter().map(|node| {
            let node = id(*node);
            let seat = P::BEGINS;
            let message = P::ask(setup.transaction());
            Letter { from: node, to: Address { node, seat }, message }
        });
        let asks = self.post(asks.collect());
        for (all, new) in first.sent.iter_mut().zip(asks) {
            *all |= new;
        }
        first
    }

    fn number(&mut self, part: Part<P>) -> u16 {
        let mut hasher = DefaultHasher::new();
        (part.host.node, part.host.seat, part.timeouts, part.restarts).hash(&mut hasher);
        part.host.fingerprint().hash(&mut hasher);
        let next = u16::try_from(self.parts.len()).expect("there are few states of roles");
        let number = *self.numbers.entry(hasher.finish()).or_insert(next);
        if number == next {
            self.known.push(part.host.role.decision());
            self.parts.push(part);
            self.arrivals.push(Vec::new());
            self.timeouts.push(None);
            self.restarts.push(None);
        }
        number
    }

    fn post(&mut self, letters: Vec<Letter<P::Message>>) -> Letters {
        let mut sent = Letters::default();
        for letter in letters {
            let known = self.letters.iter().position(|known| *known == letter);
            let number = known.unwrap_or(self.letters.len());
            if known.is_none() {
                assert!(number < LETTERS_MAX, "there are too many messages");
                if let Some(decision) = P::reported(&letter.message) {
                    add(&mut self.reports[decision as usize], number);
                }
                self.note_support(number, &letter.message);
                self.letters.push(letter);
            }
            add(&mut sent, number);
        }
        sent
    }

    fn note_support(&mut self, number: usize, message: &P::Message) {
        let Some(decision) = P::supported(message) else { return };
        let known = self.attempts.iter().position(|attempt| attempt.message == *message);
        let at = known.unwrap_or(self.attempts.len());
        if known.is_none() {
            let message = message.clone();
            let letters = Letters::default();
            self.attempts.push(Attempt { message, decision, letters });
        }
        add(&mut self.attempts[at].letters, number);
    }

    /// Returns whether a role knows this decision, or enough roles support it.
    fn is_decided(&self, state: &State, decision: Decision) -> bool {
        let is_known = |part: &u16| self.known.get(*part as usize) == Some(&Some(decision));
        let sent = |letters: &Letters| [0, 1].map(|word| letters[word] & state.sent[word]);
        // A role may have restarted since it sent its decision.
        let is_reported = || sent(&self.reports[decision as usize]) != Letters::default();
        let is_supported = |attempt: &Attempt<_>| {
            attempt.decision == decision
                && sent(&attempt.letters).map(u128::count_ones).iter().sum::<u32>() >= self.majority
        };
        state.parts.iter().any(is_known) || is_reported() || self.attempts.iter().any(is_supported)
    }

    /// Returns the place of the role to which a message is sent, if it takes part.
    fn receiver(&self, state: &State, letter: usize) -> Option<usize> {
        let to = self.letters[letter].to;
        state.parts.iter().position(|part| {
            let part = self.parts.get(*part as usize);
            part.is_some_and(|part| (part.host.node, part.host.seat) == (to.node, to.seat))
        })
    }

    /// Lists the possible next states.
    fn next(&mut self, state: &State, next: &mut Vec<State>) {
        for letter in numbers(state.sent) {
            if (self.lost)(&self.letters[letter].message) {
                continue;
            }
            if let Some(place) = self.receiver(state, letter) {
                let step = self.arrive(state.parts[place], letter);
                next.extend(after(state, place, step));
            }
        }
        for place in 0..PARTS_MAX {
            let number = state.parts[place];
            let Some(part) = self.parts.get(number as usize) else { return };
            let may_time_out = part.timeouts > 0;
            let may_restart = part.restarts > 0;
            if may_time_out {
                let step = self.time_out(number);
                next.extend(after(state, place, step));
            }
            if may_restart {
                let step = self.restart(number);
                next.extend(after(state, place, step));
            }
        }
    }

    fn arrive(&mut self, part: u16, letter: usize) -> Step {
        if let Some(known) = self.arrivals[part as usize].get(letter).copied().flatten() {
            return known;
        }
        let mut after = self.parts[part as usize].clone();
        let Letter { from, message, .. } = self.letters[letter].clone();
        let letters = after.step(Input::Receive { from, message });
        let step = (self.number(after), self.post(letters));
        let arrivals = &mut self.arrivals[part as usize];
        arrivals.resize(arrivals.len().max(letter + 1), None);
        arrivals[letter] = Some(step);
        step
    }

    fn time_out(&mut self, part: u16) -> Step {
        if let Some(known) = self.timeouts[part as usize] {
            return known;
        }
        let mut after = self.parts[part as usize].clone();
        let letters = after.tick();
        let step = (self.number(after), self.post(letters));
        self.timeouts[part as usize] = Some(step);
        step
    }

    fn restart(&mut self, part: u16) -> Step {
        if let Some(known) = self.restarts[part as usize] {
            return known;
        }
        let mut after = self.parts[part as usize].clone();
        after.restart();
        let step = (self.number(after), Letters::default());
        self.restarts[part as usize] = Some(step);
        step
    }
}

/// Returns the state after a step of a role; `None` if nothing changes.
fn after(state: &State, place: usize, (part, sent): Step) -> Option<State> {
    let mut next = *state;
    next.parts[place] = part;
    for (all, new) in next.sent.iter_mut().zip(sent) {
        *all |= new;
    }
    (next != *state).then_some(next)
}

fn add(letters: &mut Letters, number: usize) {
    letters[number / 128] |= 1 << (number % 128);
}

fn numbers(letters: Letters) -> impl Iterator<Item = usize> {
    let words = letters.into_iter().enumerate();
    words.flat_map(|(word, mut bits)| {
        std::iter::from_fn(move || {
            let bit = (bits != 0).then(|| bits.trailing_zeros() as usize)?;
            bits &= bits - 1;
            Some(word * 128 + bit)
        })
    })
}

fn fingerprint(state: &State) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}
