//! The checks of a simulated eventual group.

use super::{
    super::Flaw,
    history::{Change, Changes, KEYS, KeyHistory, PerKey},
    model,
    world::{Checked, World},
};
use crate::{
    contract::membership::voters::NodeId,
    protocols::eventual::{Effect, Level, Record, Replica},
    state::dot::{Dot, Writer},
};

/// Returns the changes to a key that a replica has seen. `record` is its record of that key.
pub(super) fn seen_by(replica: &Replica, record: &Record, history: &KeyHistory) -> Changes {
    let is_seen = |change: &Change| !change.is_lost && replica.has_seen(record, change.dot);
    history
        .changes
        .iter()
        .enumerate()
        .filter(|(_, change)| is_seen(change))
        .map(|(number, _)| number)
        .collect()
}

impl<const LAZY: bool> World<'_, LAZY> {
    /// Returns the changes that a node would have after a restart.
    pub(super) fn on_disk(&self, id: NodeId) -> PerKey {
        let replica = self.recover(id, Writer(0), &mut Vec::new());
        let mut each = KEYS
            .iter()
            .zip(&self.history)
            .map(|(name, history)| seen_by(&replica, &replica.record_of(name), history));
        std::array::from_fn(|_| each.next().unwrap_or_default())
    }

    /// Records the calls that a step has run, and checks the records that it has changed.
    pub(super) fn observe(&mut self, id: NodeId, effects: &[Effect]) -> Checked {
        if self.replica(id).is_some_and(|replica| replica.finished_rounds() > 0) {
            self.node(id).has_finished_round = true;
            self.on_image.take_if(|node| *node == id);
        }
        for writer in Vec::from_iter(self.replica(id).into_iter().flat_map(Replica::lost_writers)) {
            if self.lost_writers.insert(writer) {
                self.check_stable()?;
            }
        }
        for effect in effects {
            if let Effect::Ran(ticket, dot) = effect {
                self.check_past(id, ticket.0 as usize)?;
                self.on_ran(id, ticket.0 as usize, *dot)?;
                // A removed node may write on after its writer was closed.
                if !self.members().contains(&id) {
                    self.check_stable()?;
                }
            }
        }
        (0..KEYS.len()).try_for_each(|key| self.check_key(id, key))?;
        self.check_completeness(id)
    }

    /// Tells whether a node was removed, and all members know that.
    fn is_foreign(&self, id: NodeId) -> bool {
        let members = self.members();
        let has_left = |member: &NodeId| {
            self.nodes.get(member).is_some_and(|node| node.has_finished_round)
                && self
                    .replica(*member)
                    .is_some_and(|replica| replica.finished_rounds() > 0 && !replica.view().has(id))
        };
        !members.contains(&id) && members.iter().all(has_left)
    }

    fn on_ran(&mut self, id: NodeId, number: usize, dot: Option<Dot>) -> Checked {
        let members = self.members();
        let is_foreign = self.is_foreign(id);
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let Some(call) = self.calls.get_mut(number) else { return Ok(()) };
        let saw = call.saw.as_mut().and_then(|saw| saw.get_mut(call.key));
        let Some(saw) = saw else { return Ok(()) };
        let Some(history) = self.history.get_mut(call.key) else { return Ok(()) };
        // Until its first round, a replica cannot know of stable changes that have left no mark.
        let is_unmarked = |number: usize| !node.has_finished_round && history.settled.has(number);
        let lacking = call.needs.iter().filter(|number| !saw.has(*number) && !is_unmarked(*number));
        let missed = lacking
            .filter_map(|number| history.changes.get(number))
            .find(|change| !change.is_lost && !call.meets_image)
            .map(|change| change.call);
        if let Some(dot) = dot {
            let past = saw.clone();
            saw.insert(history.changes.len());
            call.change = Some(history.changes.len());
            history.changes.push(Change {
                call: number,
                first_call: call.repeats.unwrap_or(number),
                dot,
                command: call.command(),
                past,
                causes: call.past.clone(),
                is_on_image: !node.has_finished_round || !members.contains(&id),
                is_foreign,
                is_lost: false,
            });
        }
        let Some(write) = missed else { return Ok(()) };
        let what =
            format!("call {number} at a quorum lacks write {write}, which a quorum had before");
        self.fail(Flaw::Linearizability, what)
    }

    fn check_key(&mut self, id: NodeId, key: usize) -> Checked {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some((name, history)) = KEYS.iter().zip(&mut self.history).nth(key) else {
            return Ok(());
        };
        let Some(replica) = &node.replica else { return Ok(()) };
        let Some((known, before)) = node.versions.iter_mut().zip(&mut node.seen).nth(key) else {
            return Ok(());
        };
        let version = replica.version_of(name);
        if known.replace(version) == Some(version) {
            return Ok(());
        }
        let record = replica.record_of(name);
        let seen = seen_by(replica, &record, history);
        let before = std::mem::replace(before, seen.clone());
        for (number, change) in history.changes.iter().enumerate() {
            if seen.has(number) && !record.context.covers(change.dot, replica.closed_writers()) {
                history.unmarked.insert(number);
            }
        }
        let changes = || history.changes.iter().enumerate();
        let forgotten =
            changes().find(|(at, change)| before.has(*at) && !seen.has(*at) && !change.is_lost);
        let is_member =
            self.log.last().is_some_and(|(_, membership)| membership.voters.contains(&id));
        let foreign =
            changes().find(|(at, change)| change.is_foreign && seen.has(*at) && is_member);
        let (flaw, what) = if let Some((_, change)) = forgotten {
            (Flaw::Durability, format!("it has forgotten call {}", change.call))
        } else if let Some((_, change)) = foreign {
            (Flaw::Invariant, format!("it has merged call {} of a removed node", change.call))
        } else if node.has_finished_round && is_member {
            match self.check_state(key, &record, seen) {
                Ok(()) => return Ok(()),
                Err(wrong) => wrong,
            }
        } else {
            return Ok(());
        };
        self.fail(flaw, format!("key {name:?} on {id}: {what}"))
    }

    fn check_state(
        &mut self,
        key: usize,
        record: &Record,
        seen: Changes,
    ) -> Result<(), (Flaw, String)> {
        let Some(history) = self.history.get_mut(key) else { return Ok(()) };
        let state =
            (self.machine.state)(record).map_err(|error| (Flaw::Invariant, error.to_string()))?;
        let hash = twox_hash::XxHash3_64::oneshot(&state);
        // Whether a delete on an old image removes a sum depends on when the sum was made.
        let is_open =
            seen.iter().any(|at| history.changes.get(at).is_some_and(|change| change.is_on_image));
        match history.states.insert(seen.clone(), hash) {
            Some(known) if known == hash => return Ok(()),
            Some(_) if !is_open => {
                return Err((Flaw::Divergence, "the same changes have given another state".into()));
            }
            Some(_) | None => {}
        }
        let checked = match self.subject {
            Some(subject) => subject.check(&state),
            None => model::check(&state, &history.changes, &seen),
        };
        checked.map_err(|what| (Flaw::Invariant, what))
    }

    /// Checks that a write which was just acknowledged is on enough disks.
    pub(super) fn check_acknowledged(&mut self, id: NodeId, number: usize) -> Checked {
        let Some(call) = self.calls.get(number) else { return Ok(()) };
        let Some(replica) = self.replica(id) else { return Ok(()) };
        let Some(change) = call.change else { return Ok(()) };
        let key = call.key;
        let level = call.level;
        let voters = replica.view().voters.len();
        let has = |seen: &PerKey| seen.get(key).is_some_and(|seen| seen.has(change));
        let stored = self.nodes.values().filter(|node| has(&node.durable)).count();
        let members = self.members();
        let is_kept =
            members.iter().any(|id| self.nodes.get(id).is_some_and(|node| has(&node.durable)));
        let is_lost = self
            .history
            .get(key)
            .and_then(|history| history.changes.get(change))
            .is_some_and(|change| change.is_lost);
        let is_certain = number >= self.calls_before_loss
            && !call.meets_image
            && !(is_lost && level == Level::One);
        let needed = match level {
            Level::One => 1,
            Level::Quorum => voters / 2 + 1,
            Level::All => voters,
        };
        if stored < needed && is_certain {
            let what = format!("call {number} was acknowledged at {level} with {stored} disks");
            return self.fail(Flaw::Durability, what);
        }
        let is_at_quorum = level > Level::One && !call.meets_image;
        if let Some(history) = self.history.get_mut(key) {
            if is_kept {
                history.acknowledged.insert(change);
            }
            if is_at_quorum {
                history.at_quorum.insert(change);
            }
        }
        Ok(())
    }

    /// Releases the acknowledged changes that no member's disk has any more.
    pub(super) fn on_disk_loss(&mut self) {
        self.calls_before_loss = self.calls.len();
        self.may_have_lost_writers = true;
        let is_image = self.on_image.is_some();
        for call in self.calls.iter_mut().filter(|call| !call.is_over) {
            call.meets_image |= is_image;
        }
        let members = self.members();
        for (key, history) in self.history.iter_mut().enumerate() {
            let mut left = Changes::default();
            let nodes = members.iter().filter_map(|id| self.nodes.get(id));
            for durable in nodes.filter_map(|node| node.durable.get(key)) {
                left.add(durable);
            }
            history.acknowledged =
                history.acknowledged.iter().filter(|change| left.has(*change)).collect();
        }
    }

    /// Finds the changes that no member has when their dots become stable, or when a replica gives
    /// their writer up. They are lost for good.
    pub(super) fn check_stable(&mut self) -> Checked {
        let rounds = &self.latest().0.rounds;
        let stable = rounds.stable();
        let closed = rounds.closed.clone();
        let members = self.members();
        let mut vanished = None;
        for (key, history) in self.history.iter_mut().enumerate() {
            for (number, change) in history.changes.iter_mut().enumerate() {
                let is_stable = stable.covers(change.dot, &closed)
                    || closed.contains_key(&change.dot.writer)
                    || self.lost_writers.contains(&change.dot.writer);
                if history.settled.has(number) || !is_stable {
                    continue;
                }
                history.settled.insert(number);
                let mut nodes = members.iter().filter_map(|id| self.nodes.get(id)?.seen.get(key));
                change.is_lost = !nodes.any(|seen| seen.has(number));
                if change.is_lost && history.acknowledged.has(number) {
                    vanished = Some(change.call);
                }
            }
        }
        vanished
            .map_or(Ok(()), |call| self.fail(Flaw::Durability, format!("call {call} has vanished")))
    }

    /// Returns why the group is not at rest yet, if it is not.
    pub(super) fn unsettled(&self) -> Option<String> {
        if let Some(number) = self.calls.iter().position(|call| !call.is_over) {
            return Some(format!("call {number} has no answer"));
        }
        let members = self.members();
        let voters = &self.latest().1.voters;
        let writers: Vec<Writer> =
            members.iter().filter_map(|id| Some(self.nodes.get(id)?.writer)).collect();
        let mut digest = None;
        for id in members {
            let replica = self.replica(id)?;
            let status = replica.status();
            let has_old_writer = |name: &&str| {
                replica.record_of(name).context.dots().any(|dot| !writers.contains(&dot.writer))
            };
            let reason = if !status.voters.iter().eq(voters) || !status.is_replica {
                "does not know the members"
            } else if status.is_counted != voters.contains(&id)
                || !self.nodes.get(&id)?.has_finished_round
            {
                "has not copied the data"
            } else if *digest.get_or_insert_with(|| status.digest.clone()) != status.digest {
                "differs from another replica"
            } else if !self.serves_all_tokens(id, &writers) {
                "lacks the past of a session token"
            } else if status.pending_keys > 0 || !status.hints.is_empty() {
                "still has marks or hints"
            } else if KEYS.iter().any(has_old_writer) {
                "has not folded the writers that have ended"
            } else {
                continue;
            };
            return Some(format!("{id} {reason}"));
        }
        None
    }

    /// Checks that every member has all acknowledged changes.
    pub(super) fn check_end(&self) -> Checked {
        for (id, node) in self.members().iter().filter_map(|id| self.nodes.get_key_value(id)) {
            for (history, seen) in self.history.iter().zip(&node.seen) {
                let lacking = history.acknowledged.first_beyond(seen);
                if let Some(change) = lacking.and_then(|number| history.changes.get(number)) {
                    return self.fail(Flaw::Durability, format!("{id} lacks call {}", change.call));
                }
            }
        }
        Ok(())
    }
}
