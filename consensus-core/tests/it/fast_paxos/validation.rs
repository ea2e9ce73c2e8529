//! Tests that scripts do not cover: configurations, and contradicting records.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, Process, RecoverError, RoleId, Time, Token,
    fast_paxos::{
        ACCEPTOR, Ballot, Builder, Config, ConfigError, LEARNER, Message, PROPOSER, Proposal,
        Quorums, Record, Role, Round,
    },
    paxos,
};

use crate::{runner::id, single_decree::check_two_callers_may_wait};

fn acceptors(count: u64) -> Members {
    Members::new((1..=count).map(id)).expect("there are some")
}

fn builder() -> Builder {
    Config::builder(id(1), GroupId(1), acceptors(3))
}

fn recover(seat: RoleId, records: &[Record]) -> Result<Role, RecoverError> {
    let config = builder().build().expect("the defaults fit");
    let records = (1..).map(Token).zip(records.iter().cloned());
    Role::recover((config, seat), Time::ZERO, records)
}

fn ballot(round: u64, node: u64) -> Ballot {
    Ballot { round: paxos::Round(round), node: id(node) }
}

fn proposal(round: Round, value: &'static [u8]) -> Proposal {
    Proposal { round, value: Bytes::from_static(value) }
}

// Goal: an invalid configuration is refused, and the error explains what would be valid.
#[test]
fn configurations_are_valid() {
    assert!(builder().build().is_ok());
    let stranger = Config::builder(id(9), GroupId(1), acceptors(3));
    let refused = ConfigError::from(paxos::ConfigError::NotAMember { id: id(9) });
    assert_eq!(stranger.clone().build(), Err(refused));
    assert!(stranger.learners(Members::new([id(9)]).expect("one")).build().is_ok());
    let none = builder().waiting_max(0).build();
    assert_eq!(none, Err(paxos::ConfigError::ZeroBound.into()));
    for retry in [Duration::ZERO, Duration::from_secs(6)] {
        let pause_max = Duration::from_secs(5);
        let refused = builder().retry(retry).build();
        assert_eq!(refused, Err(paxos::ConfigError::Retry { retry, pause_max }.into()));
    }
    let others = builder().quorums(Quorums::usual(&acceptors(7))).build();
    let refused = paxos::ConfigError::QuorumsOfOthers { prepare: 4, accept: 4, acceptors: 3 };
    assert_eq!(others, Err(refused.into()));
}

// Goal: FPX-P01, fast quorums are refused if two of them and a prepare quorum may have no acceptor
// in common: three of five, two of three, and quorums of another set of acceptors.
#[test]
fn fast_quorums_that_do_not_intersect_are_refused() {
    for (count, fast) in [(5, 3), (3, 2), (7, 5)] {
        let acceptors = acceptors(count);
        let classic = paxos::Quorums::majorities(&acceptors);
        let prepare = classic.prepare();
        let all = count as usize;
        let refused = ConfigError::FastQuorumsApart { prepare, fast, acceptors: all };
        assert_eq!(Quorums::new(&acceptors, classic, fast), Err(refused.clone()));
        let told = format!("{prepare} + 2 x {fast} must be more than 2 x {count}");
        assert!(refused.to_string().contains(&told), "{refused}");
        assert!(Quorums::new(&acceptors, classic, fast + 1).is_ok());
        let size = ConfigError::FastQuorumSize { fast: all + 1, acceptors: all };
        assert_eq!(Quorums::new(&acceptors, classic, all + 1), Err(size));
    }
    // With four acceptors instead of three, the classic quorums are still valid, but the fast ones
    // are not.
    let classic = paxos::Quorums::new(&acceptors(3), 3, 2).expect("they meet");
    let of_three = Quorums::fewest(&acceptors(3), classic).expect("they meet");
    let of_four = Config::builder(id(1), GroupId(1), acceptors(4)).quorums(of_three).build();
    let refused = ConfigError::FastQuorumsApart { prepare: 3, fast: 2, acceptors: 4 };
    assert_eq!(of_four, Err(refused));
}

// Goal: records are refused if they contradict each other or belong to another role.
#[test]
fn contradicting_records_are_refused() {
    let (early, late) = (ballot(2, 1), ballot(3, 1));
    let fast = Round::fast(early);
    let classic = Round::classic(early);
    let all = [
        Record::Round(paxos::Round(1)),
        Record::Promised(early),
        Record::Voted(proposal(fast, b"x")),
        Record::Chosen(proposal(fast, b"x")),
    ];
    for record in &all {
        let taken = Role::SEATS.map(|seat| recover(seat, std::slice::from_ref(record)).is_ok());
        let seat = match record {
            Record::Round(_) => PROPOSER,
            Record::Promised(_) | Record::Voted(_) => ACCEPTOR,
            Record::Chosen(_) => LEARNER,
        };
        assert_eq!(taken, Role::SEATS.map(|candidate| candidate == seat), "{record:?}");
    }
    let voted = |round, value| Record::Voted(proposal(round, value));
    assert!(recover(ACCEPTOR, &[voted(fast, b"x"), voted(classic, b"y")]).is_ok());
    let round = |round| Record::Round(paxos::Round(round));
    let chosen = Record::Chosen(proposal(fast, b"x"));
    for (seat, records) in [
        (PROPOSER, [round(2), round(2)]),
        (ACCEPTOR, [Record::Promised(late), Record::Promised(early)]),
        (ACCEPTOR, [Record::Promised(early), voted(Round::fast(ballot(1, 1)), b"x")]),
        (ACCEPTOR, [Record::Promised(late), voted(classic, b"x")]),
        (ACCEPTOR, [voted(fast, b"x"), voted(fast, b"y")]),
        (ACCEPTOR, [voted(classic, b"x"), voted(fast, b"y")]),
        (LEARNER, [chosen.clone(), chosen]),
    ] {
        let refused = recover(seat, &records);
        let is_second = matches!(refused, Err(RecoverError::Contradiction { token: 2, .. }));
        assert!(is_second, "{records:?}");
    }
}

// Goal: the number of callers that wait at a proposer is limited. Further callers are refused at
// once.
#[test]
fn waiting_callers_are_limited() {
    let config = builder().waiting_max(2).build().expect("it fits");
    let role = Role::recover((config, PROPOSER), Time::ZERO, []).expect("nothing is wrong");
    let chosen = Message::Chosen { proposal: proposal(Round::fast(ballot(1, 1)), b"x") };
    check_two_callers_may_wait(role, chosen);
}
