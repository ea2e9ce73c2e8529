//! A breadth-first search through the states of a few roles that decide one value. The tests of
//! atomic commit use it, too.
//!
//! A message that was sent may arrive at any time, repeatedly, or never. So messages are never
//! removed from the network. Two states are equal if all their roles will behave in the same way.
//! States are remembered by hashes of 64 bits.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
};

use consensus_core::{Address, NodeId};

/// The maximum number of roles.
const PARTS_MAX: usize = 8;

/// The maximum number of different messages.
const LETTERS_MAX: usize = 256;

/// A message in flight.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Letter<M> {
    pub(crate) from: NodeId,
    pub(crate) to: Address,
    pub(crate) message: M,
}

/// A role, and what may still happen to it.
pub(crate) trait Participating: Clone {
    type Message: Clone + PartialEq;
    /// Votes are counted together if they have the same round and value.
    type Round: PartialEq;
    type Value: PartialEq;

    fn address(&self) -> Address;

    /// Hashes everything that determines the future behavior of the role.
    fn fingerprint(&self) -> u64;

    /// Handles a message, and returns those that the role sends.
    fn receive(&mut self, from: NodeId, message: Self::Message) -> Vec<Letter<Self::Message>>;

    /// Returns the role after each event that needs no message, with the messages that it sends.
    fn own_steps(&self) -> Vec<(Self, Vec<Letter<Self::Message>>)>;

    /// If the message reports a vote of its sender, returns the round and the value.
    fn vote(message: &Self::Message) -> Option<(Self::Round, Self::Value)>;

    /// If the message reports a value as decided, returns the value.
    fn claim(message: &Self::Message) -> Option<Self::Value>;

    /// Returns the decided value, if the role knows it.
    fn known(&self) -> Option<Self::Value> {
        None
    }
}

/// The identity of a state: the numbers of its roles, and the messages that were sent.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    parts: [u16; PARTS_MAX],
    sent: Letters,
}

/// A role after a step, and the messages that it has sent.
type Step = (u16, Letters);

/// A role in one of its states, with the results of the steps that were tried.
struct Tried<P: Participating> {
    part: P,
    known: Option<P::Value>,
    /// By the number of the message.
    arrivals: Vec<Option<Step>>,
    own_steps: Option<Vec<Step>>,
}

/// The messages that report votes for one value in one round.
struct Votes<P: Participating> {
    round: P::Round,
    value: P::Value,
    letters: Letters,
}

/// All roles and messages so far, by their numbers.
pub(crate) struct Search<P: Participating> {
    addresses: Vec<Address>,
    is_lost: fn(&P::Message) -> bool,
    parts: Vec<Tried<P>>,
    numbers: BTreeMap<u64, u16>,
    letters: Vec<Letter<P::Message>>,
    /// The place of each message's receiver, unless the message never arrives.
    receivers: Vec<Option<usize>>,
    votes: Vec<Votes<P>>,
    claims: Vec<(P::Value, Letters)>,
}

impl<P: Participating> Search<P> {
    /// Visits all states that can follow from these roles and messages, until one is broken.
    /// Returns the number of states.
    #[expect(clippy::disallowed_types, reason = "states are only looked up, in no order")]
    pub(crate) fn explore(
        parts: Vec<P>,
        letters: Vec<Letter<P::Message>>,
        is_lost: fn(&P::Message) -> bool,
        mut is_broken: impl FnMut(&Self, &State) -> bool,
    ) -> usize {
        let mut search = Self {
            addresses: parts.iter().map(P::address).collect(),
            is_lost,
            parts: Vec::new(),
            numbers: BTreeMap::new(),
            letters: Vec::new(),
            receivers: Vec::new(),
            votes: Vec::new(),
            claims: Vec::new(),
        };
        let mut first = State { sent: search.post(letters), ..State::default() };
        for (place, part) in parts.into_iter().enumerate() {
            first.parts[place] = search.number(part);
        }

        let mut seen = std::collections::HashSet::from([first.fingerprint()]);
        let mut queue = VecDeque::from([first]);
        let mut next = Vec::new();
        while let Some(state) = queue.pop_front() {
            if is_broken(&search, &state) {
                break;
            }
            search.list_next(&state, &mut next);
            queue.extend(next.drain(..).filter(|state| seen.insert(state.fingerprint())));
        }
        seen.len()
    }

    /// Returns the values that have as many votes in a round as that round needs.
    pub(crate) fn chosen(
        &self,
        state: &State,
        needed: impl Fn(&P::Round) -> u32,
    ) -> impl Iterator<Item = &P::Value> {
        let sent = state.sent;
        self.votes
            .iter()
            .filter(move |votes| votes.letters.count_in(sent) >= needed(&votes.round))
            .map(|votes| &votes.value)
    }

    /// Returns the values that a role knows as decided, or has reported as decided. It may have
    /// restarted since its report.
    pub(crate) fn claimed(&self, state: &State) -> impl Iterator<Item = &P::Value> {
        let State { parts, sent } = *state;
        let parts = parts.into_iter().take(self.addresses.len());
        let known = parts.filter_map(move |part| self.parts[usize::from(part)].known.as_ref());
        let reports = self.claims.iter().filter(move |(_, letter)| letter.count_in(sent) > 0);
        known.chain(reports.map(|(value, _)| value))
    }

    fn list_next(&mut self, state: &State, next: &mut Vec<State>) {
        for letter in state.sent.numbers() {
            if let Some(place) = self.receivers[letter] {
                let step = self.arrive(usize::from(state.parts[place]), letter);
                next.extend(state.after(place, step));
            }
        }
        for place in 0..self.addresses.len() {
            let steps = self.own_steps(usize::from(state.parts[place]));
            next.extend(steps.iter().filter_map(|step| state.after(place, *step)));
        }
    }

    fn arrive(&mut self, part: usize, letter: usize) -> Step {
        if let Some(known) = self.parts[part].arrivals.get(letter).copied().flatten() {
            return known;
        }
        let mut after = self.parts[part].part.clone();
        let Letter { from, message, .. } = self.letters[letter].clone();
        let sent = after.receive(from, message);
        let step = (self.number(after), self.post(sent));

        let arrivals = &mut self.parts[part].arrivals;
        arrivals.resize(arrivals.len().max(letter + 1), None);
        arrivals[letter] = Some(step);
        step
    }

    fn own_steps(&mut self, part: usize) -> &[Step] {
        if self.parts[part].own_steps.is_none() {
            let mut steps = Vec::new();
            for (after, sent) in self.parts[part].part.own_steps() {
                steps.push((self.number(after), self.post(sent)));
            }
            self.parts[part].own_steps = Some(steps);
        }
        self.parts[part].own_steps.as_deref().expect("they were just computed")
    }

    fn number(&mut self, part: P) -> u16 {
        let next = u16::try_from(self.parts.len()).expect("there are few states of roles");
        let number = *self.numbers.entry(part.fingerprint()).or_insert(next);
        if number == next {
            let known = part.known();
            self.parts.push(Tried { part, known, arrivals: Vec::new(), own_steps: None });
        }
        number
    }

    fn post(&mut self, letters: Vec<Letter<P::Message>>) -> Letters {
        let mut sent = Letters::default();
        for letter in letters {
            let known = self.letters.iter().position(|known| *known == letter);
            let number = known.unwrap_or_else(|| self.add(letter));
            sent.extend(Letters::only(number));
        }
        sent
    }

    /// Returns the number of a new message.
    fn add(&mut self, letter: Letter<P::Message>) -> usize {
        let number = self.letters.len();
        assert!(number < LETTERS_MAX, "there are too many messages");
        let letters = Letters::only(number);
        if let Some((round, value)) = P::vote(&letter.message) {
            match self.votes.iter_mut().find(|votes| votes.round == round && votes.value == value) {
                Some(votes) => votes.letters.extend(letters),
                None => self.votes.push(Votes { round, value, letters }),
            }
        }
        if let Some(value) = P::claim(&letter.message) {
            self.claims.push((value, letters));
        }

        let place = self.addresses.iter().position(|address| *address == letter.to);
        let is_lost = (self.is_lost)(&letter.message);
        self.receivers.push(place.filter(|_| !is_lost));
        self.letters.push(letter);
        number
    }
}

impl State {
    /// Returns the state after a step of a role; `None` if nothing changes.
    fn after(&self, place: usize, (part, sent): Step) -> Option<Self> {
        let mut next = *self;
        next.parts[place] = part;
        next.sent.extend(sent);
        (next != *self).then_some(next)
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// A set of messages, by their numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Letters([u128; LETTERS_MAX / 128]);

impl Letters {
    fn only(number: usize) -> Self {
        let mut letters = Self::default();
        letters.0[number / 128] = 1 << (number % 128);
        letters
    }

    fn extend(&mut self, other: Self) {
        for (own, added) in self.0.iter_mut().zip(other.0) {
            *own |= added;
        }
    }

    /// Returns how many of these messages the other set has, too.
    fn count_in(self, other: Self) -> u32 {
        self.0.into_iter().zip(other.0).map(|(own, other)| (own & other).count_ones()).sum()
    }

    fn numbers(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().enumerate().flat_map(|(word, mut bits)| {
            std::iter::from_fn(move || {
                let bit = (bits != 0).then(|| bits.trailing_zeros() as usize)?;
                bits &= bits - 1;
                Some(word * 128 + bit)
            })
        })
    }
}
