//! Reading of entries from the log, and the checks before the leader puts a command into it.

use bytes::Bytes;

use super::{
    AnyState, Commands, Read, Replica,
    batch::Batch,
    envelope::{BodyRef, EnvelopeRef},
    group_command::GroupCommand,
};
use crate::{
    base::{
        codec::{Decode, DecodeError},
        msgpack::{COMMAND_DEPTH_MAX, is_deeper},
    },
    state::{
        effects::{EffectCommand, runs::check_known_to_former_runs},
        request::{MARK, STATE_KEY_BYTES_MAX, split_key, with_key},
        spans::Action,
        state_machine::operation_name,
        stopped::StopReason,
        transaction::{Call, TransactionCommand, TransactionQuery, scope::KeyTask},
        versions::Versions,
    },
};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Checks that every replica can apply an entry. Returns the user's commands in it.
    pub(crate) fn check_entry(&self, envelope: &[u8]) -> Result<Option<Box<dyn Commands>>, String> {
        let envelope = EnvelopeRef::read(envelope).map_err(|error| error.to_string())?;
        let Some(command) = envelope.body.command() else { return Ok(None) };
        if GroupCommand::is_encoded_in(command)
            && let Some(effect) = EffectCommand::in_request(command)
        {
            self.read_effect_command(&effect, envelope.at).map_err(|reason| reason.to_string())?;
        }
        self.check_and_decode(command)
    }

    pub(super) fn check_and_decode(
        &self,
        command: &[u8],
    ) -> Result<Option<Box<dyn Commands>>, String> {
        if let Some(batch) = Batch::in_command(command) {
            return self.check_batch(batch).map(Some);
        }
        match group_command(command) {
            Some(Ok(GroupCommand::PassOver { index }))
                if self.stopped.as_ref().is_none_or(|stopped| stopped.index != index) =>
            {
                return Err(format!(
                    "entry {index} cannot be skipped: the leader's replica has not stopped at it"
                ));
            }
            Some(Ok(GroupCommand::PassOver { index }))
                if self.stopped.as_ref().is_some_and(|stopped| stopped.reason.blames_release()) =>
            {
                return Err(format!(
                    "entry {index} must not be skipped: the previous release can apply it"
                ));
            }
            Some(Ok(GroupCommand::Fail(place))) => self.check_fail(place)?,
            Some(Ok(GroupCommand::ClearQuarantine)) if !self.versions.has_quarantine() => {
                return Err("not all members of the group know the quarantine yet".to_owned());
            }
            Some(Ok(GroupCommand::Claim(claim))) => {
                return self.check_untrusted_claim(&claim).map(|()| None);
            }
            Some(Ok(GroupCommand::KeyLifetime(_))) if !self.versions.has_key_settings() => {
                return Err("not all members of the group know key lifetimes yet".to_owned());
            }
            Some(Ok(GroupCommand::DemandDecision { .. })) if !self.versions.takes_demands() => {
                return Err("not all members of the group know demands yet".to_owned());
            }
            Some(Ok(GroupCommand::DropExpired { .. })) if !self.versions.reaches_floor() => {
                return Err("not all members of the group know erasure yet".to_owned());
            }
            Some(Ok(GroupCommand::DropRenewedKeys { .. }))
                if !self.versions.keeps_age_of_keys() =>
            {
                return Err("not all members of the group know the age of keys yet".to_owned());
            }
            Some(Ok(GroupCommand::JumpNumbers)) if !self.versions.jumps_numbers() => {
                return Err("not all members of the group know jumps of numbers yet".to_owned());
            }
            Some(Ok(GroupCommand::ScopedTransaction(..))) if !self.versions.has_scopes() => {
                return Err("not all members of the group know keys with a scope yet".to_owned());
            }
            Some(Ok(GroupCommand::ScopedTransaction(_, task)))
                if matches!(task, KeyTask::Refuse(_)) && !self.versions.keeps_refusals() =>
            {
                return Err("not all members of the group keep refusals yet".to_owned());
            }
            Some(Ok(
                GroupCommand::Transaction(transaction)
                | GroupCommand::ScopedTransaction(transaction, _),
            )) => {
                return self.check_transaction(&transaction).map(|()| None);
            }
            Some(Ok(GroupCommand::Effect(effect))) => {
                return self.check_effect_command(&effect).map(|()| None);
            }
            Some(Ok(GroupCommand::Repair(step))) => self.check_repair_step(&step)?,
            Some(_) | None => self.check_limits(command)?,
        }
        match self.read_command(command).map_err(|reason| reason.to_string())? {
            Read::User(command) => Ok(Some(command)),
            Read::Session
            | Read::Group(_)
            | Read::Page(_)
            | Read::NewStates(_)
            | Read::Claim(_) => Ok(None),
        }
    }

    /// Checks a command as far as that needs no decoding.
    #[inline]
    pub(super) fn check_limits(&self, command: &[u8]) -> Result<(), String> {
        self.check_version(command)?;
        self.check_not_internal(command)?;
        self.check_state_keys(command)?;
        if is_deeper(command, COMMAND_DEPTH_MAX) {
            return Err(format!("the command is nested deeper than {COMMAND_DEPTH_MAX} levels"));
        }
        Ok(())
    }

    /// Checks the lengths of the keys in a command, a query or a transaction for a family. A state
    /// that is stored under a longer key stays reachable.
    ///
    /// # Errors
    /// The reason, as text.
    #[inline]
    pub(crate) fn check_state_keys(&self, request: &[u8]) -> Result<(), String> {
        if self.state_type.is_family && request.len() > STATE_KEY_BYTES_MAX {
            self.check_long_request(request)
        } else {
            Ok(())
        }
    }

    #[cold]
    fn check_long_request(&self, request: &[u8]) -> Result<(), String> {
        let check = |operation: &[u8]| match split_key(operation) {
            Some((key, _))
                if key.len() > STATE_KEY_BYTES_MAX
                    && !str::from_utf8(key).is_ok_and(|key| self.machine.contains(key)) =>
            {
                Err(format!(
                    "the key of a state has {} bytes, but the limit is {STATE_KEY_BYTES_MAX}; use \
                     a shorter one",
                    key.len()
                ))
            }
            Some(_) | None => Ok(()),
        };
        if let Some(Ok(entry)) = group_command(request)
            && let Some(command) = entry.transaction()
        {
            for Call::Command(operation) | Call::Query(operation) in command.calls() {
                check(operation)?;
            }
            return Ok(());
        }
        if let Some(key) = EffectCommand::key_deleted_by(request) {
            return check(&with_key(&key, &[]));
        }
        let query = request.strip_prefix(&[MARK]).map(Bytes::copy_from_slice);
        match query.and_then(|query| TransactionQuery::decode_all(query).ok()) {
            Some(query) => query.queries().iter().try_for_each(|query| check(query)),
            None => check(request),
        }
    }

    /// Returns whether a query names a text that is no key of the family. An earlier release may have
    /// stored a state under it, which stays readable.
    pub(super) fn asks_for_impossible_key(&self, query: &[u8]) -> bool {
        let Some((is_key, key)) = self.state_type.is_key.zip(self.key_of_command(query)) else {
            return false;
        };
        !is_key(key) && !self.machine.contains(key)
    }

    /// Checks whether the group's version of the program accepts a command.
    ///
    /// # Errors
    /// The version that the command needs, as text.
    pub(crate) fn check_version(&self, command: &[u8]) -> Result<(), String> {
        if self.versions.has_former_run_rules() && self.state_type.effects.is_workflow() {
            check_known_to_former_runs(command)?;
        }
        if self.versions.program >= self.program.version() {
            return Ok(());
        }
        let Some(name) = operation_name(command) else { return Ok(()) };
        let is_new = |table| {
            self.kept_fields.as_ref().is_some_and(|kept| kept.iter().all(|known| known != table))
        };
        let since = match self.state_type.table_of(command) {
            Some(table) if is_new(table) => self.program.version(),
            Some(_) | None => (self.state_type.of_call(command).since)(name),
        };
        if since <= self.versions.program {
            return Ok(());
        }
        Err(format!(
            "the group uses version {} of its program, and {name:?} needs version {since}; the \
             group uses that version once all members that store commands run a release with it",
            self.versions.program,
        ))
    }

    /// Does what [`Self::check_version`] does for each call, if a request is that of a transaction.
    #[inline]
    pub(crate) fn check_version_of_transaction(&self, request: &[u8]) -> Result<(), String> {
        if self.versions.program >= self.program.version() {
            return Ok(());
        }
        let decoded = GroupCommand::decode_copy(request);
        let Some(command) = decoded.as_ref().and_then(GroupCommand::transaction) else {
            return Ok(());
        };
        for Call::Command(operation) | Call::Query(operation) in command.calls() {
            self.check_version(operation)?;
        }
        Ok(())
    }

    /// Checks that all replicas have the tables that the queries in a transaction's entry read. The
    /// others would refuse the transaction, and so have other locks.
    ///
    /// # Errors
    /// The table that some lack, as text.
    pub(super) fn check_queried_tables(&self, command: &TransactionCommand) -> Result<(), String> {
        let Some(keyspace) = self.state_type.keyspace else { return Ok(()) };
        for call in command.calls() {
            let Call::Query(query) = call else { continue };
            let table = self.state_type.table_of(query);
            if let Some(table) = table.filter(|table| keyspace.number_of(table).is_none()) {
                return Err(format!("the leader's release has no table `{table}` yet"));
            }
            self.check_version(query)?;
        }
        Ok(())
    }

    /// Reads an entry, and checks that this replica would apply it as all others do.
    #[inline]
    pub(super) fn read<'a>(
        &self,
        entry: &'a Bytes,
        decoded: Option<Box<dyn Commands>>,
    ) -> Result<(EnvelopeRef<'a>, Read), StopReason> {
        let envelope = EnvelopeRef::read(entry).map_err(StopReason::UnreadableEntry)?;
        if let Some(commands) = decoded {
            return Ok((envelope, Read::User(commands)));
        }
        let Some(command) = envelope.body.command() else { return Ok((envelope, Read::Session)) };
        if !GroupCommand::is_encoded_in(command) || Batch::in_command(command).is_some() {
            return Ok((envelope, self.read_command(command)?));
        }
        let command = GroupCommand::decode_all(entry.slice_ref(command))
            .map_err(StopReason::UnreadableEntry)?;
        if let GroupCommand::Effect(effect) = &command {
            self.read_effect_command(effect, envelope.at)?;
        }
        Ok((envelope, self.read_group_command(command)?))
    }

    #[inline]
    pub(super) fn read_command(&self, command: &[u8]) -> Result<Read, StopReason> {
        if let Some(batch) = Batch::in_command(command) {
            return self.read_batch(batch).map(Read::User);
        }
        match group_command(command) {
            None => self.read_users_command(command),
            Some(read) => self.read_group_command(read.map_err(StopReason::UnreadableEntry)?),
        }
    }

    #[inline(never)]
    fn read_group_command(&self, group_command: GroupCommand) -> Result<Read, StopReason> {
        match &group_command {
            GroupCommand::Raise { to, .. } => self.check_versions(*to)?,
            GroupCommand::PassOver { index: passed } => {
                if *passed <= self.applied && !self.passed_over.contains(passed) {
                    return Err(StopReason::PassedOver { passed: *passed });
                }
            }
            GroupCommand::Fail(place) => {
                if place.index <= self.applied && !self.is_decided(*place) {
                    return Err(StopReason::PassedOver { passed: place.index });
                }
            }
            GroupCommand::Claim(claim) => {
                self.read_claim(claim)?;
                return Ok(Read::Claim(claim.clone()));
            }
            GroupCommand::Repair(step) => {
                if let Some(states) = self.read_new_states(step)? {
                    return Ok(states);
                }
            }
            GroupCommand::HandOver(step) => {
                if let Action::Expect(_, rules) = &step.action {
                    self.check_versions(rules.versions)?;
                }
                if let Some(page) = self.read_ended_page(step)? {
                    return Ok(Read::Page(Box::new((step.clone(), page))));
                }
            }
            GroupCommand::KeyLifetime(_)
            | GroupCommand::Advance { .. }
            | GroupCommand::JumpNumbers
            | GroupCommand::ClearQuarantine
            | GroupCommand::DropExpired { .. }
            | GroupCommand::DropRenewedKeys { .. }
            | GroupCommand::DemandDecision { .. }
            | GroupCommand::Effect(_) => {}
            GroupCommand::Transaction(command) | GroupCommand::ScopedTransaction(command, _) => {
                if self.versions.has_transactions() {
                    self.read_transaction(command)?;
                }
            }
        }
        Ok(Read::Group(Box::new(group_command)))
    }

    #[inline]
    pub(super) fn read_users_command(&self, command: &[u8]) -> Result<Read, StopReason> {
        let mut single = (self.state_type.commands)(None);
        self.decode_into(&mut *single, command).map(|()| Read::User(single))
    }

    #[inline]
    pub(super) fn decode_into(
        &self,
        commands: &mut dyn Commands,
        command: &[u8],
    ) -> Result<(), StopReason> {
        commands.push(&self.program, command).map_err(|reason| self.cannot_read(command, reason))
    }

    /// Returns why the replica stops at a command that this program cannot read.
    #[cold]
    pub(super) fn cannot_read(&self, command: &[u8], reason: String) -> StopReason {
        let command = operation_name(command).unwrap_or("without a name").to_owned();
        let version = self.versions.program;
        let known = self.program.version();
        StopReason::UnreadableCommand { command, version, known, reason }
    }

    /// Checks whether this program supports these versions.
    pub(super) fn check_versions(&self, needed: Versions) -> Result<(), StopReason> {
        let known = Versions::known(self.program.version());
        if needed.framework > known.framework {
            let needed = needed.framework;
            let known = known.framework;
            return Err(StopReason::OlderFramework { needed, known });
        }
        if needed.program > known.program {
            let needed = needed.program;
            let known = known.program;
            return Err(StopReason::OlderProgram { needed, known });
        }
        Ok(())
    }

    /// Returns why the replica stops at a command that carries a state which it cannot decode.
    pub(super) fn unreadable_state(&self, command: &str, key: &str, reason: &str) -> StopReason {
        StopReason::UnreadableCommand {
            command: command.to_owned(),
            version: self.versions.program,
            known: self.program.version(),
            reason: format!("the state of {key:?}: {reason}"),
        }
    }

    /// Returns whether an entry has a new idempotency key although the group already keeps `limit`
    /// keys. Such an entry must be refused, since no key is removed within its lifetime.
    pub fn lacks_room_for_key(&self, entry: &[u8], limit: usize) -> bool {
        let room = limit.saturating_sub(self.unsettled_keys());
        let are_keys_many = self.tables.keys.len() >= room && self.versions.keeps_keys_for_a_day();
        if !are_keys_many && self.machine.own_keys(self.now) < limit {
            return false;
        }
        let Ok(EnvelopeRef { at, body, .. }) = EnvelopeRef::read(entry) else { return false };
        let now = self.now.max(at);
        let Some(command) = body.command() else { return false };
        let is_full_for = |key: &[u8]| {
            are_keys_many
                && self.tables.keys.is_full_for(key, room, now - self.key_lifetime)
                && self.unsettled.as_ref().is_none_or(|unsettled| !unsettled.keys.contains_key(key))
        };
        if let Some(batch) = Batch::in_command(command) {
            return batch.with_keys().any(|(key, command)| {
                key.is_some_and(|key| is_full_for(&self.stored_key(key, command)))
            });
        }
        if let Some(group_command) = group_command(command)
            && !matches!(group_command, Ok(GroupCommand::Effect(_)))
        {
            if let Ok(GroupCommand::ScopedTransaction(TransactionCommand::Begin { key, .. }, _)) =
                &group_command
            {
                return self.name_of_refusal(key).is_some_and(|name| is_full_for(&name));
            }
            let Ok(
                GroupCommand::Transaction(TransactionCommand::Begin { key, .. })
                | GroupCommand::ScopedTransaction(_, KeyTask::Check(key)),
            ) = group_command
            else {
                return false;
            };
            return is_full_for(&self.stored_transaction_key(&key));
        }
        if let BodyRef::Keyed { key, .. } = &body
            && is_full_for(&self.stored_key(key, command))
        {
            return true;
        }
        let brings_key = || {
            let read = self.read_command(command);
            matches!(read, Ok(Read::User(command)) if self.machine.gets_key(&*command))
        };
        self.machine.own_keys(now) >= limit && brings_key()
    }
}

/// Reads a command of the framework itself; `None` if it is a user's command.
#[inline]
fn group_command(command: &[u8]) -> Option<Result<GroupCommand, DecodeError>> {
    let is_one = GroupCommand::is_encoded_in(command);
    is_one.then(|| GroupCommand::decode_all(Bytes::copy_from_slice(command)))
}
