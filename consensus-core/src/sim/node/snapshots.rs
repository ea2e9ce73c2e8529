//! How a host handles snapshots. It takes, keeps, sends and restores them, and may crash while it
//! does.

use super::{host::SnapshotJob, journal_disk::CrashKind, snapshot_disk::SnapshotReadError};
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Input, Status},
    },
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, incident::Incident},
    },
    server::{self, ProtocolOutput},
    sim::{
        Failure, Flaw,
        common::{machine::CrashPoint, trace::What},
        log::{event::Event, world::World},
    },
    state::replica::AnyReplica,
    storage::{
        journal::DiskError,
        snapshot::{Cut, Order, Report, Saved, SnapshotError, SnapshotId},
    },
};

impl<P: LogProtocol> World<'_, P> {
    /// Restores the snapshot at which the log of a starting node begins, and reports the intact
    /// snapshots on its disk to its process.
    pub(crate) fn find_snapshots(&mut self, node: NodeId) -> Result<(), Failure> {
        let host = self.host(node);
        let Some(cut) = host.process.as_ref().map(LogProtocol::snapshot) else { return Ok(()) };
        if let Err(error) = host.snapshot_disk.open() {
            return self.fail_disk(node, &error.to_string());
        }
        let manifests = self.host(node).snapshot_disk.manifests();
        let generation = self.host(node).machine.generation;
        if let Some(Cut { index, term, .. }) = &cut {
            let mine = manifests.iter().map(Saved::from);
            let mine = mine.filter(|saved| saved.id.index == *index && saved.id.term == *term);
            let host = self.host(node);

            let mut read = mine
                .rev()
                .map(|saved| host.snapshot_disk.restore(host.settings.replica(), saved.id));
            let restored = read.find(|read| !matches!(read, Err(SnapshotReadError::Damaged(_))));
            match restored {
                Some(Ok(replica)) => self.install(node, replica)?,
                Some(Err(SnapshotReadError::OfAnotherRelease(reason))) => {
                    self.on_unreadable(node, &reason)?
                }
                Some(Err(SnapshotReadError::Damaged(_))) | None if !host.is_disk_damaged => {
                    let what = format!("the log of {node} begins at a snapshot that is missing");
                    return Err(self.engine.failure(Flaw::Durability, what));
                }
                Some(Err(SnapshotReadError::Damaged(_))) | None => {
                    self.serve(node, server::Input::Restored(Err("it is lost".to_owned())))?;
                    self.step(node, Input::Snapshot(Report::Lost))?;
                }
            }
        }
        let covered = cut.map(|cut| cut.index).unwrap_or_default();
        for saved in manifests.iter().map(Saved::from).filter(|saved| saved.id.index >= covered) {
            let sound = self.host(node).machine.is_running(generation)
                && self.host(node).is_snapshot_intact(saved.id);
            if sound {
                self.step(node, Input::Snapshot(Report::Saved(saved)))?;
            }
        }
        Ok(())
    }

    /// Counts each time that a witness truncates its log, or continues from a point that the leader
    /// has sent.
    pub(crate) fn note_witness_truncation(&mut self, node: NodeId, status: &Status) {
        let host = self.host(node);
        let former = std::mem::replace(&mut host.covered, status.snapshot);
        if status.snapshot > former && status.membership.is_witness(node) {
            self.engine.counts.count(Fault::WitnessLetGo);
        }
    }

    /// Carries out an order of a node's process.
    pub(crate) fn order(&mut self, node: NodeId, order: Order) {
        match order {
            Order::Take(cut) => self.queue_output(node, ProtocolOutput::TakeSnapshot(cut)),
            Order::Restore(snapshot) => {
                self.queue_output(node, ProtocolOutput::RestoreSnapshot(snapshot))
            }
            // No caller waits for this snapshot.
            Order::Decline => {}
            Order::Fetch { .. } | Order::Store { .. } | Order::Prune { .. } => {
                self.queue_snapshot_job(node, SnapshotJob::Order(order));
            }
        }
    }

    /// Copies or borrows the state, and writes it a little later.
    pub(crate) fn take_snapshot(&mut self, node: NodeId, cut: Cut) {
        let replica = if self.script.serving.lends_state {
            self.engine.counts.count_incident(Incident::LentState);
            self.host(node).server.lend()
        } else {
            self.host(node).server.replica().copy()
        };
        self.queue_snapshot_job(node, SnapshotJob::Save(cut, replica));
    }

    fn install(&mut self, node: NodeId, mut replica: Box<AnyReplica>) -> Result<(), Failure> {
        let host = self.host(node);
        host.settings.add_known_bug(&mut replica);
        host.is_restored = true;
        host.unsettled.clear();
        self.serve(node, server::Input::Restored(Ok(replica)))
    }

    /// Replaces a replica's state by a snapshot.
    pub(crate) fn restore(&mut self, node: NodeId, snapshot: SnapshotId) -> Result<(), Failure> {
        let host = self.host(node);
        let replica = match host.snapshot_disk.restore(host.settings.replica(), snapshot) {
            Ok(replica) => replica,
            Err(SnapshotReadError::Damaged(error)) => return self.fail_disk(node, &error),
            Err(SnapshotReadError::OfAnotherRelease(reason)) => {
                return self.on_unreadable(node, &reason);
            }
        };
        if replica.applied() != snapshot.index || snapshot.index.0 as usize > self.decided.len() {
            let what =
                format!("{node} restores {snapshot}, which covers entries that no replica has");
            return Err(self.engine.failure(Flaw::Invariant, what));
        }

        self.last_progress = self.engine.now;
        self.engine.counts.count(Fault::SnapshotInstalled);
        self.note_snapshot(node, snapshot, "restores");
        self.install(node, replica)
    }

    fn note_snapshot(&mut self, node: NodeId, snapshot: SnapshotId, what: &str) {
        let index = snapshot.index.0;
        let text = format!("{what} {snapshot}");
        let numbers = [16, index, snapshot.digest];
        self.engine.note(Some(node), numbers, || What::Snapshot { index, text });
    }

    pub(crate) fn queue_snapshot_job(&mut self, node: NodeId, job: SnapshotJob) {
        let (shortest, longest) = self.script.environment.sync;
        let host = self.host(node);
        host.snapshot_jobs.push_back(job);
        if host.snapshot_jobs.len() > 1 {
            return;
        }
        let generation = host.machine.generation;
        let pause = host.machine.random.between(shortest, longest);
        self.engine.schedule_in(pause, Event::SnapshotJob(node, generation));
    }

    pub(crate) fn on_snapshot_job(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let (shortest, longest) = self.script.environment.sync;
        let host = self.host(node);
        let Some(job) = host.snapshot_jobs.pop_front() else { return Ok(()) };
        if !host.snapshot_jobs.is_empty() {
            let pause = host.machine.random.between(shortest, longest);
            self.engine.schedule_in(pause, Event::SnapshotJob(node, generation));
        }
        match job {
            SnapshotJob::Skip => self.report(node, Ok(Report::Failed)),
            SnapshotJob::Save(cut, replica) => self.with_planned_crash(node, |world| {
                let saved = world.host(node).snapshot_disk.save(cut, &replica);
                if world.script.serving.lends_state {
                    world.serve(node, server::Input::Returned(replica))?;
                }
                let report = saved.map(|manifest| Report::Saved(Saved::from(&manifest)));
                if let Ok(Report::Saved(saved)) = &report {
                    world.engine.counts.count(Fault::SnapshotTaken);
                    world.note_snapshot(node, saved.id, "has taken");
                }
                world.report(node, report)
            }),
            SnapshotJob::Order(Order::Store { from, snapshot, part, bytes }) => self
                .with_planned_crash(node, |world| {
                    let received = world.host(node).snapshot_disk.receive(snapshot, part, &bytes);
                    let report = received.map(|received| {
                        let next = received.next;
                        let whole = received.whole;
                        Report::Stored { from, snapshot, next, whole }
                    });
                    world.report(node, report)
                }),
            // The part is not sent. The leader tries again until `to` runs a release that can read
            // the snapshot.
            SnapshotJob::Order(Order::Fetch { to, .. }) if !self.can_read_snapshots(node, to) => {
                Ok(())
            }
            SnapshotJob::Order(Order::Fetch { to, snapshot, part }) => {
                let bytes = self.host(node).snapshot_disk.part(snapshot, part);
                self.report(node, Ok(Report::Fetched { to, snapshot, part, bytes }))
            }
            SnapshotJob::Order(Order::Prune { used }) => {
                match self.host(node).snapshot_disk.prune(&used) {
                    Ok(()) => Ok(()),
                    Err(error) => self.fail_disk(node, &error.to_string()),
                }
            }
            SnapshotJob::Order(Order::Take(_) | Order::Restore(_) | Order::Decline) => Ok(()),
        }
    }

    /// Runs an action that changes the disk. If a crash is planned, the process ends during the
    /// action.
    fn with_planned_crash(
        &mut self,
        node: NodeId,
        act: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match self.host(node).machine.planned_crash {
            Some(CrashPoint::Between(changes)) => {
                self.host(node).snapshot_disk.disk().stop_after(changes);
                self.engine.counts.count(Fault::CrashBetween);
                let generation = self.host(node).machine.generation;
                act(self)?;
                if self.host(node).machine.is_running(generation) {
                    self.crash(node, CrashKind::Power)
                } else {
                    Ok(())
                }
            }
            Some(CrashPoint::Before | CrashPoint::After | CrashPoint::Torn) | None => act(self),
        }
    }

    /// Reports the result of a snapshot job to the process. A disk error ends the process instead.
    fn report(
        &mut self,
        node: NodeId,
        report: Result<Report, SnapshotError>,
    ) -> Result<(), Failure> {
        match report {
            Ok(report) => self.step(node, Input::Snapshot(report)),
            Err(
                SnapshotError::Disk(DiskError::Full)
                | SnapshotError::TooLong { .. }
                | SnapshotError::Unencodable { .. }
                | SnapshotError::Unreadable { .. },
            ) => self.step(node, Input::Snapshot(Report::Failed)),
            Err(error) => self.fail_disk(node, &error.to_string()),
        }
    }
}
