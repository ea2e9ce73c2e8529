//! The records that an acceptor's state needs, and messages that wait until the records are
//! durable.

use super::{Acceptor, Message, Record};
use crate::contract::process::{Address, Effect, Effects, Token};

/// The records that an acceptor's state needs.
#[derive(Clone, Debug, Default)]
pub(super) struct AcceptorRecords {
    written: Token,
    promised: Token,
    accepted: Option<Token>,
    /// Records before this one were deleted.
    released_before: Token,
}

impl AcceptorRecords {
    /// Writes a record.
    pub(super) fn persist(&mut self, record: Record, out: &mut Effects<Acceptor>) -> Token {
        self.written = self.written.next();
        out.push(Effect::Persist { token: self.written, record });
        self.written
    }

    /// Notes a record that was found in the journal.
    pub(super) fn replay(&mut self, token: Token) {
        self.written = token;
    }

    /// Notes the record of the current promise.
    pub(super) fn promise(&mut self, token: Token) {
        self.promised = token;
    }

    /// Notes the record of the last accepted proposal. It also holds the promise.
    pub(super) fn accept(&mut self, token: Token) {
        self.promised = token;
        self.accepted = Some(token);
    }

    /// Deletes records that newer ones replace.
    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Acceptor>) {
        let needed = self.accepted.map_or(self.promised, |accepted| accepted.min(self.promised));
        if upto >= self.written && needed > self.released_before {
            self.released_before = needed;
            out.push(Effect::Compact { before: needed });
        }
    }

    /// Sends a message once all records so far are durable, so that a crash cannot undo what it
    /// promises (PAX-P04).
    pub(super) fn send_when_durable(
        &self,
        to: Address,
        message: Message,
        skips_durability: bool,
        out: &mut Effects<Acceptor>,
    ) {
        let has_record = self.written > Token::default();
        let after = (has_record && !skips_durability).then_some(self.written);
        out.push(Effect::Send { to, message, after });
    }
}
