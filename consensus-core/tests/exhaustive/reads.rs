//! Explores a follower's read during a change of members and an election.
//!
//! The search begins with a leader that all nodes follow, and is separate from the main one, whose
//! reductions assume fixed members. Disks write at once. Messages are lost and reordered. Those that
//! can no longer have any effect are removed, so that states which differ only in them are equal.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use consensus_core::{
    Change, Index, Members, Membership, Read, ReadLevel, Ticket,
    codec::Encode,
    raft::{Builder, Control, Message, Role, Term},
};
use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, Property};

use crate::{
    TERMS_MAX, THREADS,
    host::{Event, Host, id, settings},
};

const LEADER: usize = 0;
const READER: usize = 1;
const RIVAL: usize = 2;

const LAST_TERM: Term = Term(TERMS_MAX as u64);

/// The members at the start, and the change that the leader may begin.
struct Search {
    voters: &'static [usize],
    learners: &'static [usize],
    change: Change,
    configure: fn(Builder) -> Builder,
}

/// A sender, a receiver and an encoded message.
type Envelope = (usize, usize, Vec<u8>);

#[derive(Clone, Debug, PartialEq, Hash)]
enum Action {
    Change,
    Campaign,
    Read,
    Deliver(Envelope),
}

#[derive(Clone, Debug)]
struct State {
    /// Each host with its fingerprint.
    hosts: Vec<(Arc<Host>, u64)>,
    network: BTreeMap<Envelope, Message>,
    /// The actions that happen once, and are yet to happen.
    unused: Vec<Action>,
    /// What was committed when the read arrived.
    must_see: Index,
    read_at: Option<Index>,
}

impl State {
    fn act(&mut self, position: usize, event: Event) {
        let (host, fingerprint) = &mut self.hosts[position];
        let host = Arc::make_mut(host);
        let mut next = Some(event);
        while let Some(event) = next {
            let told = host.act(event);
            assert_eq!(told.fault, None);
            self.read_at = self.read_at.or(told.read_at);
            for (to, message) in told.sent {
                self.network.insert((position, to, message.encoded()), message);
            }
            next = (!host.waiting.is_empty()).then_some(Event::Persist);
        }
        let mut hasher = DefaultHasher::new();
        host.raft.fingerprint(&|node| node, &mut hasher);
        *fingerprint = hasher.finish();
    }

    fn deliver_all(&mut self) {
        while let Some(((from, to, _), message)) = self.network.pop_first() {
            self.act(to, Event::Receive { from, message });
        }
    }

    fn term(&self, position: usize) -> Term {
        let (host, _) = &self.hosts[position];
        host.raft.state().term()
    }

    fn is_in_last_term(&self, position: usize) -> bool {
        self.term(position) == LAST_TERM
    }

    /// Returns whether a node will never again be a candidate or the leader in a term.
    fn is_out_of_office(&self, position: usize, term: Term) -> bool {
        let (host, _) = &self.hosts[position];
        let is_follower = matches!(host.raft.role(), Role::Follower(_));
        self.term(position) > term || self.term(position) == term && is_follower
    }

    /// Returns whether a message can no longer have any effect.
    fn is_dead(&self, from: usize, to: usize, message: &Message) -> bool {
        match message {
            Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. } => self.is_out_of_office(to, message.term()),
            // A request of an earlier term is only refused, and that answer would be dead.
            Message::Vote { .. } | Message::Append { .. } | Message::Heartbeat { .. } => {
                message.term() < self.term(to) && self.is_out_of_office(from, LAST_TERM)
            }
            _ => false,
        }
    }

    fn remove_dead_messages(&mut self) {
        let mut network = std::mem::take(&mut self.network);
        network.retain(|(from, to, _), message| !self.is_dead(*from, *to, message));
        self.network = network;
    }

    fn committed(&self) -> Index {
        self.hosts.iter().map(|(host, _)| host.raft.state().committed()).max().unwrap()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hosts.iter().for_each(|(_, fingerprint)| fingerprint.hash(&mut hasher));
        self.network.keys().for_each(|envelope| envelope.hash(&mut hasher));
        (&self.unused, self.must_see, self.read_at).hash(&mut hasher);
        hasher.finish()
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, out: &mut H) {
        self.fingerprint().hash(out);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint() == other.fingerprint()
    }
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let voters = Members::new(self.voters.iter().copied().map(id)).unwrap();
        let members = Membership::from(voters).with_learners(self.learners.iter().copied().map(id));
        let start = |position| {
            let builder = (self.configure)(settings(position, members.clone()));
            (Arc::new(Host::with(builder)), 0)
        };
        let mut state = State {
            hosts: (0..members.members().count()).map(start).collect(),
            network: BTreeMap::new(),
            unused: vec![Action::Change, Action::Campaign, Action::Read],
            must_see: Index::ZERO,
            read_at: None,
        };
        // The first tick wins the election, and the second one spreads the commit index.
        for _ in 0..2 {
            state.act(LEADER, Event::Tick);
            state.deliver_all();
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.read_at.is_none() {
            actions.extend(state.unused.iter().cloned());
            actions.extend(state.network.keys().cloned().map(Action::Deliver));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        next.unused.retain(|unused| *unused != action);
        match action {
            Action::Change => {
                let change = Control::Change { ticket: Ticket(1), change: self.change.clone() };
                next.act(LEADER, Event::Control(change));
            }
            Action::Campaign if state.is_in_last_term(RIVAL) => return None,
            Action::Campaign => next.act(RIVAL, Event::Tick),
            Action::Read => {
                next.must_see = state.committed();
                let read = Read { ticket: Ticket(2), level: ReadLevel::Linearizable };
                next.act(READER, Event::Control(Control::Read(vec![read])));
            }
            Action::Deliver(envelope @ (from, to, _)) => {
                let message = next.network.remove(&envelope)?;
                if matches!(message, Message::TimeoutNow { .. }) && state.is_in_last_term(to) {
                    return None;
                }
                next.act(to, Event::Receive { from, message });
            }
        }
        next.remove_dead_messages();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a read sees all earlier commits", |_, state: &State| {
                state.read_at.is_none_or(|at| at >= state.must_see)
            }),
            Property::sometimes("a read is confirmed during the change", |_, state: &State| {
                let (leader, _) = &state.hosts[LEADER];
                state.read_at.is_some() && leader.raft.state().membership().is_joint()
            }),
        ]
    }
}

fn prepare(search: Search) -> CheckerBuilder<Search> {
    search.checker().threads(THREADS).finish_when(HasDiscoveries::AnyFailures)
}

/// Explores breadth first, so that a violation is reported with few steps.
fn explore(search: Search) {
    check_result(prepare(search).spawn_bfs());
}

fn check_result(checker: impl Checker<Search>) {
    let checker = checker.join();
    eprintln!("{:?}: {} states", checker.model().change, checker.unique_state_count());
    checker.assert_properties();
}

/// The leader and the reader are a majority of the new voters, and the other two of the old ones.
fn reader_replaces_a_voter(configure: fn(Builder) -> Builder) -> Search {
    let change = Change::Replace { old: id(3), new: id(READER), contact: String::new() };
    Search { voters: &[LEADER, RIVAL, 3], learners: &[READER], change, configure }
}

// Goal: in no order of events does a follower read at an index below an earlier commit.
#[test]
fn reads_are_linearizable_while_members_change() {
    let configure = |builder| builder;
    for leaving in [LEADER, READER, RIVAL] {
        let change = Change::Demote { node: id(leaving) };
        explore(Search { voters: &[LEADER, READER, RIVAL], learners: &[], change, configure });
    }
    let change = Change::Promote { node: id(READER) };
    explore(Search { voters: &[LEADER, RIVAL], learners: &[READER], change, configure });
    if option_env!("LONG_SEARCHES").is_some() {
        // With four nodes, the states of one depth do not fit into memory together.
        check_result(prepare(reader_replaces_a_voter(configure)).spawn_dfs());
    }
}

// Goal: the search finds a pair that is a majority only of the new voters.
#[test]
#[should_panic(expected = "a read sees all earlier commits")]
fn search_finds_a_pair_of_new_voters() {
    use consensus_core::raft::Mutant;

    explore(reader_replaces_a_voter(|builder| builder.mutant(Mutant::ReadPairOfNewVoters)));
}
