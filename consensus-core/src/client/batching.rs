//! Collects commands that are called at the same time into [batches](crate::replica::Batch), and
//! gives each caller its own result.

use std::mem;

use bytes::Bytes;

use super::{Answered, Ask, CallError, CallId, Client, ClientEffect, Terms, call::Call};
use crate::{
    base::time::{Time, WallTime},
    contract::error::SubmitError,
    state::{
        replica::{
            BATCH_COMMAND_BYTES_MAX, BATCH_COMMANDS_MAX, Batch, BatchReplies, KEY_BYTES_MAX,
            Rejection,
        },
        reply::copy_reply,
    },
};

/// The commands of the next batch.
#[derive(Clone, Debug)]
pub(super) struct OpenBatch<W> {
    commands: Vec<Bytes>,
    /// The idempotency keys of the first commands, as [`Batch::encode_with_keys`] takes them.
    keys: Vec<Bytes>,
    pub(super) callers: Vec<W>,
    terms: Terms,
}

impl<W> Default for OpenBatch<W> {
    fn default() -> Self {
        Self {
            commands: Vec::new(),
            keys: Vec::new(),
            callers: Vec::new(),
            terms: Terms::new(WallTime::default(), Time::ZERO),
        }
    }
}

impl<W> Client<W> {
    /// Starts a command as [`Client::call`] does. It shares a request with the commands before and
    /// after it that have the same terms. Their effects have the same [`CallId`].
    ///
    /// Use it only if the group [knows batches](crate::replica::Versions::has_batches), and for a
    /// command that [may be in one](crate::StateMachine::may_batch).
    ///
    /// # Errors
    /// Those of [`Client::call`].
    #[inline]
    pub fn call_in_batch(
        &mut self,
        command: Bytes,
        caller: W,
        terms: Terms,
    ) -> Result<(), (CallError, W)> {
        if command.len() > BATCH_COMMAND_BYTES_MAX {
            return self.call(Ask::Command(command), caller, terms).map(drop);
        }
        if let Err(busy) = self.check_room() {
            return Err((busy, caller));
        }
        let has_same_terms =
            self.batch.terms.deadline == terms.deadline && self.batch.terms.sender == terms.sender;
        if !has_same_terms || self.batch.callers.len() == BATCH_COMMANDS_MAX {
            self.close_batch();
        }
        self.batch.terms = terms;
        self.batch.commands.push(command);
        self.batch.callers.push(caller);
        Ok(())
    }

    /// Starts a command with an idempotency key as [`Self::call_in_batch`] does.
    pub(crate) fn call_in_batch_once(
        &mut self,
        key: Bytes,
        command: Bytes,
        caller: W,
        terms: Terms,
    ) -> Result<(), (CallError, W)> {
        if command.len() > BATCH_COMMAND_BYTES_MAX || !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return self.call(Ask::Keyed { key, command }, caller, terms).map(drop);
        }
        self.call_in_batch(command, caller, terms)?;
        self.batch.keys.resize(self.batch.commands.len() - 1, Bytes::new());
        self.batch.keys.push(key);
        Ok(())
    }

    /// Makes one call of the collected commands. A single command is sent as it is.
    pub(super) fn close_batch(&mut self) {
        let OpenBatch { commands, keys, callers, terms } = &mut self.batch;
        let Some(last) = callers.pop() else { return };
        let (ask, earlier_callers) = match commands.len() {
            1 => (ask(keys.pop(), commands.swap_remove(0)), Vec::new()),
            count => (
                Ask::Command(Batch::encode_with_keys(commands, keys)),
                mem::replace(callers, Vec::with_capacity(count)),
            ),
        };
        commands.clear();
        keys.clear();
        self.earlier_callers += earlier_callers.len();
        let call = Call::new(ask, last, *terms);
        self.start(Call { earlier_callers, ..call }, None);
    }

    /// Ends the call of a batch. The commands that were certainly not executed become single calls.
    pub(super) fn finish_batch(
        &mut self,
        id: CallId,
        result: Result<Answered, CallError>,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        let Some(call) = self.calls.get(id) else { return };
        let is_cut = |answered: &Answered| answered.reply.first() != Some(&call.batch_length());
        if result.as_ref().is_ok_and(is_cut) {
            self.take_off_course(id);
        }
        let Some(call) = self.calls.get_mut(id) else { return };
        let rank = call.place.rank;
        let earlier = mem::take(&mut call.earlier_callers);
        let batch = call.command();
        let terms = call.terms();
        self.earlier_callers -= earlier.len();
        let callers = earlier.into_iter().chain(self.remove_call(id));
        let mut replies = result.as_ref().ok().map(|answered| BatchReplies::new(&answered.reply));
        let commands = Batch::in_command(&batch).expect("the call was made of a batch").with_keys();
        for ((position, (key, command)), caller) in commands.enumerate().zip(callers) {
            let own_result = match &result {
                Ok(Answered { index, .. }) => {
                    replies.as_mut().and_then(Iterator::next).map(|reply| {
                        let reply = copy_reply(reply.map_err(CallError::Rejected)?);
                        Ok(Answered { reply, index: *index })
                    })
                }
                // The reason may concern only one of the commands.
                Err(
                    CallError::Rejected(Rejection::Malformed | Rejection::OutOfTurn)
                    | CallError::Refused(SubmitError::Forbidden | SubmitError::TooManyKeys { .. }),
                ) => None,
                Err(error) => Some(Err(error.clone())),
            };
            let own_ask = || ask(key.map(|key| batch.slice_ref(key)), batch.slice_ref(command));
            match own_result {
                Some(Err(CallError::Rejected(Rejection::Deferred))) => {
                    self.start_deferred(own_ask(), caller, terms);
                }
                Some(result) => out.push(ClientEffect::Finish { call: id, caller, result }),
                None => {
                    self.start(Call::new(own_ask(), caller, terms), Some(rank.in_batch(position)));
                }
            }
        }
    }
}

fn ask(key: Option<Bytes>, command: Bytes) -> Ask {
    match key {
        Some(key) => Ask::Keyed { key, command },
        None => Ask::Command(command),
    }
}
