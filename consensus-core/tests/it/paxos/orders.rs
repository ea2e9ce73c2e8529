//! Checks every order in which the messages of a few ballots can arrive.
//!
//! There are three acceptors, and proposers with one value and one ballot each. Their disks write
//! at once. A sent message may arrive at any time, any number of times, or never, so no message is
//! ever removed from the network. Two roles count as equal if they will behave equally
//! (`Role::fingerprint`).
//!
//! Two things are left out, since they do not affect the acceptors. One is refusals: a proposer
//! would begin another ballot after a refusal, and here another proposer does that. The other is
//! the delivery of Accepted messages to proposers and learners. The chosen values are computed from
//! all Accepted messages that were sent.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
};

use bytes::Bytes;
use consensus_core::{
    Address, Effect, Effects, GroupId, Input, Members, NodeId, Process, RoleId, Submission, Ticket,
    Time,
    paxos::{ACCEPTOR, Ballot, Config, LEARNER, Message, PROPOSER, Role},
};

use crate::{bug, runner::id};

const ACCEPTORS: u64 = 3;

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RoutedMessage {
    from: NodeId,
    to: Address,
    message: Message,
}

/// A state of the search: the numbers of all roles, and the set of sent messages.
type State = ([u32; 6], u128);

/// The roles and messages that were found so far, by their numbers, and the result of each message
/// at each role.
#[derive(Default)]
struct Search {
    roles: Vec<Role>,
    numbers: BTreeMap<u64, u32>,
    messages: Vec<RoutedMessage>,
    steps: BTreeMap<(u32, usize), (u32, u128)>,
}

fn value(node: NodeId) -> Bytes {
    Bytes::copy_from_slice(&[b'a' + node.number() as u8])
}

fn role(node: NodeId, seat: RoleId) -> Role {
    let acceptors = Members::new((1..=ACCEPTORS).map(id)).expect("there are some");
    let builder = bug::paxos(Config::builder(node, GroupId(1), acceptors));
    let config = builder.build().expect("the values fit");
    Role::recover((config, seat), Time::ZERO, []).expect("nothing is wrong with nothing")
}

/// Runs a step of a role whose disk writes at once. Returns the messages that it sends.
fn step(role: &mut Role, input: Input<Role>) -> Vec<RoutedMessage> {
    let mut sent = Vec::new();
    let mut inputs = VecDeque::from([input]);
    while let Some(input) = inputs.pop_front() {
        let mut out = Effects::default();
        role.step(Time::ZERO, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, .. } => inputs.push_back(Input::Persisted { upto: token }),
                Effect::Send { message: Message::Nack { .. }, .. }
                | Effect::Send { to: Address { seat: LEARNER, .. }, .. } => {}
                Effect::Send { to, message, .. } => {
                    sent.push(RoutedMessage { from: role.config().id(), to, message });
                }
                _ => {}
            }
        }
    }
    sent
}

impl Search {
    fn number(&mut self, role: Role) -> u32 {
        let mut hasher = DefaultHasher::new();
        (role.config().id(), role.seat()).hash(&mut hasher);
        role.fingerprint(&mut hasher);
        let next = self.roles.len() as u32;
        let number = *self.numbers.entry(hasher.finish()).or_insert(next);
        if number == next {
            self.roles.push(role);
        }
        number
    }

    fn post(&mut self, messages: Vec<RoutedMessage>) -> u128 {
        let mut bits = 0;
        for routed in messages {
            let known = self.messages.iter().position(|known| *known == routed);
            let number = known.unwrap_or_else(|| {
                self.messages.push(routed);
                self.messages.len() - 1
            });
            assert!(number < 128, "there are more messages than bits");
            bits |= 1 << number;
        }
        bits
    }

    /// Returns the role's next state after a message has arrived, and the messages that it sends.
    fn deliver(&mut self, role: u32, number: usize) -> (u32, u128) {
        if let Some(known) = self.steps.get(&(role, number)) {
            return *known;
        }
        let before = role;
        let mut role = self.roles[role as usize].clone();
        let RoutedMessage { from, message, .. } = self.messages[number].clone();
        let sent = step(&mut role, Input::Receive { from, message });
        let done = (self.number(role), self.post(sent));
        self.steps.insert((before, number), done);
        done
    }

    fn begin(&mut self, proposers: u64) -> State {
        let mut roles = [0; 6];
        let mut sent = 0;
        for node in 1..=3 {
            let mut proposer = role(id(node), PROPOSER);
            if node <= proposers {
                let submission = Submission { ticket: Ticket(1), command: value(id(node)) };
                let messages = step(&mut proposer, Input::Submit(vec![submission]));
                sent |= self.post(messages);
            }
            roles[node as usize - 1] = self.number(proposer);
            roles[node as usize + 2] = self.number(role(id(node), ACCEPTOR));
        }
        (roles, sent)
    }

    /// Returns the possible next states.
    fn next(&mut self, (roles, sent): State) -> Vec<State> {
        let mut states = Vec::new();
        let there: Vec<usize> =
            (0..self.messages.len()).filter(|number| sent >> number & 1 == 1).collect();
        for number in there {
            let RoutedMessage { to, message, .. } = &self.messages[number];
            if matches!(message, Message::Accepted { .. }) {
                continue;
            }
            let node = to.node.number() as usize;
            let place = if to.seat == ACCEPTOR { node + 2 } else { node - 1 };
            let (role, more) = self.deliver(roles[place], number);
            let mut next = (roles, sent | more);
            next.0[place] = role;
            states.push(next);
        }
        states
    }

    /// Returns the chosen values, according to the Accepted messages that were sent.
    fn chosen(&self, sent: u128) -> BTreeSet<Bytes> {
        let mut votes: BTreeMap<(Ballot, Bytes), BTreeSet<NodeId>> = BTreeMap::new();
        for (number, routed) in self.messages.iter().enumerate() {
            if let (Message::Accepted { proposal }, 1) = (&routed.message, sent >> number & 1) {
                let vote = votes.entry((proposal.ballot, proposal.value.clone())).or_default();
                vote.insert(routed.from);
            }
        }
        let chosen = votes.into_iter().filter(|(_, voters)| voters.len() * 2 > ACCEPTORS as usize);
        chosen.map(|((_, value), _)| value).collect()
    }
}

/// Returns the number of states, and the sets of values that are chosen in them. Stops at a state
/// in which two values are chosen.
fn explore(proposers: u64) -> (usize, BTreeSet<BTreeSet<Bytes>>) {
    let mut search = Search::default();
    let first = search.begin(proposers);
    let mut seen = BTreeSet::from([first]);
    let mut queue = VecDeque::from([first]);
    let mut outcomes = BTreeSet::new();
    while let Some(state) = queue.pop_front() {
        let chosen = search.chosen(state.1);
        let is_broken = chosen.len() > 1;
        outcomes.insert(chosen);
        if is_broken {
            break;
        }
        for next in search.next(state) {
            if seen.insert(next) {
                queue.push_back(next);
            }
        }
    }
    (seen.len(), outcomes)
}

/// The number of ballots. Each ballot may find values of the earlier ones.
const BALLOTS: u64 = 3;

// Goal: in every order of messages, at most one value is chosen. It may be any of the proposed
// ones.
#[test]
fn soak_no_order_of_messages_chooses_two_values() {
    let (states, outcomes) = explore(BALLOTS);
    eprintln!("{BALLOTS} ballots: {states} states");
    let any = (1..=BALLOTS).map(|node| BTreeSet::from([value(id(node))]));
    assert_eq!(outcomes, [BTreeSet::new()].into_iter().chain(any).collect());
}

// Goal: the search finds each bug that can choose two values without a crash, a refusal or a later
// round.
#[cfg(feature = "mutants")]
#[test]
fn soak_orders_of_messages_find_paxos_bugs() {
    use consensus_core::{mutants::Bug, paxos::Mutant};
    for mutant in [
        Mutant::FirstAcceptedProposed,
        Mutant::OwnValueFirst,
        Mutant::PromiseIgnored,
        Mutant::AcceptLeavesPromise,
    ] {
        let outcomes = bug::with(Some(Bug::Paxos(mutant)), || explore(BALLOTS).1);
        let outcomes = outcomes.expect("nothing stops itself");
        let disagree = outcomes.iter().any(|chosen| chosen.len() > 1);
        assert!(disagree, "{} is not found", mutant.name());
    }
}
