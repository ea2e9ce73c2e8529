//! Commands of the framework itself, which are stored in the log between those of users.
//!
//! They are handled like users' commands: they belong to a session, apply once, and are answered
//! when they are applied. Their first byte never occurs in MessagePack, so that a user's command is
//! never mistaken for one.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    base::{
        codec::{
            Decode, DecodeError, Encode, from_compact, put_all, put_bytes, put_u32, put_u64,
            take_bytes, take_u8, take_u32, take_u64, to_compact,
        },
        time::WallTime,
    },
    contract::log::Index,
    state::{
        containment::Place,
        effects::EffectCommand,
        history::Claim,
        replica::{Batch, EnvelopeRef, Versions, repair::RepairStep},
        request::MARK,
        spans::{Counters, Ownership, Phase, Step},
        transaction::{Call, TransactionCommand, TransactionId, scope::KeyTask},
    },
};

/// The second byte of an encoded [`GroupCommand::Transaction`].
const TRANSACTION_TAG: u8 = 4;

/// The maximum number of fields in [`GroupCommand::Raise`]; no struct has so many.
const FIELDS_MAX: usize = 1 << 16;

/// A command of the framework itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupCommand {
    /// All replicas use these versions from this entry on.
    Raise {
        /// The versions. A version below the current one changes nothing.
        to: Versions,
        /// The fields of the state in that version of the program. Fields that a later program adds
        /// keep their defaults until the group uses that later version.
        fields: Vec<String>,
    },
    /// All replicas skip the entry at this index, which none of them can read.
    PassOver {
        /// The index.
        index: Index,
    },
    /// Advances the time in the log without making keys and sessions older. It is used when clocks
    /// that were behind have been corrected.
    Advance {
        /// The new time. A time in the past changes nothing.
        to: WallTime,
    },
    /// An entry of a transaction.
    Transaction(TransactionCommand),
    /// Idempotency keys are kept for this time from now on, also those that are stored already.
    KeyLifetime(Duration),
    /// An entry about timers, messages, singletons or deletion.
    Effect(EffectCommand),
    /// An entry that moves keys between two regions.
    HandOver(Step),
    /// A group that holds locks asks the home for the decision. Unlike after
    /// [`TransactionCommand::Resolve`], the home then gives the transaction up within seconds.
    DemandDecision {
        /// The transaction.
        id: TransactionId,
        /// The expiry of the transaction, as in the prepared branch.
        expires: WallTime,
    },
    /// An entry with which an operator compares the replicas, or replaces states that differ.
    Repair(RepairStep),
    /// The numbers of a group that is new in a restored cluster jump above those of the old one.
    JumpNumbers,
    /// An entry of a transaction whose idempotency key belongs to one of its states.
    ScopedTransaction(TransactionCommand, KeyTask),
    /// Removes the idempotency keys and sessions that have expired, with their replies. Otherwise
    /// they stay until the next key or session is added.
    DropExpired {
        /// If set, also removes the events and the ended sagas that are older than this.
        history_age: Option<Duration>,
    },
    /// Removes some of the expired idempotency keys that a merge has put behind younger ones. Replies
    /// with the `after` of the next such entry, or with `None` if no key is left to look at.
    DropRenewedKeys {
        /// The key after which to look; empty at first.
        after: Bytes,
    },
    /// The leader confirms results, and says whose results count from now on.
    Claim(Box<Claim>),
    /// All replicas apply an earlier entry without the call at this place, and quarantine that call.
    Fail(Place),
    /// The quarantined calls may run again. Replies with their number.
    ClearQuarantine,
}

impl GroupCommand {
    /// Returns the entry of a transaction, if this is one.
    pub(crate) fn transaction(&self) -> Option<&TransactionCommand> {
        let (Self::Transaction(command) | Self::ScopedTransaction(command, _)) = self else {
            return None;
        };
        Some(command)
    }

    /// Returns the framework's command in an entry of the log, if the entry has one.
    #[inline]
    pub(crate) fn in_entry(entry: &[u8]) -> Option<Self> {
        Self::decode_copy(Self::encoded_in_entry(entry)?)
    }

    /// Returns whether this is a step of a transaction or a command about effects. These may carry
    /// the user's commands.
    pub(crate) fn is_transaction_or_effect(&self) -> bool {
        matches!(self, Self::Transaction(_) | Self::ScopedTransaction(..) | Self::Effect(_))
    }

    /// Returns whether an entry may run the user's commands, or draw a fencing token.
    pub(crate) fn may_use_state(entry: &[u8]) -> bool {
        let has_command = EnvelopeRef::read(entry).is_ok_and(|read| read.body.command().is_some());
        has_command
            && Self::in_entry(entry).is_none_or(|command| command.is_transaction_or_effect())
    }

    /// Does what [`Self::in_entry`] does, but skips the entries of transactions without decoding
    /// them. They are frequent, so checks for the other commands use this.
    #[inline]
    pub(crate) fn rare_in_entry(entry: &[u8]) -> Option<Self> {
        let command = Self::encoded_in_entry(entry)?;
        if Self::is_transaction(command) { None } else { Self::decode_copy(command) }
    }

    #[inline]
    fn encoded_in_entry(entry: &[u8]) -> Option<&[u8]> {
        let command = EnvelopeRef::read(entry).ok()?.body.command()?;
        (Self::is_encoded_in(command) && Batch::in_command(command).is_none()).then_some(command)
    }

    /// Returns whether an entry has a [`Self::Repair`].
    pub(crate) fn is_repair(entry: &[u8]) -> bool {
        let command = Self::encoded_in_entry(entry);
        command.is_some_and(|command| command.starts_with(&[MARK, RepairStep::TAG]))
    }

    /// Returns whether an entry has a [`Self::Claim`].
    #[inline]
    pub(crate) fn is_claim(entry: &[u8]) -> bool {
        let command = Self::encoded_in_entry(entry);
        command.is_some_and(|command| command.starts_with(&[MARK, Claim::TAG]))
    }

    /// Returns whether an entry frees locks, or room in a table. A busy leader takes it beyond its
    /// limits, because a refusal would prolong the overload. Each such entry follows from an
    /// earlier one, so their number is bounded too.
    #[cold]
    pub(crate) fn frees_something(entry: &[u8]) -> bool {
        matches!(
            Self::in_entry(entry),
            Some(
                Self::DemandDecision { .. }
                    | Self::ScopedTransaction(TransactionCommand::Finish { .. }, _)
                    | Self::Transaction(
                        TransactionCommand::Finish { .. }
                            | TransactionCommand::Forget { .. }
                            | TransactionCommand::Resolve { .. }
                            | TransactionCommand::Override { .. }
                    )
                    | Self::Effect(
                        EffectCommand::Acknowledge(_)
                            | EffectCommand::AcknowledgeIn(..)
                            | EffectCommand::Complete { .. }
                            | EffectCommand::Brake { .. }
                            | EffectCommand::DropOutbox
                    )
            )
        )
    }

    /// Does what [`Self::in_entry`] does without a copy. The result keeps the entry in memory.
    pub(crate) fn in_shared_entry(entry: &Bytes) -> Option<Self> {
        Self::decode_all(EnvelopeRef::command(entry)?).ok()
    }

    #[cold]
    pub(super) fn decode_copy(command: &[u8]) -> Option<Self> {
        Self::decode_all(Bytes::copy_from_slice(command)).ok()
    }

    /// Returns whether an encoded command is one of the framework itself, or a [`Batch`].
    pub fn is_encoded_in(command: &[u8]) -> bool {
        command.first() == Some(&MARK)
    }

    /// Returns whether an encoded command is the user's, a deletion, or the command of a singleton.
    #[inline]
    pub fn is_of_caller(command: &[u8]) -> bool {
        !Self::is_encoded_in(command)
            || matches!(
                EffectCommand::in_request(command),
                Some(EffectCommand::Delete(_) | EffectCommand::Fenced { .. })
            )
    }

    /// Returns whether an encoded command is an entry of a transaction.
    #[inline]
    pub(crate) fn is_transaction(command: &[u8]) -> bool {
        command.starts_with(&[MARK, TRANSACTION_TAG])
    }
}

impl TransactionCommand {
    /// Returns the entry as a client sends it: as an encoded [`GroupCommand::Transaction`].
    pub fn to_request(&self) -> Bytes {
        self.to_request_with(None)
    }

    /// Does the same for an entry that may have a task for an idempotency key.
    pub fn to_request_with(&self, task: Option<&KeyTask>) -> Bytes {
        /// Has room for a few short calls.
        const USUAL_BYTES: usize = 192;
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.extend([MARK, TRANSACTION_TAG]);
        self.encode(&mut bytes);
        if let Some(task) = task {
            task.encode(&mut bytes);
        }
        bytes.into()
    }
}

impl Ownership {
    /// Returns a group's ownership after an entry of its log, given the ownership before it. `None`
    /// stands for a group that has had no step of a hand-over. Recovery uses this to learn a copy's
    /// span from its log, since it lacks the type of the state and cannot run a replica.
    ///
    /// It also accepts steps that a replica refuses because of its data. The span is still right,
    /// since no `Release` follows such a step.
    pub fn after_entry(known: Option<Self>, entry: &Bytes) -> Option<Self> {
        let Some(GroupCommand::HandOver(step)) = GroupCommand::in_entry(entry) else {
            return known;
        };
        let mut known = known.unwrap_or_else(|| Self::before(&step));
        // Only the data shows when a sweep ends, so here it counts as ended.
        if matches!(known.phase, Phase::Sweeping(_)) {
            known.phase = Phase::Idle;
        }
        let changed = known.after(&step, Counters::default());
        Some(changed.unwrap_or(known))
    }
}

impl Encode for GroupCommand {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(MARK);
        match self {
            Self::Raise { to, fields } => {
                out.push(1);
                put_u32(out, to.framework);
                put_u32(out, to.program);
                put_fields(out, fields);
            }
            Self::PassOver { index } => {
                out.push(2);
                put_u64(out, index.0);
            }
            Self::Advance { to } => {
                out.push(3);
                put_u64(out, to.0);
            }
            Self::KeyLifetime(lifetime) => {
                out.push(7);
                put_u64(out, lifetime.as_millis() as u64);
            }
            Self::Effect(command) => {
                out.push(EffectCommand::TAG);
                out.extend_from_slice(&to_compact(command));
            }
            Self::HandOver(step) => {
                out.push(Step::TAG);
                out.extend_from_slice(&to_compact(step));
            }
            Self::Repair(step) => {
                out.push(RepairStep::TAG);
                out.extend_from_slice(&to_compact(step));
            }
            Self::Claim(claim) => {
                out.push(Claim::TAG);
                out.extend_from_slice(&to_compact(claim));
            }
            Self::JumpNumbers => out.push(17),
            Self::Fail(place) => {
                out.push(21);
                out.extend_from_slice(&to_compact(place));
            }
            Self::ClearQuarantine => out.push(22),
            Self::DropRenewedKeys { after } => {
                out.push(20);
                put_bytes(out, after);
            }
            Self::DropExpired { history_age } => {
                out.push(18);
                if let Some(age) = history_age {
                    put_u64(out, age.as_millis().try_into().unwrap_or(u64::MAX));
                }
            }
            Self::Transaction(command) => {
                out.push(TRANSACTION_TAG);
                command.encode(out);
            }
            Self::ScopedTransaction(command, task) => {
                out.push(TRANSACTION_TAG);
                command.encode(out);
                task.encode(out);
            }
            Self::DemandDecision { id, expires } => {
                out.push(10);
                id.encode(out);
                put_u64(out, expires.0);
            }
        }
    }
}

impl Decode for GroupCommand {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        if take_u8(input)? != MARK {
            return Err(DecodeError::Invalid("command of the framework"));
        }
        match take_u8(input)? {
            1 => {
                let to = Versions { framework: take_u32(input)?, program: take_u32(input)? };
                Ok(Self::Raise { to, fields: take_fields(input)? })
            }
            2 => Ok(Self::PassOver { index: Index(take_u64(input)?) }),
            3 => Ok(Self::Advance { to: WallTime(take_u64(input)?) }),
            TRANSACTION_TAG => {
                let command = TransactionCommand::decode(input)?;
                if input.is_empty() {
                    return Ok(Self::Transaction(command));
                }
                Ok(Self::ScopedTransaction(command, KeyTask::decode(input)?))
            }
            // The tags 5 and 6 are those of batches.
            7 => Ok(Self::KeyLifetime(Duration::from_millis(take_u64(input)?))),
            EffectCommand::TAG => from_compact(&std::mem::take(input), "command").map(Self::Effect),
            Step::TAG => from_compact(&std::mem::take(input), "step").map(Self::HandOver),
            10 => {
                let id = TransactionId::decode(input)?;
                Ok(Self::DemandDecision { id, expires: WallTime(take_u64(input)?) })
            }
            RepairStep::TAG => from_compact(&std::mem::take(input), "repair").map(Self::Repair),
            Claim::TAG => from_compact(&std::mem::take(input), "claim").map(Self::Claim),
            17 => Ok(Self::JumpNumbers),
            18 if input.is_empty() => Ok(Self::DropExpired { history_age: None }),
            18 => {
                Ok(Self::DropExpired { history_age: Some(Duration::from_millis(take_u64(input)?)) })
            }
            20 => Ok(Self::DropRenewedKeys { after: take_bytes(input)? }),
            21 => from_compact(&std::mem::take(input), "place").map(Self::Fail),
            22 => Ok(Self::ClearQuarantine),
            tag => Err(DecodeError::UnknownTag { what: "command of the framework", tag }),
        }
    }
}

/// Appends the names of fields.
pub(super) fn put_fields(out: &mut Vec<u8>, fields: &[String]) {
    put_all(out, fields.iter(), |out, field| put_bytes(out, field.as_bytes()));
}

/// Reads the names of fields.
pub(super) fn take_fields(input: &mut Bytes) -> Result<Vec<String>, DecodeError> {
    let count = take_u32(input)? as usize;
    if count > FIELDS_MAX {
        return Err(DecodeError::Invalid("number of fields"));
    }
    let name = |bytes: Bytes| {
        String::from_utf8(bytes.into()).map_err(|_| DecodeError::Invalid("name of a field"))
    };
    (0..count).map(|_| take_bytes(input).and_then(name)).collect()
}

/// Checks each of the user's commands in a request.
pub(crate) fn check_each<E>(
    command: &[u8],
    mut check: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    if !GroupCommand::is_encoded_in(command) {
        return check(command);
    }
    if let Some(mut batch) = Batch::in_command(command) {
        return batch.try_for_each(check);
    }
    if let Some(effect) = EffectCommand::in_request(command) {
        return effect.commands().into_iter().try_for_each(check);
    }
    let Some(decoded) = GroupCommand::decode_copy(command) else { return Ok(()) };
    let Some(transaction) = decoded.transaction() else { return Ok(()) };
    transaction.calls().iter().try_for_each(|call| match call {
        Call::Command(command) => check(command),
        Call::Query(_) => Ok(()),
    })
}
