//! Tests of the archive of snapshots, in which the test decides when a worker runs.

use std::{
    mem,
    sync::{Arc, Mutex},
};

use actix::Actor;
use consensus_core::{
    GroupId, Index, Members, NodeId,
    replica::AnyState,
    snapshot::{Cut, Draft, Manifest, Order, Report},
};

use super::{name_list::NameList, platform::paused};
use crate::{
    base::sync::lock,
    group::hosted::HostedType,
    storage::snapshots::{
        Archive, EraseBefore, OnRestored, Open, Reports, Restore, SnapshotFailure, SnapshotJob,
        SnapshotListener,
    },
    surroundings::{Job, Workers},
    testing::memory_cluster::shared_disk::snapshot_disks,
};

/// Keeps the indexes of the snapshots that the archive lists.
#[derive(Default)]
struct Listed(Mutex<Vec<u64>>);

impl Reports for Listed {
    fn report(&self, _: Report) {}
}

impl SnapshotListener for Listed {
    fn set_snapshots(&self, snapshots: Vec<Manifest>) {
        *lock(&self.0) = snapshots.iter().map(|manifest| manifest.cut.index.0).collect();
    }

    fn set_failure(&self, _: Option<SnapshotFailure>) {}

    fn is_readable_on(&self, _: NodeId) -> bool {
        true
    }
}

fn expect_replica() -> OnRestored {
    Box::new(|restored| assert_eq!(restored.err(), None, "the replica stops"))
}

// Goal: a snapshot is not pruned while a worker reads it, but afterwards.
// Method: the protocol has moved on to the newest of three snapshots. It orders the pruning before
// the worker of the start has run, and again before that of a restore has.
#[test]
fn snapshot_stays_while_it_is_read() {
    paused(async {
        let group = GroupId::named("names");
        let state = HostedType::of::<NameList>().state;
        let disks = snapshot_disks();
        let [first, second, _] = [1, 2, 3].map(|index| {
            let members = Members::new(NodeId::new(1)).unwrap();
            let cut = Cut { index: Index(index), term: 1, membership: members.into() };
            let draft = Draft::begin(disks(group).unwrap(), group, cut, 4 << 10).unwrap();
            draft.save_within::<dyn AnyState>(state.replica(group), || u64::MAX).unwrap()
        });
        let jobs = Arc::new(Mutex::new(Vec::<Job>::new()));
        let queue = Arc::clone(&jobs);
        let workers: Workers = Arc::new(move |job| lock(&queue).push(job));
        let run_jobs = || mem::take(&mut *lock(&jobs)).into_iter().for_each(|job| job());
        let archive = Archive::new(disks, workers).start();
        let prune = || archive.send(SnapshotJob(group, Order::Prune { used: Vec::new() }));

        let listed = Arc::new(Listed::default());
        archive.do_send(Open {
            group,
            name: "names".into(),
            keep: 1,
            state,
            reports: Arc::clone(&listed) as _,
            listener: Arc::clone(&listed) as _,
            cut: Some(first.cut),
            on_restored: expect_replica(),
            on_disk: None,
        });
        prune().await.unwrap();
        run_jobs();

        archive.do_send(Restore { group, snapshot: second.id(), on_restored: expect_replica() });
        prune().await.unwrap();
        assert_eq!(*lock(&listed.0), [2, 3]);
        run_jobs();

        // Nor does an erasure remove a snapshot from which a restart would begin.
        archive.do_send(SnapshotJob(group, Order::Prune { used: vec![second.id()] }));
        archive.send(EraseBefore(group, Index(3))).await.unwrap().unwrap();
        assert_eq!(*lock(&listed.0), [2, 3], "a snapshot in use is erased");

        prune().await.unwrap();
        assert_eq!(*lock(&listed.0), [3]);
    });
}
