//! The transactions of a group, as its replica carries them out.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{AnyState, Rejection, Replica, Reply, group_command::GroupCommand};
use crate::{
    base::{
        codec::{Decode, Encode},
        msgpack::{COMMAND_DEPTH_MAX, is_deeper},
        time::WallTime,
    },
    state::{
        containment::Guard,
        effects::EffectQuery,
        history::ValueHasher,
        mutant::Mutant,
        reply::collect_reply,
        request::{MARK, split_key},
        state_machine::operation_name,
        transaction::{
            Answer, Blocked, Call, LockTable, Parts, Site, TransactionCommand, TransactionId,
            TransactionQuery, Unfinished, scope::KeyTask,
        },
    },
};

/// If another group's time is further ahead, its clocks were wrong. Following it must then expire
/// no idempotency key, which takes a pass over all of them.
const CLOCK_SKEW_MAX: std::time::Duration = std::time::Duration::from_secs(10);

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether a transaction has locked a part of the state.
    #[inline]
    pub fn has_locks(&self) -> bool {
        !self.lock_table().is_empty()
    }

    /// Returns a transaction that has locked one of these parts of the state.
    pub fn lock_holder(&self, parts: &Parts) -> Option<TransactionId> {
        self.lock_table().holder(parts)
    }

    pub(crate) fn lock_table(&self) -> &LockTable {
        &self.tables.transactions.locks
    }

    /// Returns the parts that must be free before a query is answered; `None` if it waits for
    /// something else.
    pub(crate) fn parts_read_by(&self, query: &Bytes) -> Option<Parts> {
        if self.is_for_partition(query) {
            return self.parts_of_deferred(query);
        }
        let queries = match EffectQuery::in_request(query) {
            Some(EffectQuery::WithCursor(query)) if self.is_for_partition(&query) => {
                return self.parts_of_deferred(&query);
            }
            Some(EffectQuery::WithCursor(query)) => vec![query],
            Some(EffectQuery::Scan(range)) => {
                return Some(Parts::of_state(range.first()));
            }
            // The previous page has ended just above a locked key.
            Some(EffectQuery::ScanDown(range)) => {
                return Some(Parts::of_state(range.end?.strip_suffix('\0')?));
            }
            Some(EffectQuery::Export) => return Some(Parts::All),
            Some(EffectQuery::Log(query)) => return Some(Parts::of_state(&query.key)),
            Some(EffectQuery::Within(_, inner)) => {
                let lists_keys = EffectQuery::in_request(&inner)?.lists_keys();
                return if lists_keys { self.parts_read_by(&inner) } else { None };
            }
            Some(_) => return None,
            None if GroupCommand::is_encoded_in(query) => {
                TransactionQuery::decode_all(query.slice(1..)).ok()?.queries().to_vec()
            }
            None => vec![query.clone()],
        };
        let calls = Vec::from_iter(queries.into_iter().map(Call::Query));
        Some(Parts::of_calls(self.state_type, &calls))
    }

    /// Returns what a transaction has locked, if it is prepared.
    pub fn locks_of(&self, id: TransactionId) -> Option<&Parts> {
        self.tables.transactions.locks_of(id)
    }

    /// Returns the transactions that the group has not finished.
    pub fn unfinished(&self) -> impl Iterator<Item = Unfinished> + '_ {
        self.tables.transactions.unfinished()
    }

    /// Returns the time at which each branch in doubt was prepared.
    pub(crate) fn prepared_at(&self) -> impl Iterator<Item = WallTime> + '_ {
        self.tables.transactions.prepared_at()
    }

    /// Returns whether an encoded command may need a locked part. Only in a family is that known
    /// without decoding the command.
    pub(crate) fn may_be_locked(&self, command: &[u8]) -> bool {
        if !self.has_locks() {
            return false;
        }
        let key = split_key(command).filter(|_| self.state_type.is_family);
        let key = key.and_then(|(key, _)| str::from_utf8(key).ok());
        key.is_none_or(|key| self.lock_table().first_from(key) == Some(key))
    }

    /// Returns whether the group has finished all transactions.
    pub fn has_finished_all(&self) -> bool {
        self.tables.transactions.is_empty()
    }

    pub(super) fn answer_demand(&mut self, id: TransactionId, expires: WallTime) -> Reply {
        // A snapshot of an earlier version could not keep the cutoff.
        if !self.versions.takes_demands() {
            return Err(Rejection::Malformed);
        }
        Ok(self.tables.transactions.demand(self.now, id, expires).encoded().into())
    }

    /// Returns whether a transaction has locked what a command uses.
    pub(super) fn is_locked(&self, parts: &Parts) -> bool {
        self.has_locks() && self.lock_holder(parts).is_some()
    }

    /// Carries out an entry of a transaction.
    pub(super) fn execute_transaction(
        &mut self,
        command: TransactionCommand,
        task: Option<KeyTask>,
    ) -> Reply {
        self.last_command = self.applied;
        if !self.local.spares.is_empty() || self.awaits_receipts() {
            self.note_changes_by(&command);
        }
        let fed_keys = self.tables.logs.has_feed().then(|| self.keys_committed_by(&command));
        let reply = self.answer_entry(command, task);
        let collected = self.tables.transactions.take_effects();
        let has_run_calls = collected.counter.is_some();
        if let Some(field) = collected.discarded_field {
            self.note_lost_write(field);
        }
        self.store_effects(collected);
        if let Some(keys) = fed_keys.filter(|_| has_run_calls) {
            keys.iter().for_each(|key| self.tables.logs.note_change(key));
            self.record_changes();
        }
        self.withhold_fields();
        reply
    }

    /// Returns the keys of the states that an entry changes if it succeeds.
    fn keys_committed_by(&self, command: &TransactionCommand) -> BTreeSet<String> {
        let is_commit = matches!(command, TransactionCommand::Commit { .. });
        let own_calls = if is_commit { command.calls() } else { &[] };
        let prepared_calls = self.tables.transactions.calls_committed_by(command);
        self.keys_changed_by(own_calls.iter().chain(prepared_calls))
    }

    /// Notes the states that an entry may change.
    fn note_changes_by(&mut self, command: &TransactionCommand) {
        let keys = self.keys_committed_by(command);
        for key in &keys {
            self.local.spares.forget(key);
        }
        if self.awaits_receipts() {
            self.history.unconfirmed.keys.extend(keys);
        }
    }

    fn answer_entry(&mut self, command: TransactionCommand, task: Option<KeyTask>) -> Reply {
        // A leader of an earlier release may have accepted the entry. Its replica skips it, too.
        if !self.versions.has_transactions() {
            return Err(Rejection::Malformed);
        }
        // A snapshot of an earlier version could not keep the key of a branch.
        if task.is_some() && !self.versions.has_scopes() {
            return Err(Rejection::Malformed);
        }
        self.enter_transaction(&command)?;
        if let TransactionCommand::Begin { id, key } = &command {
            return self.begin_transaction(*id, key, task);
        }
        if let Some(refusal) = self.refusal_by_keys(&command, task.as_ref())? {
            return Ok(refusal.encoded().into());
        }
        let held_key = self.tables.transactions.key_released_by(&command).cloned();
        let timed = match command {
            // Only a faulty replica sends it so early.
            _ if command.concerns_time() && !self.versions.retimes_branches() => {
                return Err(Rejection::Malformed);
            }
            TransactionCommand::Prepare { id, reports_time: true, .. } => Some(id),
            TransactionCommand::Retime { id, to } => {
                // The next command on these states must not see an earlier time.
                self.follow_time(to);
                Some(id)
            }
            _ => None,
        };
        self.tables.transactions.applied = self.applied;
        let answer = match &command {
            TransactionCommand::Commit { procedure: Some(_), .. } => {
                self.commit_with_procedure(&command)?
            }
            _ => self.apply_to_table(&command)?,
        };
        if let Answer::Accepted { replies } = &answer {
            if self.awaits_receipts() {
                for (call, reply) in replies.iter().enumerate() {
                    let call = (call as u64).to_le_bytes();
                    self.history.unconfirmed.add_reply(&call, Some(reply), &self.additions.fields);
                }
            }
            self.record_keys(command, task, held_key, replies);
            if let Some(at) = timed.and_then(|id| self.tables.transactions.time_of(id)) {
                return Ok(Answer::Tried { replies: replies.clone(), at }.encoded().into());
            }
        } else if matches!(answer, Answer::Finished { .. } | Answer::Done) {
            self.record_keys(command, task, held_key, &[]);
        }
        self.encode(&answer)
    }

    /// Advances the time in the log to that of another group, if that is later.
    pub(super) fn follow_time(&mut self, to: WallTime) {
        if to.since(self.now) > CLOCK_SKEW_MAX {
            self.advance_time(to);
        }
        self.now = self.now.max(to);
    }

    /// Runs the procedure of a commit. If that succeeds, stores the decision, and carries out the
    /// calls that this group has prepared. They are for other partitions.
    fn commit_with_procedure(&mut self, command: &TransactionCommand) -> Result<Answer, Rejection> {
        let TransactionCommand::Commit {
            id, expires, participants, procedure: Some(input), ..
        } = command
        else {
            return Err(Rejection::Malformed);
        };
        let [Call::Command(procedure)] = command.calls() else { return Err(Rejection::Malformed) };
        if !self.is_for_partition(procedure) {
            return Err(Rejection::Malformed);
        }
        // The time must not advance between this check and the decision.
        self.follow_time(input.not_before);
        let transaction = (*id, *expires, participants.as_slice());
        if let Some(refusal) = self.tables.transactions.refusal_to_commit(self.now, transaction) {
            return Ok(refusal);
        }
        let reply = match self.run_last_call(*id, procedure, input) {
            Ok(reply) => reply,
            Err(refusal) => return Ok(refusal),
        };
        let decided = self.apply_to_table(command);
        assert!(
            matches!(decided, Ok(Answer::Accepted { .. })),
            "a procedure runs only with its commit"
        );
        Ok(Answer::Accepted { replies: vec![reply] })
    }

    /// Lets the table try or carry out the calls of an entry. A call that has failed is quarantined.
    fn apply_to_table(&mut self, command: &TransactionCommand) -> Result<Answer, Rejection> {
        let guard = Guard {
            index: self.applied,
            quarantine: &self.tables.quarantine,
            tracker: self.local.tracker.as_deref(),
        };
        let site = Site {
            position: self.position(),
            has_former_run_rules: self.versions.has_former_run_rules(),
            observer: self.local.observation.as_ref().map(|observation| observation.observer),
            kept_fields: self.kept_fields.as_deref(),
            refuses_new_fields: self.refuses_new_fields(),
            secret: self.history.secret.as_ref(),
            guard: Some(guard),
        };
        let answer = self.tables.transactions.apply(&mut self.machine, site, command);
        if let Ok(Answer::Failed { call, rejection: Rejection::Quarantined }) = answer
            && let Some(Call::Command(operation) | Call::Query(operation)) =
                command.calls().get(call as usize)
        {
            self.tables.quarantine.add(operation);
        }
        answer.map_err(|Blocked| Rejection::Locked)
    }

    /// Encodes a value with at most one allocation.
    pub(super) fn encode(&mut self, value: &dyn Encode) -> Reply {
        collect_reply(&mut self.local.scratch, |out| {
            value.encode(out);
            Ok(())
        })
    }

    /// Answers a query of a transaction.
    pub(super) fn answer_transaction(&self, query: &[u8]) -> Reply {
        let query = TransactionQuery::decode_all(Bytes::copy_from_slice(query));
        let query = query.map_err(|_| Rejection::Malformed)?;
        if query.queries().iter().any(|query| is_deeper(query, COMMAND_DEPTH_MAX)) {
            return Err(Rejection::Malformed);
        }
        query.queries().iter().try_for_each(|query| self.check_operation(query, false))?;
        match self.tables.transactions.answer(&self.machine, query) {
            Ok(answer) => Ok(answer.encoded().into()),
            Err(Blocked) => Err(Rejection::Locked),
        }
    }

    /// Checks the calls of a transaction, as if each were sent on its own.
    ///
    /// # Errors
    /// The reason why a call cannot be part of a transaction, as text.
    pub(super) fn check_transaction(&self, command: &TransactionCommand) -> Result<(), String> {
        if !self.versions.has_transactions() {
            return Err("not all members of the group know transactions yet".to_owned());
        }
        let has_procedure =
            matches!(command, TransactionCommand::Commit { procedure: Some(_), .. });
        for call in command.calls() {
            let (Call::Command(operation) | Call::Query(operation)) = call;
            if self.is_for_partition(operation) != has_procedure {
                return Err("only the last call of a transaction can be for a partition".to_owned());
            }
            match call {
                Call::Command(command) => {
                    let name = operation_name(command).unwrap_or_default();
                    if GroupCommand::is_encoded_in(command)
                        || !(self.state_type.of_call(command).is_transactional)(name)
                    {
                        return Err(format!(
                            "{name:?} cannot be part of a transaction; mark it `#[command(tx)]`"
                        ));
                    }
                    self.check_and_decode(command)?;
                }
                Call::Query(query) => {
                    if is_deeper(query, COMMAND_DEPTH_MAX) {
                        return Err(format!(
                            "a query is nested deeper than {COMMAND_DEPTH_MAX} levels"
                        ));
                    }
                }
            }
        }
        self.check_queried_tables(command)?;
        self.check_replies(command)
    }

    /// Checks that this program can read all commands of a transaction, as all replicas must. A
    /// command that panics while it is read does so on every replica, and refuses the transaction.
    pub(super) fn read_transaction(
        &self,
        command: &TransactionCommand,
    ) -> Result<(), super::StopReason> {
        // Another release may have prepared the branch, and saved it in a snapshot.
        for call in command
            .calls()
            .iter()
            .chain(self.tables.transactions.restored_calls_committed_by(command))
        {
            if let Call::Command(command) = call {
                self.read_users_command(command)?;
            }
        }
        if let (Err(reason), [Call::Command(procedure)]) =
            (self.check_replies(command), command.calls())
        {
            return Err(self.cannot_read(procedure, reason));
        }
        self.check_promised_replies(command)
    }

    /// Checks that this build commits a branch with the replies that its caller was given.
    fn check_promised_replies(
        &self,
        command: &TransactionCommand,
    ) -> Result<(), super::StopReason> {
        let is_checked = self.builds.as_ref().is_some_and(|builds| !builds.replays_any());
        // A run has no code of the user. It may keep a signal that its trial has ignored.
        if !is_checked || !self.versions.has_claims() || self.state_type.effects.is_workflow() {
            return Ok(());
        }
        let site = Site {
            position: self.position(),
            has_former_run_rules: self.versions.has_former_run_rules(),
            observer: None,
            kept_fields: self.kept_fields.as_deref(),
            refuses_new_fields: false,
            secret: self.history.secret.as_ref(),
            guard: None,
        };
        let hash = |reply: &[u8]| ValueHasher::new(&self.additions.fields).hash(reply);
        let is_same = |now: &[u8], promised: &[u8]| hash(now) == hash(promised);
        if self.tables.transactions.keeps_promise(&self.machine, site, command, &is_same) {
            return Ok(());
        }
        let what = "a reply in a prepared transaction differs".to_owned();
        Err(super::StopReason::OtherResults { what, by: self.history.claimed_by })
    }

    /// Returns whether a prepared branch may have been tried by another build.
    pub(crate) fn has_restored_branch(&self) -> bool {
        self.tables.transactions.has_restored_branch()
    }
}

/// Encodes a query of a transaction. Its first byte never occurs in the query of a user.
impl TransactionQuery {
    /// Returns the query as a client sends it.
    pub fn to_request(&self) -> Bytes {
        let mut bytes = vec![MARK];
        self.encode(&mut bytes);
        bytes.into()
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Answers a query from the current state.
    ///
    /// # Errors
    /// [`Rejection::Malformed`], [`Rejection::Panicked`], and [`Rejection::Locked`] if a
    /// transaction has locked what the query reads.
    pub fn query(&self, query: &[u8]) -> Reply {
        let reply = self.answer_query(query);
        if self.read_failure().is_some() && !self.bugs.has(Mutant::FailedReadAnswered) {
            // The query waits, until the server notices the failure and sends it to another node.
            return Err(Rejection::Locked);
        }
        reply
    }

    #[inline]
    fn answer_query(&self, query: &[u8]) -> Reply {
        if let Some((&MARK, rest)) = query.split_first() {
            return match EffectQuery::in_request(query) {
                Some(query) => self.answer_effect_query(query, &Default::default()),
                None => self.answer_transaction(rest),
            };
        }
        if is_deeper(query, COMMAND_DEPTH_MAX)
            || self.check_state_keys(query).is_err()
            || self.asks_for_impossible_key(query)
        {
            return Err(Rejection::Malformed);
        }
        self.check_operation(query, false)?;
        if self.tables.quarantine.rejects(query) {
            return Err(Rejection::Quarantined);
        }
        if self.is_for_partition(query) {
            return self.answer_for_partition(query);
        }
        let has_locks = self.has_locks();
        let is_locked = |parts: &Parts| self.lock_holder(parts).is_some();
        self.machine.answer_encoded(query, has_locks.then_some(&is_locked))
    }
}
