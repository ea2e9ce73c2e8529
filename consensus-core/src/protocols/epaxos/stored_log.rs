//! The commands on the disks of stopped nodes, for `recover`.

use super::{EPaxos, instance::Phase, state::State};
use crate::{
    contract::process::{Effect, Effects},
    protocols::log_protocol::StoredLog,
};

impl State {
    /// Returns the commands that can be executed after the snapshot.
    pub(super) fn into_stored_log(mut self) -> StoredLog {
        let mut log = StoredLog {
            after: self.index,
            snapshot_term: self.snapshots.base.term,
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
    /// Gives each log the commits of all. A commit is on some disk before it is acknowledged.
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
                replica.0.on_commit(id, dependencies, batch, &mut Effects::default());
            }
            **log = replica.0.into_stored_log();
        }
    }
}
