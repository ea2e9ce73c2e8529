//! The rules of three-phase commit, each with a single role, and what a transaction costs.

use consensus_core::{
    Input, Time,
    atomic_commit::{
        Control, Decision, Vote,
        three_phase::{COORDINATOR, Message, PARTICIPANT, Role, State},
    },
    paxos::{Ballot, Round},
};

use crate::{
    cluster::Cluster,
    host::Host,
    protocol::{Setup, id},
};

const PRE_COMMITTED: State = State::PreCommitted { epoch: None };

/// Three participants. The transaction begins at the first node.
fn setup() -> Setup {
    let participants = vec![1, 2, 3];
    let acceptors = Vec::new();
    Setup::new(1, participants, acceptors)
}

fn epoch(round: u64, node: u64) -> Ballot {
    Ballot { round: Round(round), node: id(node) }
}

/// Returns a participant that was asked to vote.
fn participant() -> Host<Role> {
    let mut participant = Host::new(id(2), PARTICIPANT, &setup());
    participant.receive(1, Message::CanCommit { transaction: setup().transaction() });
    participant
}

fn vote(vote: Vote) -> Input<Role> {
    Input::Control(Control::Vote(vote))
}

/// Returns the first coordinator, which has asked for the votes.
fn coordinator() -> Host<Role> {
    let mut coordinator = Host::new(id(1), COORDINATOR, &setup());
    let sent = coordinator.sent(Time::ZERO, setup().begin());
    assert_eq!(sent.concat().len(), 3, "it asks all participants");
    coordinator
}

/// Returns a coordinator that asks the participants to elect it.
fn successor() -> Host<Role> {
    let mut coordinator = Host::new(id(3), COORDINATOR, &setup());
    coordinator.receive(3, Message::Ask { transaction: setup().transaction() });
    coordinator
}

/// Returns what an elected coordinator tries after two participants have sent their states.
fn attempted(first: State, second: State) -> Vec<Message> {
    let mut coordinator = successor();
    let epoch = Some(epoch(1, 3));
    assert_eq!(coordinator.receive(1, Message::StateReply { epoch, state: first }), []);
    coordinator.receive(2, Message::StateReply { epoch, state: second })
}

/// Returns the messages of a coordinator that tries to commit.
fn pre_commit() -> Vec<Message> {
    vec![Message::PreCommit { epoch: Some(epoch(1, 3)) }; 3]
}

/// Returns the messages of a coordinator that tries to abort.
fn pre_abort() -> Vec<Message> {
    vec![Message::PreAbort { epoch: epoch(1, 3), transaction: setup().transaction() }; 3]
}

// Goal: TPC-P03, a participant remembers after a crash what it has answered.
#[test]
pub(crate) fn answered_state_survives_a_crash() {
    let mut participant = participant();
    let [early, late] = participant.sent(Time::ZERO, vote(Vote::Prepared));
    assert_eq!((early, late), (vec![], vec![Message::Vote { vote: Vote::Prepared }]));
    let from = id(1);
    let message = Message::PreCommit { epoch: None };
    let [early, late] = participant.sent(Time::ZERO, Input::Receive { from, message });
    assert_eq!((early, late), (vec![], vec![Message::AckPre { state: PRE_COMMITTED }]));
    participant.restart(Time::ZERO, 0);
    let epoch = epoch(1, 3);
    let transaction = setup().transaction();
    let from = id(3);
    let message = Message::StateRequest { epoch, transaction };
    let [early, late] = participant.sent(Time::ZERO, Input::Receive { from, message });
    let reply = Message::StateReply { epoch: Some(epoch), state: PRE_COMMITTED };
    assert_eq!((early, late), (vec![], vec![reply]));
}

// Goal: 3PC-P02, a slow coordinator that resumes is ignored by participants that have elected
// another one.
#[test]
pub(crate) fn resumed_coordinator_is_ignored() {
    let mut participant = participant();
    participant.sent(Time::ZERO, vote(Vote::Prepared));
    let elected = epoch(1, 3);
    let transaction = setup().transaction();
    participant.receive(3, Message::StateRequest { epoch: elected, transaction });
    let sent = participant.receive(1, Message::PreCommit { epoch: None });
    assert_eq!(sent, [Message::Nack { epoch: None, elected }]);
}

// Goal: a participant that cannot commit decides at once, and answers every coordinator with that.
#[test]
fn participant_that_cannot_commit_aborts() {
    let mut participant = participant();
    let sent = participant.sent(Time::ZERO, vote(Vote::Aborted)).concat();
    assert_eq!(sent, [Message::Vote { vote: Vote::Aborted }]);
    let state = State::Decided(Decision::Abort);
    let transaction = setup().transaction();
    let sent = participant.receive(1, Message::CanCommit { transaction });
    assert_eq!(sent, [Message::StateReply { epoch: None, state }]);
}

// Goal: 3PC-P06, a coordinator does not commit without the vote of every participant.
#[test]
fn missing_vote_aborts() {
    let mut coordinator = coordinator();
    let prepared = Message::Vote { vote: Vote::Prepared };
    assert_eq!(coordinator.receive(1, prepared.clone()), []);
    assert_eq!(coordinator.receive(2, prepared), []);
    let epoch = epoch(1, 1);
    let transaction = setup().transaction();
    assert_eq!(coordinator.time_out(), vec![Message::StateRequest { epoch, transaction }; 3]);
}

// Goal: 3PC-P05, a coordinator uses each epoch only once, also if it crashes before its disk
// writes.
#[test]
fn restarted_coordinator_uses_a_new_epoch() {
    let mut coordinator = Host::<Role>::new(id(3), COORDINATOR, &setup());
    let ask = Message::Ask { transaction: setup().transaction() };
    let from = id(3);
    let message = ask.clone();
    let [early, late] = coordinator.sent(Time::ZERO, Input::Receive { from, message });
    assert_eq!((early.len(), late.len()), (0, 3));
    coordinator.restart(Time::ZERO, 0);
    let epoch = epoch(2, 3);
    let transaction = setup().transaction();
    assert_eq!(coordinator.receive(3, ask), vec![Message::StateRequest { epoch, transaction }; 3]);
}

// Goal: 3PC-P03, a coordinator needs the states of a majority. One participant may have missed the
// attempt to commit.
#[test]
fn coordinator_is_elected_by_a_majority() {
    assert_eq!(attempted(State::Waiting, PRE_COMMITTED), pre_commit());
}

// Goal: 3PC-P03, an elected coordinator continues an attempt to commit, which may have succeeded.
// Without one it aborts.
#[test]
pub(crate) fn next_coordinator_finds_the_attempt() {
    assert_eq!(attempted(PRE_COMMITTED, State::Waiting), pre_commit());
    assert_eq!(attempted(State::Waiting, State::Waiting), pre_abort());
}

// Goal: 3PC-P04, of several attempts only the latest can have succeeded.
#[test]
fn latest_attempt_counts() {
    let epoch = Ballot { round: Round(1), node: id(2) };
    assert_eq!(attempted(PRE_COMMITTED, State::PreAborted { epoch }), pre_abort());
    let later = State::PreCommitted { epoch: Some(Ballot { round: Round(2), ..epoch }) };
    assert_eq!(attempted(State::PreAborted { epoch }, later), pre_commit());
}

/// Returns a coordinator that tries to commit.
fn committing() -> Host<Role> {
    let mut coordinator = coordinator();
    for node in 1..=3 {
        coordinator.receive(node, Message::Vote { vote: Vote::Prepared });
    }
    coordinator
}

// Goal: 3PC-P07, one of three participants does not decide, two do.
#[test]
fn minority_of_participants_decides_nothing() {
    let mut coordinator = committing();
    let ack = Message::AckPre { state: PRE_COMMITTED };
    assert_eq!(coordinator.receive(1, ack.clone()), []);
    assert_eq!(coordinator.receive(3, ack), vec![Message::DoCommit; 3]);
}

// Goal: 3PC-P07, a participant counts once, however often its answer arrives.
#[test]
fn repeated_ack_counts_once() {
    let mut coordinator = committing();
    for _ in 0..3 {
        assert_eq!(coordinator.receive(1, Message::AckPre { state: PRE_COMMITTED }), []);
    }
}

// Goal: a commit costs what the documentation says: five messages for each participant, two forced
// writes for each participant, and none for the coordinator.
#[test]
fn costs_are_as_documented() {
    let mut cluster = Cluster::<Role>::new(Setup { coordinator: 9, ..setup() });
    cluster.begin();
    cluster.settle_until(|_| false);
    assert_eq!((cluster.answer, cluster.sent), (Some(Decision::Commit), 5 * 3));
    let forced = cluster.hosts.iter().map(|host| host.forced.len()).filter(|forced| *forced > 0);
    assert_eq!(forced.collect::<Vec<_>>(), [2, 2, 2]);
}
