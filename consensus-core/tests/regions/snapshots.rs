//! The snapshots of a simulated replica. Each is durable at once.

use consensus_core::{
    GroupId,
    journal::MemoryDisk,
    replica::{AnyReplica, AnyState},
    snapshot::{CHUNK_BYTES_MAX, Cut, Draft, Manifest, Order, Reader, Report, Saved, Store},
};

use crate::list::STATE;

pub(crate) struct Snapshots(GroupId, Store<MemoryDisk>);

impl Snapshots {
    pub(crate) fn new(group: GroupId) -> Self {
        Self(group, Store::open(MemoryDisk::new(), group).unwrap().0)
    }

    fn with_disk<T>(&mut self, work: impl FnOnce(&mut MemoryDisk) -> T) -> T {
        let mut disk = std::mem::replace(self, Self::new(self.0)).1.into_disk();
        let result = work(&mut disk);
        self.1 = Store::open(disk, self.0).unwrap().0;
        result
    }

    pub(crate) fn saved(&self) -> Vec<Saved> {
        self.1.manifests().map(Saved::from).collect()
    }

    pub(crate) fn save(&mut self, cut: Cut, replica: &AnyReplica) -> Report {
        let group = self.0;
        let manifest = self.with_disk(|disk| {
            Draft::begin(disk, group, cut, CHUNK_BYTES_MAX)?
                .save_within::<dyn AnyState>(replica, || u64::MAX)
        });
        Report::Saved(Saved::from(&manifest.unwrap()))
    }

    pub(crate) fn load(&mut self, is_wanted: impl Fn(&Manifest) -> bool) -> Box<AnyReplica> {
        let manifest = self.1.manifests().find(|manifest| is_wanted(manifest)).unwrap().clone();
        let mut replica = STATE.replica(self.0);
        self.with_disk(|disk| Reader::new(disk, manifest).load(&mut replica)).unwrap();
        replica
    }

    pub(crate) fn carry_out(&mut self, order: Order) -> Option<Report> {
        match order {
            Order::Fetch { to, snapshot, part } => Some(Report::Fetched {
                to,
                snapshot,
                part,
                bytes: self.1.part(snapshot, part).ok(),
            }),
            Order::Store { from, snapshot, part, bytes } => {
                let received = self.1.receive(snapshot, part, &bytes).unwrap();
                Some(Report::Stored { from, snapshot, next: received.next, whole: received.whole })
            }
            Order::Prune { .. } | Order::Take(_) | Order::Restore(_) | Order::Decline => None,
        }
    }
}
