//! The records of a role. Each holds all that the role needs after a restart, so only the last one
//! is kept.

use crate::contract::process::{Effect, Effects, Process, Token};

/// The numbers of a role's records.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    last: Token,
    /// Records before this one were deleted.
    released_before: Token,
}

impl Records {
    /// Notes a record that was found in the journal.
    pub(super) fn replay(&mut self, token: Token) {
        self.last = token;
    }

    /// Writes a record that replaces all earlier ones.
    pub(super) fn persist<P: Process>(&mut self, record: P::Record, out: &mut Effects<P>) {
        self.last = self.last.next();
        out.push(Effect::Persist { token: self.last, record });
    }

    /// Returns the record that must be durable before a message that depends on it is sent; `None`
    /// if there is none.
    pub(super) fn awaited(&self) -> Option<Token> {
        Some(self.last).filter(|token| *token > Token::default())
    }

    /// Deletes the records that the last one replaces, once it is durable.
    pub(super) fn on_persisted<P: Process>(&mut self, upto: Token, out: &mut Effects<P>) {
        if upto >= self.last && self.last > self.released_before {
            self.released_before = self.last;
            out.push(Effect::Compact { before: self.last });
        }
    }
}
