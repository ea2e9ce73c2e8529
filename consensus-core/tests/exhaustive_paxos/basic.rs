//! Basic Paxos with three acceptors and two proposers. The first proposer may give up and start
//! again, so there are three ballots.

use std::{collections::BTreeSet, hash::Hasher};

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, NodeId, Process, RoleId, Time,
    paxos::{ACCEPTOR, Ballot, Config, Message, PROPOSER, Role},
};

use crate::search::{Found, Part, Party, Scene, Search};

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

fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("it is positive")
}

fn part(node: u64, seat: RoleId, ticks: u32, bug: Bug) -> Part<Role> {
    let acceptors = Members::new((1..=ACCEPTORS).map(id)).expect("there are some");
    let config = bug.put(Config::builder(id(node), GroupId(1), acceptors)).build();
    let config = (config.expect("the values fit"), seat);
    let role = Role::recover(config, Time::ZERO, []).expect("nothing is wrong with nothing");
    Part::new(role, id(node), seat, ticks)
}

/// The known bug that is enabled, if any.
#[derive(Clone, Copy, Default)]
struct Bug {
    #[cfg(feature = "mutants")]
    put_back: Option<consensus_core::paxos::Mutant>,
}

impl Bug {
    fn put(self, builder: consensus_core::paxos::Builder) -> consensus_core::paxos::Builder {
        #[cfg(feature = "mutants")]
        if let Some(mutant) = self.put_back {
            return builder.mutant(mutant);
        }
        builder
    }
}

/// Explores two proposers with different values. The first one may start again `again` times.
fn explore(again: u32, bug: Bug) -> Found {
    let mut first = part(1, PROPOSER, again, bug);
    let mut second = part(2, PROPOSER, 0, bug);
    let mut letters = first.submit(b"x");
    letters.extend(second.submit(b"y"));
    let acceptors = (1..=ACCEPTORS).map(|node| part(node, ACCEPTOR, 0, bug)).collect();
    Search::explore(Scene { proposers: vec![first, second], acceptors, letters })
}

// Goal: in whatever order the messages of three ballots arrive, only one value is chosen. Each of
// the two values is chosen in some order.
#[test]
fn no_order_of_paxos_chooses_two_values() {
    let found = explore(1, Bug::default());
    eprintln!("Paxos, 3 ballots: {} states", found.states);
    assert_eq!(found.broken, None);
    let any = [&b"x"[..], b"y"].map(|value| BTreeSet::from([Bytes::from_static(value)]));
    assert_eq!(found.outcomes, any.into_iter().chain([BTreeSet::new()]).collect());
}

// Goal: the search is strong enough to find known bugs that may cause two values to be chosen.
#[cfg(feature = "mutants")]
#[test]
fn orders_find_paxos_bugs() {
    use consensus_core::paxos::Mutant;
    for mutant in [
        Mutant::PromiseIgnored,
        Mutant::OwnValueFirst,
        Mutant::FirstAcceptedProposed,
        Mutant::AcceptLeavesPromise,
    ] {
        let found = explore(1, Bug { put_back: Some(mutant) });
        assert!(found.broken.is_some(), "{} is not found", mutant.name());
    }
}
