//! The rules of views, and those that let replicas forget the marks of deletes and closed writers.
//! Random runs seldom depend on them.

use consensus_core::eventual::{Action, Failure, Input, Level, Machine, Request};

use crate::cluster::{Cart, Cluster, Command::*, command, id, request};

/// The ticks in which a cluster without faults has ended all rounds that it needs.
pub(crate) const ALL_ROUNDS: u32 = 600;

fn round(cluster: &Cluster) -> u64 {
    cluster.replicas[&1].status().round
}

// Goal: a write that no replica had when the rounds looked for it does not appear afterwards.
// Method: a node sends a write and crashes before it is durable. The message arrives rounds later.
#[test]
fn late_message_is_dropped() {
    let mut cluster = Cluster::with_rounds();
    let disk = cluster.disks[&1].clone();
    cluster.isolated = [1].into();
    cluster.write(1, Put(7));
    let late = std::mem::take(&mut cluster.lost);
    cluster.disks.insert(1, disk);
    cluster.start(1, Machine::of::<Cart>());
    cluster.isolated.clear();
    cluster.write(2, Put(1));
    cluster.run(ALL_ROUNDS);
    assert!(round(&cluster) >= 2 && !late.is_empty());
    cluster.inputs.extend(late);
    cluster.heal();
    assert_eq!(cluster.items(2), [1]);
}

// Goal: rounds stop while two replicas cannot pull from each other, although they have done so in
// an earlier round.
#[test]
fn round_needs_its_own_pulls() {
    let mut cluster = Cluster::with_rounds();
    cluster.run(ALL_ROUNDS);
    let before = round(&cluster);
    cluster.cut_link = [2, 3].into();
    cluster.write(2, Put(1));
    cluster.run(ALL_ROUNDS);
    assert_eq!(round(&cluster), before + 1, "only the round that all had finished ends");
    cluster.cut_link.clear();
    cluster.run(ALL_ROUNDS);
    assert!(round(&cluster) > before + 1);
}

// Goal: a process whose writer was closed writes nothing more, since all its dots count as seen.
// Method: a node leaves the view and returns, without a restart.
#[test]
fn closed_writer_refuses_commands() {
    let mut cluster = Cluster::with_rounds();
    cluster.write(3, Put(1));
    for voters in [&[1, 2][..], &[1, 2, 3]] {
        cluster.members.voters = voters.iter().copied().map(id).collect();
        cluster.run(ALL_ROUNDS);
    }
    assert!(cluster.replicas[&3].status().is_replica);
    assert_eq!(cluster.call(3, request(command(Put(2)), Level::One)), Err(Failure::NoReplica));
    cluster.start(3, Machine::of::<Cart>());
    cluster.write(3, Put(3));
    cluster.heal();
    assert_eq!(cluster.items(1), [1, 3]);
}

// Goal: a caller that has seen a delete never sees the key again, even after the mark is gone.
// Method: a node starts from a disk that it had before the delete.
#[test]
fn token_outlives_the_mark() {
    let mut cluster = Cluster::with_rounds();
    cluster.write(1, Put(1));
    let disk = cluster.disks[&3].clone();
    cluster.call(1, request(Action::Delete, Level::All)).unwrap();
    cluster.run(ALL_ROUNDS);
    assert_eq!(cluster.replicas[&1].status().keys, 0, "the mark is gone");
    let query = request(Action::Query(vec![0xc0].into()), Level::One);
    let after = Some(cluster.call(1, query.clone()).unwrap().context);
    cluster.isolated = [3].into();
    cluster.disks.insert(3, disk);
    cluster.start(3, Machine::of::<Cart>());
    assert_eq!(cluster.items(3), [1]);
    assert_eq!(cluster.call(3, Request { after, ..query }), Err(Failure::Behind));
}

// Goal: a node whose log has not reached the removal of a peer does not bring that peer back.
// Method: node 3 is removed, and node 1 restarts. That has the new view, but reads its log from the
// beginning.
#[test]
fn removed_node_stays_out() {
    let mut cluster = Cluster::with_rounds();
    let founders = cluster.members.clone();
    cluster.members.voters = [1, 2].map(id).into();
    cluster.run(ALL_ROUNDS);

    cluster.lagging = [1].into();
    cluster.start(1, Machine::of::<Cart>());
    cluster.inputs.push_back((1, Input::Metadata(Box::default(), founders)));
    cluster.run(ALL_ROUNDS);
    assert_eq!(cluster.replicas[&2].status().voters, [1, 2].map(id));
}
