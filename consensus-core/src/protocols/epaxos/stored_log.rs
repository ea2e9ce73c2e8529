//! The commands on the disks of stopped nodes, for `recover`.
//!
//! A disk has several epochs if its node has switched, and has saved no snapshot since. They are
//! executed one after another.

use std::collections::BTreeMap;

use super::{Config, EPaxos, Record, instance::Phase, message::Fact, state::State};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        process::{Effect, Effects, Token},
    },
    protocols::log_protocol::StoredLog,
};

/// Returns the log after the last snapshot that the records name.
pub(super) fn read(
    config: &Config,
    mut records: &[(Token, Record)],
) -> Result<StoredLog, RecoverError> {
    let is_switch = |(_, record): &(Token, Record)| matches!(*record.0, Fact::Switch(..));
    let mut epochs = BTreeMap::new();
    loop {
        let state = State::restart(config.clone(), Time::ZERO, &mut records.iter().cloned())?;
        let has_base = state.has_base_in_epoch();
        epochs.insert(state.config.epoch.number, EPaxos(state));
        match records.iter().rposition(is_switch) {
            Some(switch) if !has_base => (records, _) = records.split_at(switch),
            Some(_) | None => return Ok(into_log(epochs)),
        }
    }
}

/// Turns the epochs of one disk into a linear log, from which `recover` rebuilds the state. The
/// journal has no order of commands, so this runs the executor to get those after the snapshot.
/// Instances that are uncommitted or wait for others count as `unusable`.
fn into_log(epochs: BTreeMap<u64, EPaxos>) -> StoredLog {
    // `combine` adds the commits of other disks to this copy, and executes it anew.
    let mut log = StoredLog { epochs: epochs.clone(), ..StoredLog::default() };
    if let Some(EPaxos(first)) = epochs.values().next() {
        log.after = first.index;
        log.snapshot_term = first.snapshots.base.term;
    }
    let mut ends_at_barrier = true;
    for EPaxos(mut state) in epochs.into_values() {
        if state.snapshots.is_lost && state.config.epoch.start == log.last() {
            state.continue_after_stop();
        }
        let mut out = Effects::default();
        state.execute(&mut out);
        for effect in out.drain() {
            if let Effect::Apply(entries) = effect {
                log.entries.extend(entries.into_iter().map(|entry| entry.command));
            }
        }
        ends_at_barrier &= state.is_at_barrier();
        // No replica has executed the instances after a stop, so they are no loss.
        if !state.has_reached_stop() {
            log.unusable += state.executor.len();
        }
    }
    // Only the state at a barrier can be saved, and an entry without a command is a barrier.
    if !ends_at_barrier {
        log.entries.push(None);
    }
    log
}

impl EPaxos {
    /// Adds the commits from all disks to each log, and computes its entries again. A command is
    /// acknowledged once its commit is on one disk, so any single log may lack acknowledged ones.
    pub(crate) fn combine(logs: &mut [&mut StoredLog]) {
        let sources = Vec::from_iter(logs.iter().flat_map(|log| log.epochs.clone()));
        for log in logs {
            let mut epochs = std::mem::take(&mut log.epochs);
            let Some(&first) = epochs.keys().next() else { continue };
            for (number, Self(source)) in sources.iter().filter(|(number, _)| *number >= first) {
                let blank = || Self(State::blank(source.config.clone(), Time::ZERO));
                epochs.entry(*number).or_insert_with(blank).0.add_commits_of(source);
            }
            **log = into_log(epochs);
        }
    }
}

impl State {
    fn add_commits_of(&mut self, source: &Self) {
        for (id, slot) in &source.instances.slots {
            if slot.vote.phase == Phase::Committed {
                // The effects are discarded, since only the copy in memory is to change.
                let out = &mut Effects::default();
                self.on_commit(*id, slot.vote.dependencies, slot.batch.clone(), out);
            }
        }
    }
}
