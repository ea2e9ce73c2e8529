//! The replica: applies committed commands to the user's state machine, each exactly once.
//!
//! Besides the user's state, a replica keeps the sessions of clients and the table of idempotency
//! keys. Both depend only on the log, so they are the same on every replica. Nothing here reads a
//! local clock: the time comes from the entries ("time in the log").
//!
//! # Exactly once
//!
//! A session is opened by an entry of the log, and its id is the index of that entry. A request is
//! executed if the session has no reply for it and its number is not below those that the client
//! has acknowledged. Requests may arrive in any order, but one that names predecessors is executed
//! only after them. Sessions and idempotency keys expire by the time in the log. Requests of an
//! expired session are refused.
//!
//! A command is put into an [`Envelope`] where it is created, and the envelope is stored in the log
//! unchanged, except for its time. The leader corrects a wrong time ([`VoterClocks`]), so that one
//! fast clock does not make the sessions of other clients expire.

mod batch;
mod braking;
mod claims;
mod commands;
mod commuting;
mod containment;
pub(crate) mod disk;
mod effect_commands;
mod effect_queries;
mod envelope;
pub(crate) mod export;
mod group_command;
pub(crate) mod inspection;
pub(crate) mod invariants;
mod key_log;
mod key_table;
pub(crate) mod keyed_commands;
mod keys;
mod logs;
mod lookups;
mod number_jump;
mod observer;
mod pages;
pub(crate) mod pins;
mod predecessors;
mod procedures;
mod reading;
mod receipts;
pub(crate) mod repair;
mod saved;
mod sessions;
mod side_tables;
mod size;
mod size_sample;
mod spans;
pub(crate) mod totals;
mod transaction_keys;
mod transactions;
mod typed;
mod undo;
mod voter_clocks;
#[cfg(feature = "mutants")]
mod wrong;

use std::{cell::RefCell, collections::BTreeSet, mem, sync::Arc, time::Duration};

pub use batch::{BATCH_COMMAND_BYTES_MAX, BATCH_COMMANDS_MAX, Batch, BatchReplies};
use bytes::Bytes;
pub use commuting::key_hash;
pub use commuting::marked;
pub(crate) use commuting::{commuting_key, is_marked};
pub use disk::StoredStates;
pub use envelope::{Body, Envelope, RequestId, SessionId};
pub(crate) use envelope::{BodyRef, EnvelopeRef, FROM_SINK, Numbered};
pub use group_command::GroupCommand;
pub(crate) use group_command::check_each;
pub use keys::{
    KEY_BYTES_MAX, KEY_LIFETIME, KEYS_MAX, KeyUsage, LONG_REPLIES_BYTES_MAX, SHORT_REPLY_BYTES,
};
pub(crate) use keys::{scoped_to_state, without_scope};
pub(crate) use observer::Observation;
pub use observer::key_and_operation;
pub(crate) use pages::CopyCursor;
pub(crate) use predecessors::{Predecessor, Predecessors};
pub use saved::SaveError;
pub(crate) use saved::skip_tables;
pub use sessions::{SESSION_LIFETIME, SESSION_WINDOW};
pub use size::Size;
pub use spans::with_key_of;
pub use undo::{Spare, Step as CommandStep, Steps};
pub use voter_clocks::{ClockReading, SETTLED, VoterClocks};

use self::{
    sessions::{RequestCheck, Sessions, digest},
    side_tables::{Ages, SideTables},
};
#[cfg(feature = "mutants")]
pub use super::mutant::Mutant;
#[cfg(not(feature = "mutants"))]
pub(crate) use super::mutant::Mutant;
pub use super::{
    any_state::{AnyReplica, AnyState, Cause, Commands, Observed, Observer, Program, StateType},
    reply::{REPLY_BYTES_MAX, Rejection, Reply},
    restore_error::RestoreError,
    stopped::{StopReason, Stopped},
    versions::{FRAMEWORK_VERSION, Versions},
};
use crate::{
    base::{
        bug_switch::{Bugs, mutant},
        time::WallTime,
    },
    contract::{
        log::{Decided, Index},
        process::GroupId,
    },
    state::{
        containment::{Hold, Place, Tracker},
        history::{Additions, Builds, Claim, History},
        reply::encode_reply,
        spans::{Mutant as HandOverMutant, Step},
        state_machine::Cx,
        transaction::Parts,
    },
};

/// A replica of the state machine `S`.
#[derive(Clone, Debug)]
pub struct Replica<S: ?Sized> {
    state_type: &'static StateType,
    group: GroupId,
    applied: Index,
    /// By how much the index that commands see exceeds that of the log: see `number_jump.rs`.
    index_offset: u64,
    now: WallTime,
    sessions: Sessions,
    unsettled: Option<Box<commuting::Unsettled>>,
    key_lifetime: Duration,
    program: Program,
    /// The versions that all replicas of the group use.
    versions: Versions,
    /// The fields of the state in the group's version of the program; empty if they are not known.
    fields: Vec<String>,
    /// The fields of the state that keep their values; `None` if all do.
    kept_fields: Option<Vec<String>>,
    history: History,
    /// What this program has added to the schema in `history`.
    additions: Additions,
    builds: Option<Builds>,
    last_command: Index,
    /// The entries that all replicas of the group skip.
    passed_over: BTreeSet<Index>,
    stopped: Option<Box<Stopped>>,
    tables: SideTables,
    pub(crate) local: Local,
    region: Option<Box<spans::RegionState>>,
    repair: Option<Box<repair::Pieces>>,
    hand_over_bugs: Bugs<HandOverMutant>,
    /// Whether the part that a command changes is noted. Otherwise each command counts as a change
    /// of the whole state, for transactions that read it.
    notes_parts: bool,
    /// Whether `machine` is a [`StoredStates`]. Asking it would cost each command a virtual call.
    is_on_disk: bool,
    bugs: Bugs<Mutant>,
    /// It is the last field, so that it can be a trait object.
    machine: S,
}

/// What a replica keeps only for its own process. A copy begins without it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Local {
    /// A field that does not keep its value, if a command has written to it since the server last
    /// looked.
    pub(crate) discarded_field: Option<&'static str>,
    /// The same, if the command was refused for it.
    pub(crate) refused_field: Option<&'static str>,
    spares: undo::Spares,
    pins: pins::Pins,
    /// A query adds to it too.
    deferred: RefCell<procedures::Deferred>,
    size_sample: Option<Box<size_sample::SizeSample>>,
    /// The buffer in which replies are encoded.
    scratch: Vec<u8>,
    /// Only the simulation of a service observes a replica. It does not observe copies.
    pub(crate) observation: Option<Box<Observation>>,
    pub(crate) tracker: Option<Arc<dyn Tracker>>,
    pub(crate) hold: Option<Hold>,
    /// The number of the user's calls that the present entry has begun.
    calls_in_entry: u16,
}

/// The content of an entry after it was read.
enum Read {
    /// Opens a session.
    Session,
    /// A command of the user's state machine, or a batch.
    User(Box<dyn Commands>),
    /// A command of the framework. It is large, and every command moves this enum.
    Group(Box<GroupCommand>),
    /// A step of a hand-over, with the page that it ends.
    Page(Box<(Step, pages::ReadPage)>),
    /// The states that the last piece of a repair completes.
    NewStates(Box<repair::NewStates>),
    /// The claim of a leader.
    Claim(Box<Claim>),
}

impl Replica<()> {
    pub(super) fn without_state(state_type: &'static StateType, group: GroupId) -> Self {
        Self {
            state_type,
            group,
            applied: Index::ZERO,
            index_offset: 0,
            now: WallTime::default(),
            sessions: Sessions::default(),
            unsettled: None,
            key_lifetime: KEY_LIFETIME,
            program: state_type.program,
            versions: Versions::FIRST,
            fields: Vec::new(),
            kept_fields: None,
            history: History::default(),
            additions: Additions::default(),
            builds: None,
            last_command: Index::ZERO,
            passed_over: BTreeSet::new(),
            stopped: None,
            tables: SideTables::default(),
            local: Local::default(),
            region: None,
            repair: None,
            hand_over_bugs: Bugs::default(),
            notes_parts: state_type.has_transactions(),
            is_on_disk: false,
            bugs: Bugs::default(),
            machine: (),
        }
    }

    pub(super) fn with_state<S>(self, machine: S) -> Replica<S> {
        Replica {
            state_type: self.state_type,
            group: self.group,
            applied: self.applied,
            index_offset: self.index_offset,
            now: self.now,
            sessions: self.sessions,
            unsettled: self.unsettled,
            key_lifetime: self.key_lifetime,
            program: self.program,
            versions: self.versions,
            fields: self.fields,
            kept_fields: self.kept_fields,
            history: self.history,
            additions: self.additions,
            builds: self.builds,
            last_command: self.last_command,
            passed_over: self.passed_over,
            stopped: self.stopped,
            tables: self.tables,
            local: self.local,
            region: self.region,
            repair: self.repair,
            hand_over_bugs: self.hand_over_bugs,
            notes_parts: self.notes_parts,
            is_on_disk: self.is_on_disk,
            bugs: self.bugs,
            machine,
        }
    }
}

impl AnyReplica {
    /// Returns an empty replica of the same group, which checks calls as one with these values does.
    pub(crate) fn without_data(&self, versions: Versions, key_lifetime: Duration) -> Box<Self> {
        let mut empty = self.state_type.replica(self.group);
        empty.program = self.program;
        empty.bugs = self.bugs;
        empty.key_lifetime = key_lifetime;
        empty.set_versions(versions);
        empty
    }

    /// Returns a copy.
    pub fn copy(&self) -> Box<Self> {
        self.machine.copy(None).into_replica(self.copy_without_state())
    }

    fn copy_without_state(&self) -> Replica<()> {
        Replica {
            state_type: self.state_type,
            group: self.group,
            applied: self.applied,
            index_offset: self.index_offset,
            now: self.now,
            sessions: self.sessions.clone(),
            unsettled: self.unsettled.clone(),
            key_lifetime: self.key_lifetime,
            program: self.program,
            versions: self.versions,
            fields: self.fields.clone(),
            kept_fields: self.kept_fields.clone(),
            history: self.history.clone(),
            additions: self.additions.clone(),
            builds: self.builds.clone(),
            last_command: self.last_command,
            passed_over: self.passed_over.clone(),
            stopped: self.stopped.clone(),
            tables: self.tables.clone(),
            local: Local::default(),
            region: self.region.clone(),
            repair: self.repair.clone(),
            hand_over_bugs: self.hand_over_bugs,
            notes_parts: self.notes_parts,
            is_on_disk: self.is_on_disk,
            bugs: self.bugs,
            machine: (),
        }
    }

    /// Moves the user's state, the sessions and the keys into a replica that equals this one. Until
    /// [`take_back`](Self::take_back), this one must get no entry to apply or check, and no query.
    #[must_use]
    pub fn lend(&mut self) -> Box<Self> {
        let sessions = mem::take(&mut self.sessions);
        let keys = mem::take(&mut self.tables.keys);
        let mut machine = (self.state_type.default)();
        machine.exchange(&mut self.machine);
        let mut lent = Replica { sessions, ..self.copy_without_state() };
        lent.tables.keys = keys;
        machine.into_replica(lent)
    }

    /// Takes back what [`lend`](Self::lend) has moved out.
    ///
    /// # Panics
    /// If an entry was applied in between.
    pub fn take_back(&mut self, lent: &mut Self) {
        assert!(self.applied == lent.applied, "nothing is applied while the state is lent");
        self.machine.exchange(&mut lent.machine);
        self.sessions = mem::take(&mut lent.sessions);
        self.tables.keys = mem::take(&mut lent.tables.keys);
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    pub(crate) fn set_program(&mut self, program: Program) {
        self.program = program;
        self.update_kept_fields();
    }

    /// Starts the group with other versions than the first ones. All its replicas must use the
    /// same.
    pub(crate) fn set_versions(&mut self, versions: Versions) {
        self.versions = versions;
        self.update_use_of_pieces();
        self.update_kept_fields();
    }

    /// Puts a known bug back.
    #[cfg(feature = "mutants")]
    pub(crate) fn set_bugs(&mut self, bugs: Bugs<Mutant>) {
        self.bugs = bugs;
        self.sessions.bugs = bugs;
    }

    /// Returns the type of the state machine.
    pub fn state_type(&self) -> &'static StateType {
        self.state_type
    }

    /// Returns the program of the replica.
    pub fn program(&self) -> Program {
        self.program
    }

    /// Returns the known bug that is enabled. It may be a bug of the replica's host.
    pub(crate) fn bugs(&self) -> Bugs<Mutant> {
        self.bugs
    }

    /// Applies an encoded command that no log has, to a copy for a backup.
    ///
    /// # Panics
    /// If the bytes are not a command of `S`.
    pub fn apply_outside_log(&mut self, command: &[u8]) {
        let mut cx = Cx::new(self.group, self.applied, self.now);
        self.machine.apply_encoded(command, &mut cx, false).expect("the host has made the command");
    }

    /// Returns the last index applied.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the time in the log at the last index applied.
    pub fn now(&self) -> WallTime {
        self.now
    }

    /// Returns the user's state.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// Returns the versions that the group uses.
    pub fn versions(&self) -> Versions {
        self.versions
    }

    /// Returns whether a snapshot can be taken: programs of the group's version must be able to
    /// read it.
    pub fn is_saveable(&self) -> bool {
        self.program.form() <= self.versions.program
    }

    /// Returns whether a command of the last entry has failed, outside of a transaction.
    pub(crate) fn has_failure(&self) -> bool {
        self.local.spares.has_failure
    }

    /// Returns why the replica has stopped applying entries, if it has.
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_deref()
    }

    /// Applies the next committed entry. Returns `None` for an entry of the consensus protocol
    /// itself, for a claim, and when the replica has [stopped](Self::stopped).
    ///
    /// The replica stops at an entry that it cannot read. Its state does not change, and neither
    /// that entry nor a later one counts as applied. The host keeps these entries, and passes them
    /// to [`look_ahead`](Self::look_ahead).
    ///
    /// # Panics
    /// If `decided` does not follow the last applied entry: the host lost or reordered entries.
    pub fn apply(&mut self, decided: &Decided) -> Option<Reply> {
        self.apply_commands(decided, None)
    }

    /// Applies the next committed entry. The leader passes the commands that it has checked.
    pub(crate) fn apply_commands(
        &mut self,
        decided: &Decided,
        decoded: Option<Box<dyn Commands>>,
    ) -> Option<Reply> {
        if self.stopped.is_some() {
            return None;
        }
        assert!(decided.index == self.applied.next(), "decided entries are applied in order");
        if let Some(stopped) = self.stop_for_hold(decided.index) {
            self.stopped = Some(Box::new(stopped));
            return None;
        }
        self.enter_entry(decided.index);
        let reply = self.apply_entry(decided, decoded);
        self.leave_entry();
        reply
    }

    #[inline]
    fn apply_entry(
        &mut self,
        decided: &Decided,
        decoded: Option<Box<dyn Commands>>,
    ) -> Option<Reply> {
        self.local.spares.has_failure = false;
        let key = decided.command.as_deref().and_then(commuting_key);
        if key.is_none() {
            self.on_barrier();
        }
        let Some(command) = &decided.command else {
            self.applied = decided.index;
            return None;
        };
        if self.passed_over.contains(&decided.index) {
            self.applied = decided.index;
            return Some(Err(Rejection::Malformed));
        }
        let read = self.check_authority(command).and_then(|()| self.read(command, decoded));
        let (envelope, read) = match read {
            Ok(read) => read,
            Err(reason) => {
                mutant! { if let Some(reply) = wrong::skip_entry(self) { return Some(reply) } }
                self.stopped = Some(Box::new(Stopped { index: decided.index, reason }));
                return None;
            }
        };
        self.applied = decided.index;
        // A claim belongs to no session. A repeat does no harm.
        if let Read::Claim(claim) = read {
            self.apply_claim(*claim);
            return None;
        }
        self.count_for_receipt(command);
        if let Some(key) = key {
            return Some(self.apply_commuting(key, envelope, read));
        }

        // Time in the log never goes back, even if the clocks of the nodes that stamped the entries
        // differ.
        self.now = self.now.max(envelope.at);
        Some(match envelope.body.numbered() {
            Some(numbered) => self.apply_in_session(numbered, envelope, read),
            None => self.apply_body(envelope.body, read),
        })
    }

    /// Opens a session, or executes a command unless its idempotency key shows it as a repeat.
    #[inline]
    fn apply_body(&mut self, body: BodyRef<'_>, read: Read) -> Reply {
        match body {
            BodyRef::Open => {
                self.limit_idle_sessions();
                let session = self.sessions.open(self.applied, self.now);
                Ok(Bytes::copy_from_slice(&session.0.to_le_bytes()))
            }
            BodyRef::InSession { command, .. } => self.execute(read, command),
            BodyRef::Keyed { key, digest, command, .. } => {
                self.apply_keyed(key, digest, command, |replica| replica.execute(read, command))
            }
        }
    }

    /// Reads an entry that will be applied later, because it may be a [`GroupCommand::PassOver`] or
    /// a [`GroupCommand::Fail`], which concern an earlier entry. Returns whether a replica that
    /// stopped at that earlier entry can continue.
    ///
    /// The host must pass each entry to this function as soon as it is committed, before it applies
    /// the earlier ones, and also while the replica is stopped.
    pub fn look_ahead(&mut self, decided: &Decided) -> bool {
        match decided.command.as_deref().and_then(GroupCommand::rare_in_entry) {
            Some(GroupCommand::PassOver { index }) if index > self.applied => {
                self.passed_over.insert(index);
            }
            Some(GroupCommand::Fail(place)) if place.index > self.applied => {
                self.tables.quarantine.failed.insert(place);
            }
            Some(_) | None => return false,
        }
        let continues = match self.held_at() {
            Some(hold) => self.is_decided(hold.place),
            None => self.stopped().is_some_and(|stopped| self.passed_over.contains(&stopped.index)),
        };
        if continues {
            self.stopped = None;
        }
        continues
    }

    /// Executes a request, unless it is a repeat or would overtake a predecessor.
    fn apply_in_session(
        &mut self,
        Numbered { session, request, low }: Numbered,
        envelope: EnvelopeRef<'_>,
        read: Read,
    ) -> Reply {
        let command = envelope.body.command().unwrap_or_default();
        match self.sessions.check(session, request, low, command, self.now) {
            RequestCheck::Fresh => {
                let has_ended = |earlier| self.sessions.has_ended(session, earlier);
                let has_turn = envelope.predecessors.iter().all(has_ended);
                let reply = if has_turn || self.bugs.has(Mutant::PredecessorsIgnored) {
                    self.apply_body(envelope.body, read)
                } else {
                    Err(self.reject_early_command(command))
                };
                // Such a command has changed nothing, and is sent again.
                if !matches!(reply, Err(Rejection::Locked | Rejection::OutOfTurn)) {
                    self.sessions.remember(session, request, digest(command), reply.clone());
                    self.limit_session_replies();
                }
                reply
            }
            RequestCheck::Repeated(reply) => reply,
            RequestCheck::Refused(rejection) => Err(rejection),
        }
    }

    /// Returns the rejection of a command that is ahead of its predecessors. If its key has moved, it
    /// is told so at once. Otherwise each command to that key would need a round trip of its own.
    #[cold]
    fn reject_early_command(&self, command: &[u8]) -> Rejection {
        match with_key_of(command, |key| self.check_key(key, true)) {
            Some(Err(Rejection::Moved)) => Rejection::Moved,
            Some(_) | None => Rejection::OutOfTurn,
        }
    }

    fn execute(&mut self, read: Read, command: &[u8]) -> Reply {
        match read {
            Read::User(mut commands) => match commands.batched() {
                Some(count) => self.execute_batch(&mut *commands, count, command),
                None => {
                    self.enter(command)?;
                    self.execute_single(&mut *commands, command)
                }
            },
            Read::Page(page) => self.execute_step(page.0, Some(page.1)),
            Read::NewStates(states) => self.replace_states(*states),
            Read::Group(command) => self.execute_group_command(*command),
            Read::Session | Read::Claim(_) => Err(Rejection::Malformed),
        }
    }

    /// Determines which fields of the state keep their values, and resets the others to their
    /// defaults.
    pub(super) fn update_kept_fields(&mut self) {
        self.kept_fields =
            self.program.kept_fields(self.state_type, self.versions.program, &self.fields);
        self.forget_spares();
        self.withhold_fields();
    }

    fn withhold_fields(&mut self) {
        if let Some(kept) = &self.kept_fields {
            self.machine.keep_fields(kept);
        }
    }

    /// Moves the time forward without making keys and sessions older.
    fn advance_time(&mut self, to: WallTime) {
        let by = to.0.saturating_sub(self.now.0);
        if by > 0 {
            self.tables.keys.extend_lifetime(by);
            self.sessions.extend_lifetime(by);
        }
        self.now = WallTime(self.now.0 + by);
    }

    /// Replies with the index of the entry, or with `None` if some old events had to stay.
    fn drop_expired(&mut self, history_age: Option<Duration>) -> Reply {
        // A pin may have the values that this erasure is for.
        self.local.pins.end_all();
        self.sessions.expire(self.now);
        let ages = Ages {
            oldest_key: self.now - self.key_lifetime,
            oldest_history: history_age.map(|age| self.now - age),
        };
        let mut is_complete = true;
        for table in self.tables.each_mut() {
            is_complete &= table.drop_expired(ages);
        }
        self.forget_quarantine_of_deleted_states();
        if let Some(oldest_kept) = ages.oldest_history {
            self.machine.drop_history(oldest_kept, self.now);
        }
        encode_reply(&mut self.local.scratch, &is_complete.then_some(self.applied.0), true)
    }

    #[inline(never)]
    fn execute_group_command(&mut self, command: GroupCommand) -> Reply {
        match command {
            // The leader sends it again after the hand-over.
            GroupCommand::Raise { .. } if !self.may_raise() => {
                encode_reply(&mut self.local.scratch, &self.versions.program, true)
            }
            GroupCommand::Repair(step) => self.execute_repair_step(step),
            GroupCommand::HandOver(step) => self.execute_step(step, None),
            GroupCommand::Raise { to, fields } => {
                if !self.versions.keeps_keys_for_a_day() && to.keeps_keys_for_a_day() {
                    self.tables.keys.unquote();
                }
                self.note_former_homes(to.framework);
                if !self.versions.has_effects() && to.has_effects() {
                    // The group may come from a backup whose cluster has gone on to draw numbers.
                    self.tables.effects.numbers.counter = self.applied.0;
                    self.tables.effects.numbers.origin = self.now.0 as u32;
                }
                if to.program > self.versions.program {
                    // The new version may have mended the calls.
                    self.tables.quarantine.names.clear();
                }
                if to.program > self.versions.program || self.fields.is_empty() {
                    self.fields = fields;
                }
                self.versions.framework = self.versions.framework.max(to.framework);
                self.versions.program = self.versions.program.max(to.program);
                self.update_use_of_pieces();
                self.update_kept_fields();
                self.tables.transactions.note_change(&Parts::All, self.applied);
                self.limit_session_replies();
                encode_reply(&mut self.local.scratch, &self.versions.program, true)
            }
            // Nothing is left to do: the replica has skipped that entry or call already.
            GroupCommand::PassOver { index } | GroupCommand::Fail(Place { index, .. }) => {
                encode_reply(&mut self.local.scratch, &index.0, true)
            }
            GroupCommand::ClearQuarantine => self.clear_quarantine(),
            GroupCommand::Advance { to } => {
                self.advance_time(to);
                encode_reply(&mut self.local.scratch, &self.now.0, true)
            }
            // Only a faulty replica sends it so early. A snapshot could not keep it.
            GroupCommand::KeyLifetime(_) if !self.versions.has_key_settings() => {
                Err(Rejection::Malformed)
            }
            GroupCommand::KeyLifetime(lifetime) => {
                self.expire_keys();
                self.key_lifetime = lifetime;
                self.expire_keys();
                encode_reply(&mut self.local.scratch, &(), true)
            }
            GroupCommand::Claim(_) => Err(Rejection::Malformed),
            GroupCommand::JumpNumbers => self.jump_numbers(),
            GroupCommand::DropExpired { history_age } => self.drop_expired(history_age),
            GroupCommand::DropRenewedKeys { after } => self.drop_renewed_keys(&after),
            GroupCommand::DemandDecision { id, expires } => self.answer_demand(id, expires),
            GroupCommand::Effect(command) => self.execute_effect_command(command),
            GroupCommand::Transaction(command) => self.execute_transaction(command, None),
            GroupCommand::ScopedTransaction(command, task) => {
                self.execute_transaction(command, Some(task))
            }
        }
    }
}
