//! Writes a saga's first records together with its start, which saves a sync.
//!
//! These records depend only on the definition and the executor's epoch. So a caller on the
//! executor's node can send them right after the start. The executor skips its own write if it
//! finds the same records in the log. The ledger ignores a copy that comes late, and refuses one of
//! an earlier epoch or of a saga that has not begun.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    Time,
    saga::{Effect, Entry, Epoch, Graph, Record, Saga, SagaId, Seq},
};

use super::store::{Begin, Command, Fact, is_random};
use crate::base::sync::lock;

/// The epoch of this node's executor while it writes nothing. A busy executor puts the records of
/// many sagas into one command, which costs less.
#[derive(Debug, Default)]
pub(super) struct IdleEpoch(Mutex<Option<Epoch>>);

impl IdleEpoch {
    pub(super) fn set(&self, epoch: Option<Epoch>) {
        *lock(&self.0) = epoch;
    }

    /// Returns the executor's first write for a saga that is about to be started.
    pub(super) fn first_write(
        &self,
        id: SagaId,
        begin: &Begin,
        graph: &Arc<Graph>,
    ) -> Option<Command> {
        // An id from a key may belong to an earlier saga with another definition.
        let epoch = lock(&self.0).take_if(|_| is_random(id) && begin.parent.is_none())?;
        let record =
            Record::Begun { digest: begin.digest, input: begin.input.clone(), parent: None };
        let log = [Entry { seq: Seq(1), epoch, spent: Duration::ZERO, record }];
        let mut out = Vec::new();
        Saga::resume((id, Arc::clone(graph)), epoch, &log, Time::ZERO, &mut out).ok()?;
        let facts = entries(out).into_iter().map(|entry| Fact::Entry(id, entry));
        Some(Command::Write { epoch, facts: facts.collect() })
    }
}

fn entries(effects: Vec<Effect>) -> Vec<Entry> {
    let entry = |effect| match effect {
        Effect::Append(entry) => Some(entry),
        Effect::Call(_) | Effect::Ended(_) => None,
    };
    effects.into_iter().filter_map(entry).collect()
}

/// Returns the last record of `written`, if `effects` would only write these records again.
pub(super) fn written_upto(effects: &[Effect], written: &[Entry]) -> Option<Seq> {
    let is_same = |(effect, entry): (&Effect, &Entry)| {
        let Effect::Append(appended) = effect else { return false };
        appended == entry
    };
    let are_same = effects.len() == written.len() && effects.iter().zip(written).all(is_same);
    if are_same { written.last().map(|last| last.seq) } else { None }
}

#[cfg(test)]
mod tests {
    use consensus_core::saga::StepId;

    use super::*;

    // A step must not be called unless its intention is durable in the executor's own epoch.
    #[test]
    fn only_the_same_records_replace_a_write() {
        let log =
            |epoch| {
                [(2, Record::Resumed), (3, Record::Intended(StepId(0)))].map(|(seq, record)| {
                    Entry { seq: Seq(seq), epoch: Epoch(epoch), spent: Duration::ZERO, record }
                })
            };
        let effects = log(2).map(Effect::Append);
        assert_eq!(written_upto(&effects, &log(2)), Some(Seq(3)));
        assert_eq!(written_upto(&effects, &log(1)), None);
        assert_eq!(written_upto(&effects, &log(2)[..1]), None);
        assert_eq!(written_upto(&[], &log(2)), None);
    }
}
