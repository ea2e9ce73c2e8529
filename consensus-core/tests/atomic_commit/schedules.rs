//! Schedules of faults that tell the protocols apart.

use std::time::Duration;

use consensus_core::{
    NodeId,
    atomic_commit::{
        Decision, paxos_commit,
        three_phase::{self, Termination},
    },
};

use crate::{
    cluster::Cluster,
    protocol::{Protocol, Setup, id},
};

/// Longer than all timeouts together.
const LONG: Duration = Duration::from_secs(30);

/// Three participants, and a coordinator on a node of its own. The participants' nodes also have
/// the acceptors of Paxos Commit.
fn cluster<P: Protocol>(termination: Termination) -> Cluster<P> {
    let participants = vec![1, 2, 3];
    let acceptors = vec![1, 2, 3];
    Cluster::new(Setup { coordinator: 4, participants, acceptors, termination })
}

/// Returns the decisions of the three participants.
fn decisions<P: Protocol>(cluster: &Cluster<P>) -> [Option<Decision>; 3] {
    [1, 2, 3].map(|node| cluster.decisions.get(&id(node)).copied())
}

/// Lets all participants vote, and lets the messages of the coordinator reach only these nodes from
/// then on.
fn vote_and_cut<P: Protocol>(cluster: &mut Cluster<P>, reached: &[u64]) {
    cluster.begin();
    cluster.settle_until(|cluster| cluster.votes.len() == 3);
    let lost = (1..=3).filter(|node| !reached.contains(node));
    cluster.cut.extend(lost.map(|node| (id(4), id(node))));
}

/// The coordinator fails after all participants have voted, and before it has answered.
fn coordinator_fails<P: Protocol>(termination: Termination) -> Cluster<P> {
    let mut cluster = cluster(termination);
    vote_and_cut(&mut cluster, &[]);
    cluster.settle_until(|_| false);
    cluster.crash(id(4), 0);
    cluster.pass(LONG);
    cluster
}

// Goal: (a) without the coordinator the participants finish. With three-phase commit they abort if
// it has only asked for the votes, with both terminations. With Paxos Commit they commit, since the
// acceptors have the votes.
#[test]
fn participants_finish_without_the_coordinator() {
    let aborted = [Some(Decision::Abort); 3];
    for termination in [Termination::Quorum, Termination::TextbookUnsafe] {
        assert_eq!(decisions(&coordinator_fails::<three_phase::Role>(termination)), aborted);
    }
    let committed = [Some(Decision::Commit); 3];
    let cluster = coordinator_fails::<paxos_commit::Role>(Termination::Quorum);
    assert_eq!(decisions(&cluster), committed);
}

// Goal: (a) the participants commit if all are pre-committed when the coordinator fails.
#[test]
fn pre_committed_participants_commit_without_the_coordinator() {
    for termination in [Termination::Quorum, Termination::TextbookUnsafe] {
        let mut cluster = cluster::<three_phase::Role>(termination);
        cluster.begin();
        let is_pre_committed =
            |cluster: &Cluster<three_phase::Role>| pre_committed(cluster).count() == 3;
        cluster.settle_until(is_pre_committed);
        cluster.crash(id(4), 0);
        cluster.pass(LONG);
        assert_eq!(decisions(&cluster), [Some(Decision::Commit); 3], "{termination:?}");
    }
}

/// Returns the participants in the state p.
fn pre_committed(cluster: &Cluster<three_phase::Role>) -> impl Iterator<Item = NodeId> {
    cluster.hosts.iter().filter_map(|host| match &host.role {
        three_phase::Role::Participant(participant) => {
            let state = participant.state();
            matches!(state, three_phase::State::PreCommitted { .. }).then_some(host.node)
        }
        three_phase::Role::Coordinator(_) => None,
    })
}

/// All participants have voted to commit. The next message of the coordinator reaches only the
/// first of them. Then the coordinator fails, and the network splits into {1} and {2, 3}. Returns
/// the decisions before the network is whole again, and those after.
fn split<P: Protocol>(termination: Termination) -> [[Option<Decision>; 3]; 2] {
    let mut cluster = cluster::<P>(termination);
    vote_and_cut(&mut cluster, &[1]);
    cluster.settle_until(|_| false);
    cluster.crash(id(4), 0);
    cluster.split([&[id(1)], &[id(2), id(3)]]);
    cluster.pass(LONG);
    let before = decisions(&cluster);
    cluster.cut.clear();
    cluster.pass(LONG);
    [before, decisions(&cluster)]
}

// Goal: (b) 3PC-P01, when the network splits, the textbook's timeouts split the transaction. With
// quorums and with Paxos Commit the majority decides, and the other participant follows.
#[test]
fn only_the_textbook_splits_the_transaction() {
    let (commit, abort) = (Some(Decision::Commit), Some(Decision::Abort));
    let textbook = split::<three_phase::Role>(Termination::TextbookUnsafe);
    assert_eq!(textbook, [[commit, abort, abort]; 2]);
    let quorum = split::<three_phase::Role>(Termination::Quorum);
    assert_eq!(quorum, [[None, abort, abort], [abort; 3]]);
    let paxos_commit = split::<paxos_commit::Role>(Termination::Quorum);
    assert_eq!(paxos_commit, [[commit; 3]; 2]);
}

/// The third participant is suspended after its vote, while the others go on. When it resumes, its
/// timers fire before it receives the messages that have arrived meanwhile.
fn slow_participant<P: Protocol>(termination: Termination) -> [Option<Decision>; 3] {
    let mut cluster = cluster::<P>(termination);
    vote_and_cut(&mut cluster, &[1, 2, 3]);
    let has_sent = |cluster: &Cluster<P>| !cluster.hosts.iter().any(|host| host.is_writing());
    cluster.settle_until(has_sent);
    cluster.suspended.insert(id(3));
    cluster.pass(LONG);
    cluster.suspended.clear();
    cluster.tick();
    cluster.pass(LONG);
    decisions(&cluster)
}

// Goal: (c) 3PC-P01, a participant that is slow, but not dead, decides differently with the
// textbook's timeouts. With quorums and with Paxos Commit it follows the others.
#[test]
fn slow_participant_follows_the_others_except_in_the_textbook() {
    let (commit, abort) = (Some(Decision::Commit), Some(Decision::Abort));
    let textbook = slow_participant::<three_phase::Role>(Termination::TextbookUnsafe);
    assert_eq!(textbook, [commit, commit, abort]);
    let quorum = slow_participant::<three_phase::Role>(Termination::Quorum);
    assert_eq!(quorum, [commit; 3]);
    assert_eq!(slow_participant::<paxos_commit::Role>(Termination::Quorum), [commit; 3]);
}

/// Only the first participant is pre-committed when the coordinator fails. It crashes, too, and
/// restarts when the others have decided.
fn crash_in_p(termination: Termination) -> [Option<Decision>; 3] {
    let mut cluster = cluster::<three_phase::Role>(termination);
    vote_and_cut(&mut cluster, &[1]);
    cluster.settle_until(|_| false);
    assert_eq!(pre_committed(&cluster).collect::<Vec<_>>(), [id(1)]);
    cluster.crash(id(4), 0);
    cluster.crash(id(1), 0);
    cluster.pass(LONG);
    cluster.restart(id(1));
    cluster.pass(LONG);
    decisions(&cluster)
}

// Goal: (d) a participant that crashed in the state p takes over the decision of the others when it
// restarts. With the textbook's timeouts it commits, although they have aborted.
#[test]
fn participant_that_crashed_in_p_takes_over_the_decision() {
    let (commit, abort) = (Some(Decision::Commit), Some(Decision::Abort));
    assert_eq!(crash_in_p(Termination::Quorum), [abort; 3]);
    assert_eq!(crash_in_p(Termination::TextbookUnsafe), [commit, abort, abort]);
}

// Goal: 3PC-P02, a coordinator that is suspended after the votes does no harm when it resumes.
#[test]
fn resumed_coordinator_does_no_harm() {
    let mut cluster = cluster::<three_phase::Role>(Termination::Quorum);
    vote_and_cut(&mut cluster, &[1, 2, 3]);
    cluster.suspended.insert(id(4));
    cluster.pass(LONG);
    assert_eq!(decisions(&cluster), [Some(Decision::Abort); 3]);
    cluster.suspended.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.answer, Some(Decision::Abort));
}
