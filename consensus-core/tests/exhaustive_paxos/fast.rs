//! Fast Paxos with four acceptors, two conflicting values and two coordinators. The quorums are the
//! smallest valid ones: three acceptors for promises, two for votes in a classic round, three for
//! votes in a fast round.
//!
//! The first coordinator owns the fast round that is open from the start. It detects collisions,
//! continues in its classic round, and may give up the fast round once, when its timer fires. The
//! second coordinator starts a ballot at any time, as for a read. If it finds no value, it opens
//! the fast round of that ballot, and it recovers from collisions there, too.

use std::{collections::BTreeSet, hash::Hasher};

use bytes::Bytes;
use consensus_core::{
    GroupId, Input, Members, Process, RoleId, Ticket, Time,
    fast_paxos::{
        ACCEPTOR, Config, Control, Kind, Message, Mutant, PROPOSER, Quorums, Role, Round,
    },
    paxos,
};

use crate::search::{self, Found, Part, Party, id};

const ACCEPTORS: u64 = 4;
const PREPARE: usize = 3;
const ACCEPT: usize = 2;
const FAST: usize = 3;

impl Party for Role {
    type Round = Round;

    fn fingerprint(&self, out: &mut impl Hasher) {
        Self::fingerprint(self, out);
    }

    fn vote(message: &Message) -> Option<(Round, &Bytes)> {
        match message {
            Message::Accepted { proposal } => Some((proposal.round, &proposal.value)),
            _ => None,
        }
    }

    fn claim(message: &Message) -> Option<&Bytes> {
        match message {
            Message::Chosen { proposal } => Some(&proposal.value),
            _ => None,
        }
    }

    fn needed(round: &Round) -> u32 {
        match round.kind {
            Kind::Fast => FAST as u32,
            Kind::Classic => ACCEPT as u32,
        }
    }

    /// A refused role does nothing more here.
    fn is_left_out(message: &Message) -> bool {
        matches!(message, Message::Nack { .. })
    }

    /// The coordinator gives up a fast round that takes too long.
    fn gives_up(&self) -> Option<Option<Message>> {
        let is_open = matches!(self, Self::Proposer(proposer) if proposer.phase().0 == "open");
        is_open.then_some(None)
    }
}

fn part(node: u64, seat: RoleId, ticks: u32, bug: Option<Mutant>) -> Part<Role> {
    let acceptors = Members::new((1..=ACCEPTORS).map(id)).expect("there are some");
    let classic = paxos::Quorums::new(&acceptors, PREPARE, ACCEPT).expect("they meet");
    let quorums = Quorums::new(&acceptors, classic, FAST).expect("they meet");
    let mut builder = Config::builder(id(node), GroupId(1), acceptors).quorums(quorums);
    if let Some(mutant) = bug {
        builder = builder.mutant(mutant);
    }
    let config = (builder.build().expect("the values fit"), seat);
    let role = Role::recover(config, Time::ZERO, []).expect("nothing is wrong with nothing");
    Part::new(role, id(node), seat, ticks)
}

/// Explores two proposers with different values in the first fast round. With `takes_over`, the
/// second coordinator starts a ballot.
fn explore(takes_over: bool, bug: Option<Mutant>) -> Found {
    let mut first = part(1, PROPOSER, 1, bug);
    let mut second = part(2, PROPOSER, 0, bug);
    let acceptors = (1..=ACCEPTORS).map(|node| part(node, ACCEPTOR, 0, bug));
    let mut letters = first.submit(b"x");
    letters.extend(second.submit(b"y"));
    if takes_over {
        letters.extend(second.step(Input::Control(Control::Read(vec![Ticket(2)]))));
    }
    search::explore([first, second].into_iter().chain(acceptors).collect(), letters)
}

// Goal: in whatever order the messages of two fast and two classic rounds arrive (one of each in
// a short search), only one value is chosen, and no message reports another one as chosen. Each of
// the two values is chosen in some order.
#[test]
fn no_order_of_fast_paxos_chooses_two_values() {
    let takes_over = option_env!("LONG_SEARCHES").is_some();
    let found = explore(takes_over, None);
    eprintln!("Fast Paxos, taken over: {takes_over}: {} states", found.states);
    assert_eq!(found.broken, None);
    let any = [&b"x"[..], b"y"].map(|value| BTreeSet::from([Bytes::from_static(value)]));
    assert_eq!(found.outcomes, any.into_iter().chain([BTreeSet::new()]).collect());
}

// Goal: the search is strong enough to find known bugs that may cause two values to be chosen.
// Method: a failed assertion of the protocol also counts as found.
#[test]
fn orders_find_fast_paxos_bugs() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let all = [
        Mutant::VotesAgain,
        Mutant::OwnValueFirst,
        Mutant::FastVoteBinds,
        Mutant::AnyThoughChoosable,
    ];
    // The other bugs are found only after a million states or more.
    let count = if option_env!("LONG_SEARCHES").is_none() { 1 } else { all.len() };
    for mutant in all.into_iter().take(count) {
        let search = || explore(true, Some(mutant));
        let found = catch_unwind(AssertUnwindSafe(search));
        let is_found = found.as_ref().map_or(true, |found| found.broken.is_some());
        let how = found.map(|found| (found.broken, found.states));
        eprintln!("{}: {how:?}", mutant.name());
        assert!(is_found, "{} is not found", mutant.name());
    }
}
