//! The commands on the disks of stopped nodes, for `recover`.

use super::{EPaxos, instance::Phase, state::State};
use crate::{
    contract::process::{Effect, Effects},
    protocols::log_protocol::StoredLog,
};

impl State {
    /// Turns a replica that was read from a disk into a linear log, from which `recover` rebuilds
    /// the state. The journal has no order of commands, so this runs the executor to get those
    /// after the snapshot. Instances that are uncommitted or wait for others count as `unusable`.
    pub(super) fn into_stored_log(mut self) -> StoredLog {
        let mut log = StoredLog {
            after: self.index,
            snapshot_term: self.snapshots.base.term,
            // `combine` adds the commits of other disks to this copy, and executes it anew.
            replica: Some(Box::new(EPaxos(self.clone()))),
            ..StoredLog::default()
        };
        let mut out = Effects::default();
        self.execute(&mut out);
        for effect in out.drain() {
            if let Effect::Apply(entries) = effect {
                log.entries.extend(entries.into_iter().map(|entry| entry.command));
            }
        }
        // Only the state at a barrier can be saved, and an entry without a command is a barrier.
        if !self.is_at_barrier() {
            log.entries.push(None);
        }
        StoredLog { unusable: self.executor.len(), ..log }
    }
}

impl EPaxos {
    /// Adds the commits from all disks to each log, and computes its entries again. A command is
    /// acknowledged once its commit is on one disk, so any single log may lack acknowledged ones.
    pub(crate) fn combine(logs: &mut [&mut StoredLog]) {
        let mut commits = Vec::new();
        for replica in logs.iter().filter_map(|log| log.replica.as_ref()) {
            for (id, slot) in &replica.0.instances.slots {
                if slot.vote.phase == Phase::Committed {
                    commits.push((*id, slot.vote.dependencies, slot.batch.clone()));
                }
            }
        }
        for log in logs {
            let Some(mut replica) = log.replica.take() else { continue };
            for (id, dependencies, batch) in commits.iter().cloned() {
                // The effects are discarded, since only the copy in memory is to change.
                replica.0.on_commit(id, dependencies, batch, &mut Effects::default());
            }
            **log = replica.0.into_stored_log();
        }
    }
}
