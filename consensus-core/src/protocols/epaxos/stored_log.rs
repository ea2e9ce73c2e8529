//! The commands on the disks of stopped nodes, for `recover`.
//!
//! A disk has several epochs if its node has switched, and has saved no snapshot since. They are
//! executed one after another.
//!
//! A command is acknowledged as soon as its commit is on one disk, which may be lost. So the
//! replicas of the remaining disks run the protocol's recovery among themselves, in memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    Config, EPaxos, Record,
    instance::{Ballot, Id, Phase, Rank, Vector},
    message::{Fact, Request},
    state::{Out, State},
};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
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
        add_commits(logs, &sources);
    }
}

/// Commits the open instances of a group under EPaxos, if these are the logs of a majority. The
/// disks of `blank_nodes` count for that, although they have no record of the group.
///
/// Each disk must be its node's latest, since an older copy has forgotten votes.
pub fn recover_open_instances(logs: &mut [&mut StoredLog], blank_nodes: &[NodeId]) {
    let mut sources = Vec::new();
    for number in BTreeSet::from_iter(logs.iter().flat_map(|log| log.epochs.keys())) {
        let recovered = commit_open_instances(voters_of_epoch(*number, logs, blank_nodes));
        sources.extend(recovered.map(|coordinator| (*number, EPaxos(coordinator))));
    }
    add_commits(logs, &sources);
}

/// Adds the commits of replicas, each with the number of its epoch, to each log.
fn add_commits(logs: &mut [&mut StoredLog], sources: &[(u64, EPaxos)]) {
    for log in logs {
        let mut epochs = std::mem::take(&mut log.epochs);
        let Some(&first) = epochs.keys().next() else { continue };
        for (number, EPaxos(source)) in sources.iter().filter(|(number, _)| *number >= first) {
            let blank = || EPaxos(State::blank(source.config.clone(), Time::ZERO));
            epochs.entry(*number).or_insert_with(blank).0.add_commits_of(source);
        }
        **log = into_log(epochs);
    }
}

/// Returns a copy of each voter of an epoch whose votes are known. A node that never entered the
/// epoch has cast none. One that has dropped the epoch's records is left out.
fn voters_of_epoch(number: u64, logs: &[&mut StoredLog], blank_nodes: &[NodeId]) -> Vec<State> {
    let mut voters = Vec::new();
    let mut without_votes = blank_nodes.to_vec();
    for log in logs {
        if let Some(EPaxos(state)) = log.epochs.get(&number) {
            voters.push(state.clone());
        } else if let Some((_, EPaxos(earlier))) = log.epochs.range(..number).next() {
            without_votes.push(earlier.config.log.id);
        }
    }
    voters.retain(|state| state.config.is_voter());
    let Some(config) = voters.first().map(|voter| voter.config.clone()) else { return voters };
    let blank = without_votes.into_iter().map(|node| State::blank(config.of(node), Time::ZERO));
    voters.extend(blank);
    // The operator may have given two copies of one disk.
    let mut ranks = BTreeSet::new();
    voters.retain(|state| state.config.is_voter() && ranks.insert(state.config.me));
    voters
}

/// Lets the first voter recover every instance that none of them has committed, and returns that
/// voter. Returns `None` without a quorum, since a recovery could then contradict a lost commit.
fn commit_open_instances(mut voters: Vec<State>) -> Option<State> {
    let config = &voters.first()?.config;
    if voters.len() < config.quorum() {
        return None;
    }
    share_newest_snapshot(&mut voters);
    let (coordinator, peers) = voters.split_first_mut()?;
    for peer in &*peers {
        coordinator.add_commits_of(peer);
        coordinator.instances.highest = coordinator.instances.highest.union(peer.instances.highest);
    }
    let mut requests = Out::default();
    for last_known in coordinator.instances.highest.ends() {
        let owner = last_known.owner;
        let first_open = coordinator.instances.committed.prefix.end(owner).next();
        for counter in first_open.counter..=last_known.counter {
            let id = Id { owner, counter };
            if coordinator.instances.committed.contains(id) {
                continue;
            }
            // No voter refuses this ballot, so nothing has to be repeated.
            let round_of = |voter: &State| voter.instances.vote(id).ballot.round;
            let highest_round = peers.iter().map(round_of).fold(round_of(coordinator), u32::max);
            let round = highest_round.saturating_add(1);
            let ballot = Ballot { round, node: coordinator.config.me };
            coordinator.ask(id, ballot, Request::Recover, None, &mut requests);
        }
    }
    coordinator.resume_recoveries(&mut requests);
    let sender = coordinator.config.me;
    exchange_messages(&mut voters, sender, requests);
    voters.into_iter().next()
}

/// Lets all voters continue from the newest snapshot. Otherwise a recovery could wait for an
/// instance that is open on one disk, and dropped on another.
fn share_newest_snapshot(voters: &mut [State]) {
    let bases = voters.iter().map(|voter| &voter.snapshots.base);
    let Some(newest) = bases.max_by_key(|base| base.index).cloned() else { return };
    let floors = voters.iter().map(|voter| voter.instances.floor);
    let dropped = floors.fold(Vector::default(), Vector::union);
    for voter in voters {
        voter.snapshots.set_base(newest.clone());
        voter.instances.drop_all(dropped);
    }
}

/// Delivers the `requests` of the voter `first_sender`, and all messages that follow from them.
fn exchange_messages(voters: &mut [State], first_sender: Rank, requests: Out) {
    let mut outboxes = VecDeque::from([(first_sender, requests)]);
    while let Some((sender, mut outbox)) = outboxes.pop_front() {
        for effect in outbox.drain() {
            if let Effect::Send { to, message, .. } = effect
                && let Some(voter) = voters.iter_mut().find(|voter| voter.config.log.id == to.node)
            {
                let mut replies = Out::default();
                voter.on_message(sender, *message.body, &mut replies);
                voter.resume_recoveries(&mut replies);
                outboxes.push_back((voter.config.me, replies));
            }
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
