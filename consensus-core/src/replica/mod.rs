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
//! has acknowledged. Requests may arrive in any order. Sessions and idempotency keys expire by the
//! time in the log. Requests of an expired session are refused.
//!
//! A command is put into an [`Envelope`] where it is created, and the envelope is stored in the log
//! unchanged, except for its time. The leader corrects a wrong time ([`VoterClocks`]), so that one
//! fast clock does not make the sessions of other clients expire.

mod batch;
mod envelope;
mod group_command;
mod keyed_commands;
mod keys;
mod mutant;
mod program;
mod reading;
mod reply;
mod saved;
mod sessions;
mod stopped;
mod transactions;
mod voter_clocks;

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

pub use batch::{BATCH_COMMAND_BYTES_MAX, BATCH_COMMANDS_MAX, BATCHES_FROM, Batch, BatchReplies};
use bytes::Bytes;
pub use envelope::{Body, Envelope, RequestId, STAMP_AGE_MAX, SessionId};
pub(crate) use envelope::{BodyRef, EnvelopeRef};
pub use group_command::GroupCommand;
pub use keys::{
    KEY_BYTES_MAX, KEY_LIFETIME, KEYS_MAX, LONG_REPLIES_BYTES_MAX, SCOPED_KEYS_FROM,
    SHORT_REPLY_BYTES,
};
pub(crate) use keys::{scoped_to_state, unquoted, without_scope};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
#[cfg(not(feature = "mutants"))]
pub(crate) use mutant::Mutant;
pub use program::{FRAMEWORK_VERSION, Program, Versions};
pub use reading::Decoded;
pub use reply::{REPLY_BYTES_MAX, Rejection, Reply};
pub(crate) use reply::{copy_reply, encode_reply};
pub use saved::{RestoreError, SaveError};
pub(crate) use saved::{put_reply, take_reply};
pub use sessions::{SESSION_LIFETIME, SESSION_WINDOW, SESSIONS_MAX};
pub use stopped::{StopReason, Stopped};
pub use transactions::TRANSACTIONS_FROM;
pub use voter_clocks::{ClockReading, SETTLED, VoterClocks};

use self::{
    keys::Keys,
    reply::{append_reply, collect_reply},
    sessions::{RequestCheck, Sessions},
};
use crate::{
    encoding::read_value,
    log::{Decided, Index},
    mutation::Bugs,
    process::GroupId,
    state_machine::{Cx, StateMachine},
    time::WallTime,
    transaction::{Parts, TransactionTable},
};

/// The framework version from which on every idempotency key is kept for its whole day, and a key
/// in quotes equals the same key without quotes.
const KEYS_STAY_FROM: u32 = 1;

/// A replica of the state machine `S`.
#[derive(Clone, Debug)]
pub struct Replica<S> {
    group: GroupId,
    machine: S,
    applied: Index,
    now: WallTime,
    sessions: Sessions,
    keys: Keys,
    program: Program,
    /// The versions that all replicas of the group use.
    versions: Versions,
    /// The fields of the state in the group's version of the program; empty if they are not known.
    fields: Vec<String>,
    /// The fields of the state that keep their values; `None` if all do.
    kept_fields: Option<Vec<String>>,
    /// The entries that all replicas of the group skip.
    passed_over: BTreeSet<Index>,
    stopped: Option<Box<Stopped>>,
    transactions: TransactionTable,
    /// Whether the part that a command changes is noted. Otherwise each command counts as a change
    /// of the whole state, for transactions that read it.
    notes_parts: bool,
    /// The buffer in which replies are encoded.
    scratch: Vec<u8>,
    bugs: Bugs<Mutant>,
}

/// The content of an entry after it was read.
enum Read<C> {
    /// Opens a session.
    Session,
    /// A command of the user's state machine.
    User(C),
    /// A command of the framework. It is large, and every command moves this enum.
    Group(Box<GroupCommand>),
    /// The commands of a batch; `None` for one that panics while it is read.
    Batch(Vec<Option<C>>),
    /// The commands of a batch, which the leader has decoded before.
    Checked(Vec<C>),
    /// A command that panics while it is read, on every replica.
    Panics,
}

impl<S: StateMachine> Replica<S> {
    /// Creates the replica of `group` before its first command.
    pub fn new(group: GroupId) -> Self {
        let mut replica = Self {
            group,
            machine: S::default(),
            applied: Index::ZERO,
            now: WallTime::default(),
            sessions: Sessions::default(),
            keys: Keys::default(),
            program: Program::of::<S>(),
            versions: Versions::FIRST,
            fields: Vec::new(),
            kept_fields: None,
            passed_over: BTreeSet::new(),
            stopped: None,
            transactions: TransactionTable::default(),
            notes_parts: has_transactions::<S>(),
            scratch: Vec::new(),
            bugs: Bugs::default(),
        };
        replica.update_kept_fields();
        replica
    }

    /// Makes the replica behave like one of another release of the program.
    #[must_use]
    pub fn with_program(mut self, program: Program) -> Self {
        self.program = program;
        self.update_kept_fields();
        self
    }

    /// Starts the group with other versions than the first ones. All its replicas must use the
    /// same.
    #[must_use]
    pub(crate) fn with_versions(mut self, versions: Versions) -> Self {
        self.versions = versions;
        self.update_kept_fields();
        self
    }

    /// Enables a known bug, for tests that must detect it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(mut self, mutant: Mutant) -> Self {
        self.bugs = Bugs::only(mutant);
        self.sessions.bugs = self.bugs;
        self.keys.bugs = self.bugs;
        self
    }

    /// Enables a known bug of transactions, for tests that must detect it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_transaction_mutant(self, mutant: crate::transaction::Mutant) -> Self {
        self.with_transaction_bugs(Bugs::only(mutant))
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
    #[doc(hidden)]
    pub fn apply_outside_log(&mut self, command: &[u8]) {
        let command = read_value(command).expect("the host has encoded the command");
        self.machine.apply(&mut Cx::new(self.group, self.applied, self.now), command);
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
        self.program.form() <= self.versions.program || self.bugs.has(Mutant::SnapshotUnreadable)
    }

    /// Returns why the replica has stopped applying entries, if it has.
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_deref()
    }

    /// Applies the next committed entry. Returns `None` for an entry of the consensus protocol
    /// itself, and when the replica has [stopped](Self::stopped).
    ///
    /// The replica stops at an entry that it cannot read. Its state does not change, and neither
    /// that entry nor a later one counts as applied. The host keeps these entries, and passes them
    /// to [`look_ahead`](Self::look_ahead).
    ///
    /// # Panics
    /// If `decided` does not follow the last applied entry: the host lost or reordered entries.
    pub fn apply(&mut self, decided: &Decided) -> Option<Reply> {
        self.apply_read(decided, None)
    }

    /// Applies the next committed entry, as [`Self::apply`] does. The leader passes the command
    /// that it [read](Self::check) before it put the entry into the log, so that the command is not
    /// decoded again.
    pub fn apply_read(
        &mut self,
        decided: &Decided,
        command_read: Option<S::Command>,
    ) -> Option<Reply> {
        self.apply_decoded(decided, command_read.map_or(Decoded::Nothing, Decoded::Command))
    }

    /// Applies the next committed entry, as [`Self::apply_read`] does, also if it is a batch.
    pub fn apply_decoded(
        &mut self,
        decided: &Decided,
        decoded: Decoded<S::Command>,
    ) -> Option<Reply> {
        if self.stopped.is_some() {
            return None;
        }
        assert!(decided.index == self.applied.next(), "decided entries are applied in order");
        let Some(command) = &decided.command else {
            self.applied = decided.index;
            return None;
        };
        if self.passed_over.contains(&decided.index) {
            self.applied = decided.index;
            return Some(Err(Rejection::Malformed));
        }
        let (envelope, read) = match self.read(command, decoded) {
            Ok(read) => read,
            Err(_) if self.bugs.has(Mutant::UnreadableSkipped) => {
                self.applied = decided.index;
                return Some(Err(Rejection::Malformed));
            }
            Err(reason) => {
                self.stopped = Some(Box::new(Stopped { index: decided.index, reason }));
                return None;
            }
        };
        self.applied = decided.index;

        // Time in the log never goes back, even if the clocks of the nodes that stamped the entries
        // differ.
        self.now = self.now.max(envelope.at);
        if self.bugs.has(Mutant::TimeGoesBack) {
            self.now = envelope.at;
        }
        self.transactions.expire(self.now);
        let is_from_other_node = decided.ticket.is_none();
        Some(match envelope.body {
            BodyRef::Open => {
                let session = self.sessions.open(decided.index, self.now);
                Ok(Bytes::copy_from_slice(&session.0.to_le_bytes()))
            }
            BodyRef::InSession { .. }
                if is_from_other_node && self.bugs.has(Mutant::SessionsNotReplicated) =>
            {
                self.execute(read)
            }
            BodyRef::InSession { session, request, low, command } => {
                self.apply_in_session((session, request, low), command, read)
            }
            BodyRef::Keyed { key, digest, command } => {
                self.apply_keyed((key, digest), command, read)
            }
        })
    }

    /// Reads an entry that will be applied later, because it may be a [`GroupCommand::PassOver`],
    /// which makes the group skip an earlier entry. Returns whether a replica that stopped at that
    /// earlier entry can continue.
    ///
    /// The host must pass each entry to this function as soon as it is committed, before it applies
    /// the earlier ones, and also while the replica is stopped.
    pub fn look_ahead(&mut self, decided: &Decided) -> bool {
        let command = decided.command.as_deref().and_then(GroupCommand::in_entry);
        let Some(GroupCommand::PassOver { index }) = command else {
            return false;
        };
        if index > self.applied {
            self.passed_over.insert(index);
        }
        let index = self.stopped.as_ref().map(|stopped| stopped.index);
        let continues = index.is_some_and(|index| self.passed_over.contains(&index));
        if continues {
            self.stopped = None;
        }
        continues
    }

    fn apply_in_session(
        &mut self,
        (session, request, low): (SessionId, RequestId, RequestId),
        command: &[u8],
        read: Read<S::Command>,
    ) -> Reply {
        match self.sessions.check(session, request, low, command, self.now) {
            RequestCheck::Fresh => {
                let reply = self.execute(read);
                let forgets = self.bugs.has(Mutant::PanicForgotten);
                let is_forgotten = match reply {
                    Err(Rejection::Panicked) => forgets,
                    // The command has changed nothing, and is sent again.
                    Err(Rejection::Locked) => true,
                    _ => false,
                };
                if !is_forgotten {
                    self.sessions.remember(session, request, command, reply.clone());
                }
                reply
            }
            RequestCheck::Repeated(reply) => reply,
            RequestCheck::Refused(rejection) => Err(rejection),
        }
    }

    fn execute(&mut self, read: Read<S::Command>) -> Reply {
        match read {
            Read::User(command) => self.execute_user_command(command),
            Read::Batch(commands) => self.execute_batch(commands.into_iter()),
            Read::Checked(commands) => self.execute_batch(commands.into_iter().map(Some)),
            Read::Group(command) => self.execute_group_command(*command),
            Read::Session => Err(Rejection::Malformed),
            Read::Panics => Err(Rejection::Panicked),
        }
    }

    /// Executes a command; a panic becomes its result.
    fn execute_user_command(&mut self, command: S::Command) -> Reply {
        let mut scratch = std::mem::take(&mut self.scratch);
        let reply = collect_reply(&mut scratch, |out| self.execute_into(command, out));
        self.scratch = scratch;
        reply
    }

    /// Executes a command and appends its reply to `out`. After an error, `out` may have a part of
    /// the reply.
    #[inline(always)]
    fn execute_into(&mut self, command: S::Command, out: &mut Vec<u8>) -> Result<(), Rejection> {
        if self.is_locked(&command) {
            return Err(Rejection::Locked);
        }
        let (table, index) = (&mut self.transactions, self.applied);
        match self.notes_parts {
            true => table.note_change(&Parts::of_key(S::command_key(&command)), index),
            false => table.note_change(&Parts::All, index),
        }
        let version = match self.bugs.has(Mutant::OwnVersionUsed) {
            true => self.program.version(),
            false => self.versions.program,
        };
        let mut cx = Cx::new(self.group, self.applied, self.now).with_version(version);
        // The first framework version accepts replies that decode to another value.
        let is_checked = self.versions.framework >= 1;
        // After a panic the state is the same on every replica, so it is sound to continue with it.
        let reply = catch_unwind(AssertUnwindSafe(|| {
            append_reply(out, &self.machine.apply(&mut cx, command), is_checked)
        }));
        self.withhold_fields();
        reply.unwrap_or(Err(Rejection::Panicked))
    }

    /// Determines which fields of the state keep their values, and resets the others to their
    /// defaults.
    fn update_kept_fields(&mut self) {
        self.kept_fields = self.program.kept_fields::<S>(self.versions.program, &self.fields);
        self.withhold_fields();
    }

    fn withhold_fields(&mut self) {
        if let Some(kept) = &self.kept_fields {
            self.machine.withhold(kept);
        }
    }

    #[inline(never)]
    fn execute_group_command(&mut self, command: GroupCommand) -> Reply {
        match command {
            GroupCommand::Raise { to, fields } => {
                if self.versions.framework < KEYS_STAY_FROM && to.framework >= KEYS_STAY_FROM {
                    self.keys.unquote();
                }
                self.note_former_homes(to.framework);
                if to.program > self.versions.program || self.fields.is_empty() {
                    self.fields = fields;
                }
                self.versions.framework = self.versions.framework.max(to.framework);
                self.versions.program = self.versions.program.max(to.program);
                self.update_kept_fields();
                self.transactions.note_change(&Parts::All, self.applied);
                encode_reply(&mut self.scratch, &self.versions.program, true)
            }
            // Nothing is left to do: the replica has skipped that entry already.
            GroupCommand::PassOver { index } => encode_reply(&mut self.scratch, &index.0, true),
            GroupCommand::Advance { to } => {
                let by = to.0.saturating_sub(self.now.0);
                if !self.bugs.has(Mutant::AdvanceAgesKeys) {
                    self.keys.extend_lifetime(by);
                    self.sessions.extend_lifetime(by);
                }
                self.now = WallTime(self.now.0 + by);
                encode_reply(&mut self.scratch, &self.now.0, true)
            }
            GroupCommand::Transaction(command) => {
                let reply = self.execute_transaction(command);
                self.withhold_fields();
                reply
            }
        }
    }
}

/// Returns whether a state machine has commands that can be part of a transaction.
fn has_transactions<S: StateMachine>() -> bool {
    S::INTERFACE.commands.iter().any(|command| S::is_transactional(command.name))
}
