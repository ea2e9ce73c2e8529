//! The rules of Paxos Commit, each with a single role, and what a transaction costs.

use std::time::Duration;

use consensus_core::{
    Input, Time,
    atomic_commit::{
        Control, Decision, Vote,
        paxos_commit::{ACCEPTOR, Accepted, LEADER, Message, PARTICIPANT, Role, Votes},
    },
    paxos::{Ballot, Round},
};

use crate::{
    cluster::Cluster,
    host::{Event, Host},
    protocol::{Protocol as _, Setup, id},
};

/// Two participants and three acceptors. The transaction begins at the first node.
fn setup() -> Setup {
    let participants = vec![1, 2];
    let acceptors = vec![1, 2, 3];
    Setup::new(1, participants, acceptors)
}

fn ballot(round: u64, node: u64) -> Ballot {
    Ballot { round: Round(round), node: id(node) }
}

fn votes(first: Vote, second: Vote) -> Votes {
    Votes::from([(id(1), first), (id(2), second)])
}

fn accepted(ballot: Option<Ballot>, votes: Votes) -> Option<Accepted> {
    Some(Accepted { ballot, votes })
}

/// Returns a participant that was asked to vote.
fn participant() -> Host<Role> {
    let mut participant = Host::new(id(2), PARTICIPANT, &setup());
    participant.receive(1, Message::Prepare { transaction: setup().transaction() });
    participant
}

fn vote(vote: Vote) -> Input<Role> {
    Input::Control(Control::Vote(vote))
}

/// Returns the leader of the first node, which has begun the transaction.
fn coordinator() -> Host<Role> {
    let mut leader = Host::new(id(1), LEADER, &setup());
    let sent = leader.sent(Time::ZERO, setup().begin());
    assert_eq!(sent.concat().len(), 2, "it asks both participants");
    leader
}

/// Returns a leader that has started its first ballot.
fn successor() -> Host<Role> {
    let mut leader = Host::new(id(3), LEADER, &setup());
    leader.receive(1, Message::Ask { transaction: setup().transaction() });
    leader
}

/// Returns the votes that a leader proposes after two acceptors have promised.
fn proposed(first: Option<Accepted>, second: Option<Accepted>) -> Option<Votes> {
    let mut leader = successor();
    let ballot = ballot(1, 3);
    assert_eq!(leader.receive(1, Message::Phase1b { ballot, accepted: first }), []);
    let sent = leader.receive(2, Message::Phase1b { ballot, accepted: second });
    sent.into_iter().find_map(|message| match message {
        Message::Phase2a { votes, .. } => Some(votes),
        _ => None,
    })
}

// Goal: TPC-P03, a participant that has sent its vote remembers it after a crash.
#[test]
pub(crate) fn vote_survives_a_crash() {
    let [early, late] = participant().sent(Time::ZERO, vote(Vote::Prepared));
    assert_eq!((early.len(), late.len()), (0, 3), "the votes leave after the record is durable");
}

// Goal: PXC-P03, a participant sends the same vote after a restart, whatever its host says then.
#[test]
fn restarted_participant_votes_the_same() {
    let mut participant = participant();
    participant.sent(Time::ZERO, vote(Vote::Prepared));
    participant.restart(Time::ZERO, 0);
    participant.receive(1, Message::Prepare { transaction: setup().transaction() });
    participant.sent(Time::ZERO, vote(Vote::Aborted));
    let transaction = setup().transaction();
    let vote = Vote::Prepared;
    assert_eq!(participant.time_out(), vec![Message::Vote { transaction, vote }; 3]);
}

// Goal: TPC-P04, a participant that has acknowledged the decision remembers it after a crash.
#[test]
fn acknowledged_decision_survives_a_crash() {
    let mut participant = participant();
    participant.sent(Time::ZERO, vote(Vote::Prepared));
    let from = id(1);
    let message = Message::Decided { decision: Decision::Commit };
    let [early, late] = participant.sent(Time::ZERO, Input::Receive { from, message });
    assert_eq!((early, late), (vec![], vec![Message::Ack]));
}

// Goal: a participant that has not voted does not commit. It acknowledges the decision, since it
// has forgotten a transaction that has ended.
#[test]
fn participant_commits_only_what_it_has_prepared() {
    let mut participant = participant();
    let committed = Message::Decided { decision: Decision::Commit };
    assert_eq!(participant.receive(1, committed.clone()), [Message::Ack]);
    assert_eq!(participant.role.decision(), None);
    participant.sent(Time::ZERO, vote(Vote::Aborted));
    participant.receive(1, committed);
    assert_eq!(participant.role.decision(), None);
}

// Goal: PXC-P06, an acceptor that has reported votes remembers them after a crash. It reports the
// votes of all participants at once.
#[test]
fn reported_votes_survive_a_crash() {
    let mut acceptor = Host::<Role>::new(id(3), ACCEPTOR, &setup());
    let message = Message::Vote { transaction: setup().transaction(), vote: Vote::Prepared };
    assert_eq!(acceptor.receive(1, message.clone()), []);
    let [early, late] = acceptor.sent(Time::ZERO, Input::Receive { from: id(2), message });
    let both = Accepted { ballot: None, votes: votes(Vote::Prepared, Vote::Prepared) };
    assert_eq!((early, late), (vec![], vec![Message::Phase2b { accepted: both }]));
}

// Goal: PXC-P07, an acceptor that takes part in the ballot of a leader accepts no votes of ballot 0
// any more.
#[test]
pub(crate) fn late_vote_does_not_count() {
    let mut acceptor = Host::<Role>::new(id(3), ACCEPTOR, &setup());
    let transaction = setup().transaction();
    let vote = Vote::Aborted;
    acceptor
        .receive(2, Message::Phase1a { ballot: ballot(1, 2), transaction: transaction.clone() });
    assert_eq!(acceptor.receive(1, Message::Vote { transaction, vote }), []);
}

// Goal: votes that an acceptor has received, but not accepted yet, are not lost when a leader takes
// over.
#[test]
fn received_votes_are_reported_to_the_next_leader() {
    let mut acceptor = Host::<Role>::new(id(3), ACCEPTOR, &setup());
    let transaction = setup().transaction();
    let ballot = ballot(1, 2);
    let vote = Message::Vote { transaction: transaction.clone(), vote: Vote::Prepared };
    acceptor.receive(1, vote);
    let accepted = accepted(None, Votes::from([(id(1), Vote::Prepared)]));
    let sent = acceptor.receive(2, Message::Phase1a { ballot, transaction });
    assert_eq!(sent, [Message::Phase1b { ballot, accepted }]);
}

// Goal: PXC-P08, a leader uses each ballot only once, also if it crashes before its disk writes.
#[test]
fn restarted_leader_uses_a_new_ballot() {
    let mut leader = Host::<Role>::new(id(3), LEADER, &setup());
    let ask = Message::Ask { transaction: setup().transaction() };
    let from = id(1);
    let message = ask.clone();
    let [early, late] = leader.sent(Time::ZERO, Input::Receive { from, message });
    assert_eq!((early.len(), late.len()), (0, 3));
    leader.restart(Time::ZERO, 0);
    let ballot = ballot(2, 3);
    let transaction = setup().transaction();
    assert_eq!(leader.receive(1, ask), vec![Message::Phase1a { ballot, transaction }; 3]);
}

// Goal: PXC-P02, one of three acceptors does not decide, two do.
#[test]
fn minority_of_acceptors_decides_nothing() {
    let mut leader = coordinator();
    let votes = votes(Vote::Prepared, Vote::Prepared);
    let report = Message::Phase2b { accepted: Accepted { ballot: None, votes } };
    assert_eq!(leader.receive(2, report.clone()), []);
    let decided = Message::Decided { decision: Decision::Commit };
    assert_eq!(leader.receive(3, report), vec![decided; 2]);
}

// Goal: PXC-P02, an acceptor counts once, however often its answer arrives.
#[test]
fn repeated_report_counts_once() {
    let mut leader = coordinator();
    let votes = votes(Vote::Prepared, Vote::Prepared);
    let report = Message::Phase2b { accepted: Accepted { ballot: None, votes } };
    for _ in 0..3 {
        assert_eq!(leader.receive(2, report.clone()), []);
    }
}

// Goal: PXC-P01, a leader proposes votes only after a majority has promised. One acceptor may have
// missed the votes.
#[test]
fn leader_asks_a_majority() {
    let prepared = votes(Vote::Prepared, Vote::Prepared);
    assert_eq!(proposed(None, accepted(None, prepared.clone())), Some(prepared));
}

// Goal: PXC-P01, a leader that takes over finds that all participants are prepared.
#[test]
pub(crate) fn next_leader_finds_the_votes() {
    let prepared = votes(Vote::Prepared, Vote::Prepared);
    assert_eq!(proposed(accepted(None, prepared.clone()), None), Some(prepared));
}

// Goal: PXC-P01, of several accepted votes the one with the highest ballot may be chosen.
#[test]
fn vote_of_the_highest_ballot_counts() {
    let first = accepted(None, votes(Vote::Prepared, Vote::Prepared));
    let later = votes(Vote::Prepared, Vote::Aborted);
    assert_eq!(proposed(first, accepted(Some(ballot(1, 2)), later.clone())), Some(later));
}

// Goal: PXC-P05, a leader does not invent the vote of a participant.
#[test]
fn missing_vote_aborts() {
    let one = Votes::from([(id(1), Vote::Prepared)]);
    assert_eq!(proposed(accepted(None, one), None), Some(votes(Vote::Prepared, Vote::Aborted)));
}

// Goal: PXC-P04, the acceptors forget the votes only after all participants know the decision.
#[test]
fn votes_are_kept_until_all_know_the_decision() {
    let mut leader = coordinator();
    let votes = votes(Vote::Prepared, Vote::Prepared);
    let report = Message::Phase2b { accepted: Accepted { ballot: None, votes } };
    leader.receive(2, report.clone());
    let forget = Message::Forget { decision: Decision::Commit };
    assert!(!leader.receive(3, report).contains(&forget));
    assert_eq!(leader.receive(2, Message::Ack), []);
    assert_eq!(leader.receive(1, Message::Ack), vec![forget; 3]);
}

// Goal: an acceptor that waits too long asks the coordinator, and then one leader after the other.
#[test]
fn acceptor_asks_one_leader_after_the_other() {
    let mut acceptor = Host::<Role>::new(id(3), ACCEPTOR, &Setup { coordinator: 2, ..setup() });
    let transaction = Setup { coordinator: 2, ..setup() }.transaction();
    acceptor.receive(1, Message::Vote { transaction, vote: Vote::Prepared });
    let asked = (1..=4).flat_map(|minute| {
        let now = Time::ZERO + Duration::from_secs(60 * minute);
        acceptor.step(now, Input::Tick, usize::MAX)
    });
    let asked = asked.map(|event| match event {
        Event::Sent(to, Message::Ask { .. }) => to.node.number(),
        other => panic!("it does not ask: {other:?}"),
    });
    assert_eq!(asked.collect::<Vec<_>>(), [2, 1, 3, 2]);
}

/// Counts the messages between nodes, and the forced writes of each node.
fn costs(participants: Vec<u64>, acceptors: Vec<u64>) -> (usize, Vec<usize>) {
    let setup = Setup::new(1, participants, acceptors);
    let mut cluster = Cluster::<Role>::new(setup);
    cluster.begin();
    cluster.settle_until(|_| false);
    assert_eq!(cluster.answer, Some(Decision::Commit));
    assert!(cluster.has_ended());
    let forced = cluster.setup.nodes().map(|node| {
        let hosts = cluster.hosts.iter().filter(|host| host.node == node);
        hosts.map(|host| host.forced.len()).sum()
    });
    (cluster.sent, forced.collect())
}

// Goal: with one acceptor, on the node of the coordinator, Paxos Commit costs the same as two-phase
// commit: for each participant the messages Prepare, Vote, Decided and Ack, and two forced writes;
// for the coordinator one forced write.
#[test]
fn one_acceptor_costs_the_same_as_two_phase_commit() {
    assert_eq!(costs(vec![2, 3, 4], vec![1]), (4 * 3, vec![1, 2, 2, 2]));
}

// Goal: the costs with three acceptors are as documented: each vote goes to all acceptors. Each of
// them answers once, with one forced write, and learns when it may forget the votes.
#[test]
fn costs_of_three_acceptors_are_as_documented() {
    let participants = 3;
    let others = 2;
    let messages = 4 * participants + others * participants + 2 * others;
    assert_eq!(costs(vec![4, 5, 6], vec![1, 2, 3]), (messages, vec![1, 1, 1, 2, 2, 2]));
}
