//! Batches: several commands of one client in one entry of the log.
//!
//! A batch is one request of its session. So it has one number, one time, one deadline and one
//! stored reply, and it is applied once as any command is. Its commands share the index of the
//! entry, so only those that [never read it](crate::StateMachine::may_batch) are accepted.
//!
//! The replicas execute the commands in order. They end early at a command whose key is locked,
//! frozen or moved, after one that panics, or when the replies are long. The batch's reply has the replies of the executed
//! commands. The client sends the others again, one by one. A procedure that meets a lock ends no
//! batch: its result is [`Rejection::Deferred`].
//!
//! ```text
//! batch   0xc1, 5, count u8, then for each command: length u16, the command
//!     or  0xc1, 6, count u8, then for each: length u8, its idempotency key if any, and as above
//! reply   count u8, then for each executed command: 0, length u32, the reply
//!                                               or: the tag of its rejection
//! ```

use bytes::Bytes;

use super::{AnyState, Commands, EnvelopeRef, GroupCommand, Rejection, Replica, Reply, StopReason};
use crate::{
    base::codec::DecodeError,
    state::{reply::put_reply, request::MARK},
};

/// The maximum number of commands in a batch. A host cannot do other work within a batch.
pub const BATCH_COMMANDS_MAX: usize = 64;

/// The maximum length of a command in a batch. For a longer one, a batch would save little.
pub const BATCH_COMMAND_BYTES_MAX: usize = 1 << 10;

/// No further command is executed once the replies are this long. So the batch's reply is at most
/// this much longer than that of a single command, and fits into a frame.
const REPLIES_BYTES_MAX: usize = 256 << 10;

/// The first bytes of a batch. To earlier releases, it is an unknown command of the framework.
const PREFIX: [u8; 2] = [MARK, 5];
const PREFIX_WITH_KEYS: [u8; 2] = [MARK, 6];

/// The encoded commands of a batch, as an iterator.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    has_keys: bool,
    left: usize,
    rest: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Returns the batch that is encoded as a command; `None` for any other command.
    #[inline]
    pub fn in_command(command: &'a [u8]) -> Option<Self> {
        let (prefix, rest) = command.split_first_chunk()?;
        let has_keys = *prefix == PREFIX_WITH_KEYS;
        let (count, rest) = rest.split_first()?;
        (has_keys || *prefix == PREFIX).then_some(Self {
            has_keys,
            left: usize::from(*count),
            rest,
        })
    }

    /// Returns the batch in an entry of the log; `None` for any other entry.
    #[inline]
    pub fn in_entry(entry: &'a [u8]) -> Option<Self> {
        Self::in_command(EnvelopeRef::read(entry).ok()?.body.command()?)
    }

    /// Returns the number of commands that the batch announces and the iterator has not returned.
    pub(crate) fn commands_left(&self) -> usize {
        self.left
    }

    /// Returns each command with its idempotency key.
    pub(crate) fn with_keys(mut self) -> impl Iterator<Item = (Option<&'a [u8]>, &'a [u8])> {
        std::iter::from_fn(move || self.read())
    }

    #[inline]
    fn read(&mut self) -> Option<(Option<&'a [u8]>, &'a [u8])> {
        let left = self.left.checked_sub(1)?;
        let mut key = &[][..];
        let mut rest = self.rest;
        if self.has_keys {
            let (length, after) = rest.split_first()?;
            (key, rest) = after.split_at_checked(usize::from(*length))?;
        }
        let (length, rest) = rest.split_first_chunk()?;
        let (command, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
        self.left = left;
        self.rest = rest;
        Some((Some(key).filter(|key| !key.is_empty()), command))
    }

    /// Encodes commands as a batch.
    ///
    /// # Panics
    /// Beyond [`BATCH_COMMANDS_MAX`] or [`BATCH_COMMAND_BYTES_MAX`].
    pub fn encode(commands: &[Bytes]) -> Bytes {
        Self::encode_with_keys(commands, &[])
    }

    /// Encodes commands with their idempotency keys. A key that is empty or missing means none.
    ///
    /// # Panics
    /// As [`Self::encode`], and beyond [`KEY_BYTES_MAX`](super::KEY_BYTES_MAX).
    pub fn encode_with_keys(commands: &[Bytes], keys: &[Bytes]) -> Bytes {
        assert!(commands.len() <= BATCH_COMMANDS_MAX, "a batch has a limited number of commands");
        let length: usize = commands.iter().chain(keys).map(|part| 2 + part.len()).sum();
        let mut bytes = Vec::with_capacity(PREFIX.len() + 1 + length);
        bytes.extend_from_slice(if keys.is_empty() { &PREFIX } else { &PREFIX_WITH_KEYS });
        bytes.push(commands.len() as u8);
        for (place, command) in commands.iter().enumerate() {
            if !keys.is_empty() {
                let key = keys.get(place).map_or(&[][..], |key| key);
                bytes.push(u8::try_from(key.len()).expect("a batch has short keys"));
                bytes.extend_from_slice(key);
            }
            assert!(command.len() <= BATCH_COMMAND_BYTES_MAX, "a batch has short commands");
            bytes.extend_from_slice(&(command.len() as u16).to_le_bytes());
            bytes.extend_from_slice(command);
        }
        bytes.into()
    }
}

impl<'a> Iterator for Batch<'a> {
    type Item = &'a [u8];

    /// Returns the next command. A truncated batch ends early.
    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.read().map(|(_, command)| command)
    }
}

/// The results of the executed commands of a batch, as an iterator.
#[derive(Clone, Debug)]
pub struct BatchReplies<'a> {
    left: usize,
    rest: &'a [u8],
}

impl<'a> BatchReplies<'a> {
    /// Reads the reply to a batch.
    pub fn new(reply: &'a [u8]) -> Self {
        match reply.split_first() {
            Some((count, rest)) => Self { left: usize::from(*count), rest },
            None => Self { left: BATCH_COMMANDS_MAX, rest: reply },
        }
    }

    #[inline]
    fn read(&mut self) -> Option<Result<&'a [u8], Rejection>> {
        let (tag, rest) = std::mem::take(&mut self.rest).split_first()?;
        let (result, rest) = match tag {
            0 => {
                let (length, rest) = rest.split_first_chunk()?;
                let (reply, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
                (Ok(reply), rest)
            }
            // No other rejection concerns a single command.
            1..=3 | 5 | 8 | 9 | 13 | 14 | 17..=19 => (Err(Rejection::of_tag(*tag)?), rest),
            _ => return None,
        };
        self.rest = rest;
        Some(result)
    }
}

impl<'a> Iterator for BatchReplies<'a> {
    type Item = Result<&'a [u8], Rejection>;

    /// Returns the next result. If it cannot be read, it is a rejection with an unknown outcome.
    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        Some(self.read().unwrap_or(Err(Rejection::AlreadyAnswered)))
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Checks each command of a batch as a single one is checked. Returns the decoded commands.
    pub(super) fn check_batch(&self, batch: Batch<'_>) -> Result<Box<dyn Commands>, String> {
        batch.clone().try_for_each(|command| self.check_limits(command))?;
        let commands = self.read_batch(batch).map_err(|reason| reason.to_string())?;
        if commands.may_share_entry() {
            Ok(commands)
        } else {
            Err("a command of the batch needs an entry of its own".to_owned())
        }
    }

    /// Reads all commands of a batch, so that none is executed if one cannot be read.
    ///
    /// It does not ask `may_batch`, since releases of a program may differ in that.
    pub(super) fn read_batch(&self, mut batch: Batch<'_>) -> Result<Box<dyn Commands>, StopReason> {
        let invalid = |what| StopReason::UnreadableEntry(DecodeError::Invalid(what));
        if !self.versions.has_batches() || batch.has_keys && !self.versions.has_key_settings() {
            return Err(invalid("batch before all members know batches"));
        }
        let mut all = (self.state_type.commands)(Some(batch.left));
        for command in batch.by_ref().take(BATCH_COMMANDS_MAX) {
            if GroupCommand::is_encoded_in(command) {
                return Err(invalid("command of the framework in a batch"));
            }
            self.decode_into(&mut *all, command)?;
        }
        if batch.left == 0 && batch.rest.is_empty() { Ok(all) } else { Err(invalid("batch")) }
    }

    /// Executes commands in order, as far as possible. Returns the batch's reply.
    pub(super) fn execute_batch(
        &mut self,
        commands: &mut dyn Commands,
        count: usize,
        batch: &[u8],
    ) -> Reply {
        let batch = Batch::in_command(batch).expect("the commands were read from a batch");
        // A reply of one byte takes six.
        let mut replies = Vec::with_capacity(1 + 6 * count);
        replies.push(0);
        let mut executed = 0;
        let looks_at_keys = self.looks_at_keys();
        for (key, command) in batch.with_keys() {
            if looks_at_keys && self.enter(command).is_err() {
                break;
            }
            let result = match key {
                Some(key) => self
                    .execute_with_key(commands, key, command)
                    .map(|reply| put_reply(&mut replies, &Ok(reply))),
                None => self.execute_in_batch(commands, command, &mut replies),
            };
            match result {
                Ok(()) => {}
                Err(Rejection::Locked) => break,
                Err(rejection) => replies.push(rejection.tag()),
            }
            executed += 1;
            // A client of the previous release cannot read beyond these.
            if matches!(result, Err(Rejection::Undone | Rejection::NotYet | Rejection::Quarantined))
            {
                break;
            }
            if replies.len() >= REPLIES_BYTES_MAX {
                break;
            }
        }
        if let Some(count) = replies.first_mut() {
            *count = executed;
        }
        Ok(replies.into_boxed_slice().into())
    }

    /// Removes the first command, and executes it unless its key is known.
    #[inline(never)]
    fn execute_with_key(
        &mut self,
        commands: &mut dyn Commands,
        key: &[u8],
        command: &[u8],
    ) -> Reply {
        let digest = twox_hash::XxHash3_128::oneshot(command);
        let mut is_repeat = true;
        let reply = self.apply_keyed(key, digest, command, |replica| {
            is_repeat = false;
            replica.execute_single(commands, command)
        });
        if is_repeat {
            commands.skip_first();
        }
        reply
    }

    /// Executes a command and appends its reply with tag and length. An error appends nothing.
    #[inline(always)]
    fn execute_in_batch(
        &mut self,
        commands: &mut dyn Commands,
        command: &[u8],
        replies: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let start = replies.len();
        replies.extend_from_slice(&[0; 5]);
        self.execute_first(commands, command, replies).inspect_err(|_| replies.truncate(start))?;
        let length = (replies.len() - start - 5) as u32;
        let place = replies.get_mut(start + 1..start + 5).expect("the place was just added");
        place.copy_from_slice(&length.to_le_bytes());
        Ok(())
    }
}
