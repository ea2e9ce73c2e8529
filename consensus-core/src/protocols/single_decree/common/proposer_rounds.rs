//! The rounds that a proposer has used, which it keeps in the journal.

use super::{Record, proposer::Proposer};
use crate::{
    contract::{
        error::RecoverError,
        process::{Effect, Effects, Token},
    },
    protocols::single_decree::{Round, contradiction},
};

/// Reads the last round that was used, and the number of its record. `reused` says that a round was
/// used twice.
pub(super) fn last_round(
    records: impl IntoIterator<Item = (Token, Record)>,
    reused: &'static str,
) -> Result<(Round, Token), RecoverError> {
    let mut round = Round::default();
    let mut written = Token::default();
    for (token, record) in records {
        let Record::Round(used) = record else {
            return contradiction(token, "it is not a record of a proposer");
        };
        if used <= round {
            return contradiction(token, reused);
        }
        round = used;
        written = token;
    }
    Ok((round, written))
}

impl Proposer {
    /// Persists that the ballots of this round are used, so that no later run of the process uses
    /// them again.
    pub(super) fn persist_round(&mut self, round: Round, out: &mut Effects<Self>) {
        self.written = self.written.next();
        out.push(Effect::Persist { token: self.written, record: Record::Round(round) });
    }

    /// Deletes the records of earlier rounds.
    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Self>) {
        if upto >= self.written && self.written > self.released_before {
            self.released_before = self.written;
            out.push(Effect::Compact { before: self.released_before });
        }
    }
}
