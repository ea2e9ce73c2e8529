//! The transactions of a group: prepared branches with their locks, and the decisions of
//! transactions whose home is this group. They depend only on the log, as the state does.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    answer::Answer,
    branch::{Branch, Override, Site, copied},
    calls::{Replies, carry_out, copy_for_trial},
    command::{
        Decision, Participant, REGIONS_MAX, TransactionCommand, TransactionKey, TransactionQuery,
    },
    cutoffs::Cutoffs,
    locks::{ChangeTable, LockTable},
    scope::KeptReplies,
};
use crate::{
    base::{
        codec::{
            Decode, DecodeError, Encode, put_all, put_list, put_u64, take_all, take_list, take_u64,
        },
        time::WallTime,
    },
    contract::{log::Index, process::GroupId},
    state::{
        any_state::{AnyState, StateType},
        items::Collected,
        parts::Parts,
        request::Call,
        transaction_id::TransactionId,
        versions::Versions,
    },
};

/// The maximum number of prepared branches, and of decisions that participants have not carried
/// out, in one group.
pub(crate) const UNFINISHED_MAX: usize = 1 << 16;

/// The entry must wait until another transaction has released its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Blocked;

/// A committed transaction that some participants may not have carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Committed {
    at: WallTime,
    participants: Vec<Participant>,
    /// Set if one of the participants must store them under an idempotency key.
    pub(super) replies: Option<KeptReplies>,
}

/// The transactions of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransactionTable {
    pub(super) branches: BTreeMap<TransactionId, Branch>,
    pub(crate) locks: LockTable,
    pub(super) committed: BTreeMap<TransactionId, Committed>,
    pub(super) overrides: BTreeMap<TransactionId, Override>,
    pub(super) cutoffs: Cutoffs,
    /// It follows from the log since the last restore, and is not saved.
    pub(crate) changes: ChangeTable,
    /// The index of the entry that is being applied. After a hand-over, commands see a higher one.
    pub(crate) applied: Index,
    /// The effects of the entry that is being applied.
    effects: Collected,
}

/// A transaction that a group has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The transaction.
    pub id: TransactionId,
    /// The time in the log at which the group prepared or committed it.
    pub since: WallTime,
    /// What the group waits for.
    pub waits_for: WaitsFor,
}

/// What a group waits for before it can finish a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// The decision, which the home stores.
    Decision {
        /// The group that stores the decision.
        home: GroupId,
        /// The home's time after which it does not commit any more.
        expires: WallTime,
    },
    /// These participants, which must carry out the decision to commit.
    Participants(Vec<Participant>),
    /// An operator, who must deal with a decision that was overridden.
    Operator {
        /// The operator's decision for this group.
        decision: Decision,
        /// The decision of the home, if this group knows it.
        actual: Option<Decision>,
        /// The group that stores the decision.
        home: GroupId,
        /// The home's time after which it does not commit any more.
        expires: WallTime,
    },
}

impl TransactionTable {
    /// Returns the transactions that have locked a key for which `is_wanted` is true.
    pub(crate) fn holders_where(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<TransactionId> {
        let holders = self.branches.iter().filter(|(_, branch)| match &branch.parts {
            Parts::All => true,
            Parts::Keys(keys) => keys.iter().any(|key| is_wanted(key.as_str())),
        });
        holders.map(|(id, _)| *id).collect()
    }

    pub(crate) fn forget_changes(&mut self) {
        self.changes = ChangeTable::new(self.changes.last);
    }

    /// Removes the effects of the entry that was just applied.
    pub(crate) fn take_effects(&mut self) -> Collected {
        std::mem::take(&mut self.effects)
    }

    /// Returns whether the entry that was just applied has written to a new field in vain.
    pub(crate) fn has_discarded_write(&self) -> bool {
        self.effects.discarded_field.is_some()
    }

    /// Returns the counter at which each branch was prepared.
    pub(crate) fn counters(&self) -> Vec<Option<u64>> {
        self.branches.values().map(|branch| branch.position.counter).collect()
    }

    pub(crate) fn set_counters(&mut self, counters: Vec<Option<u64>>) {
        for (branch, counter) in self.branches.values_mut().zip(counters) {
            branch.position.counter = counter;
        }
    }

    /// Notes that a command has changed these parts.
    #[inline]
    pub(crate) fn note_change(&mut self, parts: &Parts, index: Index) {
        self.changes.note(parts, index);
    }

    /// Returns the transactions that the group has not finished.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = Unfinished> + '_ {
        let branches = self.branches.iter().map(|(id, branch)| Unfinished {
            id: *id,
            since: branch.position.now,
            waits_for: WaitsFor::Decision { home: branch.home, expires: branch.expires },
        });
        let committed = self.committed.iter().map(|(id, committed)| Unfinished {
            id: *id,
            since: committed.at,
            waits_for: WaitsFor::Participants(committed.participants.clone()),
        });
        let overrides = self.overrides.iter().map(|(id, overridden)| Unfinished {
            id: *id,
            since: overridden.at,
            waits_for: WaitsFor::Operator {
                decision: overridden.decision,
                actual: overridden.actual,
                home: overridden.home,
                expires: overridden.expires,
            },
        });
        branches.chain(committed).chain(overrides)
    }

    /// Returns the time at which each branch was prepared.
    pub(crate) fn prepared_at(&self) -> impl Iterator<Item = WallTime> + '_ {
        self.branches.values().map(|branch| branch.position.now)
    }

    pub(crate) fn locks_of(&self, id: TransactionId) -> Option<&Parts> {
        self.branches.get(&id).map(|branch| &branch.parts)
    }

    /// Returns the calls of the prepared branch that an entry commits, if it does.
    pub(crate) fn calls_committed_by(&self, command: &TransactionCommand) -> &[Call] {
        self.branch_committed_by(command).map_or(&[], |branch| &branch.calls)
    }

    /// Returns these calls only if they come from a snapshot. This program has read all others.
    pub(crate) fn restored_calls_committed_by(&self, command: &TransactionCommand) -> &[Call] {
        let is_unread = |branch: &&Branch| branch.is_restored;
        self.branch_committed_by(command).filter(is_unread).map_or(&[], |branch| &branch.calls)
    }

    /// Returns whether a prepared branch comes from a snapshot.
    pub(crate) fn has_restored_branch(&self) -> bool {
        self.branches.values().any(|branch| branch.is_restored)
    }

    /// Returns whether the calls of the branch that an entry commits still give the replies of
    /// their trial. `is_same` compares two replies.
    pub(crate) fn keeps_promise<S: AnyState + ?Sized>(
        &self,
        state: &S,
        site: Site<'_>,
        command: &TransactionCommand,
        is_same: &dyn Fn(&[u8], &[u8]) -> bool,
    ) -> bool {
        // Only a branch from a snapshot may have been tried by another build.
        let Some(branch) = self.branch_committed_by(command).filter(|branch| branch.is_restored)
        else {
            return true;
        };
        let prepared = Site { position: branch.position, refuses_new_fields: false, ..site };
        let mut copy = copy_for_trial(state, &branch.parts, &branch.calls);
        carry_out(&mut *copy, prepared.for_trial(), &branch.calls, None).is_ok_and(
            |(replies, _)| {
                replies.iter().zip(&branch.replies).all(|(now, promised)| is_same(now, promised))
            },
        )
    }

    /// Returns the idempotency key of the prepared branch that an entry ends.
    pub(crate) fn key_released_by(&self, command: &TransactionCommand) -> Option<&TransactionKey> {
        let (TransactionCommand::Commit { id, .. }
        | TransactionCommand::Finish { id, .. }
        | TransactionCommand::Override { id, .. }) = command
        else {
            return None;
        };
        self.branches.get(id)?.key.as_ref()
    }

    /// Lets a prepared branch hold an idempotency key.
    pub(crate) fn hold_key(&mut self, id: TransactionId, key: &TransactionKey) {
        if let Some(branch) = self.branches.get_mut(&id) {
            // The copy does not keep the whole entry or snapshot in memory.
            branch.key = Some(TransactionKey { key: Bytes::copy_from_slice(&key.key), ..*key });
        }
    }

    /// Returns the transaction whose branch holds an idempotency key. In a family, only the one that
    /// has locked the key's `state` can do so.
    pub(crate) fn holder_of_key(
        &self,
        key: &TransactionKey,
        state: Option<&str>,
    ) -> Option<TransactionId> {
        let holds_key = |id: &TransactionId| {
            let held = self.branches.get(id).and_then(|branch| branch.key.as_ref());
            held.is_some_and(|held| held.key == key.key)
        };
        match state {
            Some(state) => self.locks.keys.get(state).copied().filter(holds_key),
            None => self.branches.keys().copied().find(holds_key),
        }
    }

    /// Keeps the replies of a committed transaction as long as its decision.
    pub(crate) fn keep_replies(&mut self, id: TransactionId, replies: KeptReplies) {
        if let Some(committed) = self.committed.get_mut(&id) {
            committed.replies = Some(replies);
        }
    }

    fn branch_committed_by(&self, command: &TransactionCommand) -> Option<&Branch> {
        let (TransactionCommand::Commit { id, .. }
        | TransactionCommand::Finish { id, decision: Decision::Commit }
        | TransactionCommand::Override { id, decision: Decision::Commit }) = command
        else {
            return None;
        };
        self.branches.get(id)
    }

    /// Returns whether the group has finished all transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.branches.is_empty() && self.committed.is_empty() && self.overrides.is_empty()
    }

    /// Carries out an entry, except for its idempotency key.
    ///
    /// # Errors
    /// [`Blocked`] if the entry waits for a lock. Then nothing has changed.
    pub(crate) fn apply<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        command: &TransactionCommand,
    ) -> Result<Answer, Blocked> {
        match *command {
            TransactionCommand::Prepare { id, home, expires, waits, ref calls, .. } => {
                self.prepare(state, site, (id, home, expires), waits, calls)
            }
            TransactionCommand::Commit {
                id,
                expires,
                waits,
                ref calls,
                ref participants,
                ref procedure,
                ..
            } => {
                // The replica has run a procedure already.
                let calls = if procedure.is_some() { &[] } else { calls.as_slice() };
                self.commit(state, site, (id, expires, participants), waits, calls)
            }
            TransactionCommand::Retime { id, to } => Ok(self.retime(state, site, id, to)),
            TransactionCommand::Finish { id, decision } => {
                Ok(self.finish(state, site, id, decision))
            }
            TransactionCommand::Forget { ref ids } => {
                for id in ids.iter() {
                    self.committed.remove(id);
                }
                Ok(Answer::Done)
            }
            TransactionCommand::Resolve { id, expires } => {
                Ok(self.decision(site.position.now, id, expires))
            }
            TransactionCommand::Override { id, decision } => {
                Ok(self.override_branch(state, site, id, decision))
            }
            TransactionCommand::ForgetOverride { id } => {
                self.overrides.remove(&id);
                Ok(Answer::Done)
            }
            // The replica handles keys.
            TransactionCommand::Begin { .. } => Ok(Answer::Done),
        }
    }

    /// Tries the calls of a branch, and votes (rule 2 of presumed abort).
    fn prepare<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        (id, home, expires): (TransactionId, GroupId, WallTime),
        waits: bool,
        calls: &[Call],
    ) -> Result<Answer, Blocked> {
        if let Some(branch) = self.branches.get(&id) {
            return Ok(Answer::Accepted { replies: branch.replies.clone() });
        }
        if site.position.now > expires || self.overrides.contains_key(&id) {
            return Ok(Answer::Expired);
        }
        if self.branches.len() >= UNFINISHED_MAX {
            return Ok(Answer::Full);
        }
        let parts = Parts::of_calls(state.state_type(), calls);
        if let Some(answer) = self.check_locks(&parts, waits)? {
            return Ok(answer);
        }
        let replies = match self.try_calls(state, site, &parts, calls) {
            Ok(replies) => replies,
            Err(refusal) => return Ok(refusal),
        };
        self.locks.lock(id, &parts);
        let calls = calls.iter().map(copied).collect();
        let position = site.position;
        let branch = Branch {
            home,
            expires,
            position,
            parts,
            calls,
            replies: replies.clone(),
            is_restored: false,
            key: None,
        };
        self.branches.insert(id, branch);
        Ok(Answer::Accepted { replies })
    }

    /// Tries the calls of a prepared branch again at the time `to`, under the locks that it holds.
    fn retime<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        mut site: Site<'_>,
        id: TransactionId,
        to: WallTime,
    ) -> Answer {
        let Some(mut branch) = self.branches.remove(&id) else { return Answer::Expired };
        // The rest of the position is new too, so that the trial draws numbers that are still free.
        site.position.now = to.max(branch.position.now);
        match self.try_calls(state, site, &branch.parts, &branch.calls) {
            Ok(replies) => {
                branch.position = site.position;
                branch.replies.clone_from(&replies);
                self.branches.insert(id, branch);
                Answer::Accepted { replies }
            }
            Err(refusal) => {
                self.locks.unlock(id, &branch.parts);
                refusal
            }
        }
    }

    /// Returns the time that the calls of a prepared branch see.
    pub(crate) fn time_of(&self, id: TransactionId) -> Option<WallTime> {
        self.branches.get(&id).map(|branch| branch.position.now)
    }

    /// Carries calls out on a copy of the parts that they use, so that the state stays as it is.
    /// Their effects are dropped, but the numbers that they have drawn stay taken, because the
    /// commit gets them again.
    fn try_calls<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        parts: &Parts,
        calls: &[Call],
    ) -> Result<Vec<Bytes>, Answer> {
        let mut copy = copy_for_trial(state, parts, calls);
        let (replies, mut effects) = carry_out(&mut *copy, site.for_trial(), calls, site.guard)?;
        effects.items.clear();
        self.effects = effects;
        Ok(replies)
    }

    /// Returns the answer if another transaction has locked one of these parts.
    fn check_locks(&self, parts: &Parts, waits: bool) -> Result<Option<Answer>, Blocked> {
        match self.locks.holder(parts) {
            Some(_) if waits => Err(Blocked),
            Some(by) => Ok(Some(Answer::Locked { by })),
            None => Ok(None),
        }
    }

    /// Returns whether a participant may have been told already that the transaction is aborted.
    fn is_too_late_to_commit(&self, now: WallTime, id: TransactionId, expires: WallTime) -> bool {
        let has_expired = now > expires;
        let is_cut_off = self.cutoffs.has_passed(now, id);
        has_expired || is_cut_off
    }

    /// Returns the answer if the home cannot commit a transaction, whatever its calls do.
    pub(crate) fn refusal_to_commit(
        &self,
        now: WallTime,
        (id, expires, participants): (TransactionId, WallTime, &[Participant]),
    ) -> Option<Answer> {
        if self.is_too_late_to_commit(now, id, expires) {
            return Some(Answer::Expired);
        }
        (self.committed.len() >= UNFINISHED_MAX && !participants.is_empty()).then_some(Answer::Full)
    }

    /// Commits a transaction whose home is this group, unless a call is refused (rule 3).
    fn commit<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        (id, expires, participants): (TransactionId, WallTime, &[Participant]),
        waits: bool,
        calls: &[Call],
    ) -> Result<Answer, Blocked> {
        let position = site.position;
        if let Some(refusal) = self.refusal_to_commit(position.now, (id, expires, participants)) {
            return Ok(refusal);
        }
        let parts = Parts::of_calls(state.state_type(), calls);
        if !calls.is_empty()
            && let Some(answer) = self.check_locks(&parts, waits)?
        {
            return Ok(answer);
        }
        let replies = if calls.is_empty() {
            let prepared = self.branches.get(&id).map(|branch| branch.replies.clone());
            self.finish(state, site, id, Decision::Commit);
            prepared.unwrap_or_default()
        } else {
            let replies = match self.try_calls(state, site, &parts, calls) {
                Ok(replies) => replies,
                Err(refusal) => return Ok(refusal),
            };
            self.effects = carry_out(state, site, calls, None).unwrap_or_default().1;
            self.changes.note(&parts, self.applied);
            replies
        };
        if !participants.is_empty() {
            let participants = participants.to_vec();
            self.committed.insert(id, Committed { at: position.now, participants, replies: None });
        }
        Ok(Answer::Accepted { replies })
    }

    /// Carries out the decision for a branch (rule 4). An unknown branch was finished before, or
    /// never prepared.
    fn finish<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        id: TransactionId,
        decision: Decision,
    ) -> Answer {
        if let Some(overridden) = self.overrides.get_mut(&id) {
            // The home forgets the transaction when this group has answered, and a late answer of
            // the home may then be another one.
            overridden.actual.get_or_insert(decision);
            let other = Some(overridden.decision).filter(|own| *own != decision);
            return Answer::Finished { overridden: other };
        }
        if let Some(branch) = self.branches.remove(&id) {
            self.locks.unlock(id, &branch.parts);
            if decision == Decision::Commit {
                // The parts are as they were when the calls were tried, so the replies are the
                // same.
                let prepared =
                    Site { position: branch.position, refuses_new_fields: false, ..site };
                self.effects =
                    carry_out(state, prepared, &branch.calls, None).unwrap_or_default().1;
                self.changes.note(&branch.parts, self.applied);
            }
        }
        Answer::Finished { overridden: None }
    }

    /// Carries out an operator's decision for a branch, and keeps it until the operator forgets it
    /// (TPC-P09).
    fn override_branch<S: AnyState + ?Sized>(
        &mut self,
        state: &mut S,
        site: Site<'_>,
        id: TransactionId,
        decision: Decision,
    ) -> Answer {
        // The home always knows the decision, or that there is none.
        let in_doubt = |branch: &&Branch| branch.home != site.position.group;
        let Some(branch) = self.branches.get(&id).filter(in_doubt) else { return Answer::Expired };
        let home = branch.home;
        let expires = branch.expires;
        self.finish(state, site, id, decision);
        let at = site.position.now;
        let overridden = Override { decision, home, expires, at, actual: None };
        self.overrides.insert(id, overridden);
        Answer::Done
    }

    /// Returns the decision of a transaction whose home is this group.
    ///
    /// A transaction without a record counts as aborted, once it can no longer be committed. The
    /// time in the log never goes back, so a later entry does not commit it.
    fn decision(&self, now: WallTime, id: TransactionId, expires: WallTime) -> Answer {
        if let Some(Committed { replies, .. }) = self.committed.get(&id) {
            let without_replies = Answer::Decided(Some(Decision::Commit));
            return replies.clone().map_or(without_replies, KeptReplies::into_answer);
        }
        Answer::Decided(self.is_too_late_to_commit(now, id, expires).then_some(Decision::Abort))
    }

    /// Answers a group that holds locks for a transaction, and makes sure of a decision soon.
    pub(crate) fn demand(&mut self, now: WallTime, id: TransactionId, expires: WallTime) -> Answer {
        let decision = self.decision(now, id, expires);
        if decision == Answer::Decided(None) {
            self.cutoffs.add(now, id, expires);
        }
        decision
    }

    /// Answers the queries of a transaction that only reads this group.
    ///
    /// # Errors
    /// [`Blocked`] if a transaction has locked what the queries read.
    pub(crate) fn answer<S: AnyState + ?Sized>(
        &self,
        state: &S,
        query: TransactionQuery,
    ) -> Result<Answer, Blocked> {
        let calls = |queries: Vec<Bytes>| queries.into_iter().map(Call::Query).collect::<Vec<_>>();
        match query {
            TransactionQuery::Read(queries) => {
                let calls = calls(queries);
                if self.locks.holder(&Parts::of_calls(state.state_type(), &calls)).is_some() {
                    return Err(Blocked);
                }
                let mut replies = Replies::default();
                for call in &calls {
                    let Call::Query(query) = call else { continue };
                    if let Err(refusal) = replies.push(state.answer_encoded(query, None)) {
                        return Ok(refusal);
                    }
                }
                Ok(Answer::Accepted { replies: replies.list })
            }
            TransactionQuery::IsUnchanged { since, queries } => {
                let parts = Parts::of_calls(state.state_type(), &calls(queries));
                let is_locked = self.locks.holder(&parts).is_some();
                let is_same = self.changes.is_unchanged(&parts, since) && !is_locked;
                Ok(Answer::IsUnchanged(is_same))
            }
        }
    }

    /// Removes the prepared calls and the locks of all keys for which `is_kept` is false.
    pub(crate) fn retain_keys(&mut self, state: &StateType, is_kept: &dyn Fn(&str) -> bool) {
        let is_call_kept =
            |call: &Call| state.key_if_readable(call).is_none_or(|key| is_kept(key.as_str()));
        for (id, branch) in &mut self.branches {
            let answered_calls = branch.calls.drain(..).zip(branch.replies.drain(..));
            let (calls, replies) = answered_calls.filter(|(call, _)| is_call_kept(call)).unzip();
            branch.calls = calls;
            branch.replies = replies;
            self.locks.unlock(*id, &branch.parts);
            branch.parts = Parts::of_calls(state, &branch.calls);
            self.locks.lock(*id, &branch.parts);
        }
        self.branches.retain(|_, branch| !branch.calls.is_empty());
    }

    /// Appends everything that a snapshot must contain.
    pub(crate) fn put(&self, versions: Versions, out: &mut Vec<u8>) {
        put_all(out, self.branches.iter(), |out, (id, branch)| {
            id.encode(out);
            branch.put(out);
            if versions.has_scopes() {
                put_list(out, branch.key.as_slice());
            }
        });
        put_all(
            out,
            self.committed.iter(),
            |out, (id, Committed { at, participants, replies })| {
                id.encode(out);
                put_u64(out, at.0);
                put_list(out, participants);
                if versions.has_scopes() {
                    put_list(out, replies.as_slice());
                }
            },
        );
        put_all(out, self.overrides.iter(), |out, (id, overridden)| {
            id.encode(out);
            overridden.encode(out);
        });
        if versions.takes_demands() {
            self.cutoffs.encode(out);
        }
    }

    /// Reads what [`Self::put`] wrote for the state of `group` at `index`.
    pub(crate) fn take(
        &mut self,
        input: &mut Bytes,
        state: &StateType,
        group: GroupId,
        index: Index,
        versions: Versions,
    ) -> Result<(), DecodeError> {
        self.changes = ChangeTable::new(index);
        take_all(input, |input| {
            let id = TransactionId::decode(input)?;
            let branch = Branch::take(input, group, |calls| Parts::of_calls(state, calls))?;
            self.locks.lock(id, &branch.parts);
            self.branches.insert(id, branch);
            if versions.has_scopes()
                && let Some(key) = take_list(input, 1)?.pop()
            {
                self.hold_key(id, &key);
            }
            Ok(())
        })?;
        take_all(input, |input| {
            let id = TransactionId::decode(input)?;
            let at = WallTime(take_u64(input)?);
            let participants = take_list(input, REGIONS_MAX)?;
            let replies = if versions.has_scopes() { take_list(input, 1)?.pop() } else { None };
            self.committed.insert(id, Committed { at, participants, replies });
            Ok(())
        })?;
        take_all(input, |input| {
            self.overrides.insert(TransactionId::decode(input)?, Override::decode(input)?);
            Ok(())
        })?;
        if versions.takes_demands() {
            self.cutoffs = Cutoffs::decode(input)?;
        }
        Ok(())
    }
}
