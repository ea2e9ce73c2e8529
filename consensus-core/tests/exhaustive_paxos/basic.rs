//! Basic Paxos with three acceptors and three ballots. These belong to three proposers, or to two of
//! which the first may give up and start again.

use std::{collections::BTreeSet, hash::Hasher};

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, Process, RoleId, Time,
    paxos::{ACCEPTOR, Ballot, Config, Message, Mutant, PROPOSER, Role},
};

use crate::search::{self, Found, Part, Party, id};

const ACCEPTORS: u64 = 3;

impl Party for Role {
    type Round = Ballot;

    fn fingerprint(&self, out: &mut impl Hasher) {
        Self::fingerprint(self, out);
    }

    fn vote(message: &Message) -> Option<(Ballot, &Bytes)> {
        match message {
            Message::Accepted { proposal } => Some((proposal.ballot, &proposal.value)),
            _ => None,
        }
    }

    fn claim(message: &Message) -> Option<&Bytes> {
        match message {
            Message::Chosen { proposal } => Some(&proposal.value),
            _ => None,
        }
    }

    fn needed(_: &Ballot) -> u32 {
        ACCEPTORS as u32 / 2 + 1
    }

    /// `Accepted` messages do not influence the proposers. `Nack` messages are not needed, because
    /// a proposer may give up at any time here.
    fn is_left_out(message: &Message) -> bool {
        matches!(message, Message::Accepted { .. } | Message::Nack { .. })
    }

    fn gives_up(&self) -> Option<Option<Message>> {
        let Self::Proposer(proposer) = self else { return None };
        let ballot = proposer.phase().1?;
        let promised = Ballot { round: ballot.round, node: id(ACCEPTORS) };
        Some(Some(Message::Nack { ballot, promised }))
    }
}

fn part(node: u64, seat: RoleId, ticks: u32, bug: Option<Mutant>) -> Part<Role> {
    let acceptors = Members::new((1..=ACCEPTORS).map(id)).expect("there are some");
    let mut builder = Config::builder(id(node), GroupId(1), acceptors);
    if let Some(mutant) = bug {
        builder = builder.mutant(mutant);
    }
    let config = (builder.build().expect("the values fit"), seat);
    let role = Role::recover(config, Time::ZERO, []).expect("nothing is wrong with nothing");
    Part::new(role, id(node), seat, ticks)
}

/// The value of each proposer, and how often it may start again.
type Proposers = [(&'static [u8], u32)];

const TWO_PROPOSERS: &Proposers = &[(b"x", 1), (b"y", 0)];
const THREE_PROPOSERS: &Proposers = &[(b"x", 0), (b"y", 0), (b"z", 0)];

fn explore(proposers: &Proposers, bug: Option<Mutant>) -> Found {
    let mut parts = Vec::new();
    let mut letters = Vec::new();
    for (node, &(value, again)) in (1..).zip(proposers) {
        let mut proposer = part(node, PROPOSER, again, bug);
        letters.extend(proposer.submit(value));
        parts.push(proposer);
    }
    parts.extend((1..=ACCEPTORS).map(|node| part(node, ACCEPTOR, 0, bug)));
    search::explore(parts, letters)
}

/// Checks that no order chooses two values, and that each proposer's value is chosen in some order.
fn check_outcomes(proposers: &Proposers) {
    let found = explore(proposers, None);
    eprintln!("Paxos, {} proposers: {} states", proposers.len(), found.states);
    assert_eq!(found.broken, None);
    let any = proposers.iter().map(|(value, _)| BTreeSet::from([Bytes::from_static(value)]));
    assert_eq!(found.outcomes, any.chain([BTreeSet::new()]).collect());
}

/// Checks that the search finds each known bug that can choose two values without a crash.
fn find_bugs(proposers: &Proposers) {
    for mutant in [
        Mutant::PromiseIgnored,
        Mutant::OwnValueFirst,
        Mutant::FirstAcceptedProposed,
        Mutant::AcceptLeavesPromise,
    ] {
        let found = explore(proposers, Some(mutant));
        let disagree = found.outcomes.iter().any(|chosen| chosen.len() > 1);
        assert!(disagree, "{} is not found", mutant.name());
    }
}

// Goal: in whatever order the messages of three ballots arrive, only one value is chosen.
#[test]
fn no_order_of_paxos_chooses_two_values() {
    check_outcomes(TWO_PROPOSERS);
    check_outcomes(THREE_PROPOSERS);
}

// Goal: the search is strong enough to find known bugs.
#[test]
fn orders_find_paxos_bugs() {
    find_bugs(TWO_PROPOSERS);
    find_bugs(THREE_PROPOSERS);
}
