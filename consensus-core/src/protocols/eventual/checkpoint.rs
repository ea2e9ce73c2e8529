//! Frees the journal: writes all records once more, a few at a time, and then releases the older
//! journal records. The replica serves meanwhile, and no state is copied.

use bytes::Bytes;

use super::{
    hints::KEYS_PER_RECORD, host::Effect, journal::Fact, replica::Replica, store::Position,
};
use crate::contract::process::Token;

/// One tick writes about this many bytes.
const BYTES_PER_TICK: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoint {
    phase: Phase,
    /// How often the journal has asked for room since the last checkpoint began.
    pub(super) requests: usize,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The checkpoint began at the journal record `first`, and has written the keys up to `after`.
    Writing {
        first: Token,
        after: Option<Position>,
    },
    Syncing {
        first: Token,
        last: Token,
    },
}

impl Replica {
    pub(super) fn tick_checkpoint(&mut self, out: &mut Vec<Effect>) {
        if !self.journal.has_room() {
            return;
        }
        match self.checkpoint.phase.clone() {
            Phase::Idle if self.is_checkpoint_due() => self.begin_checkpoint(out),
            Phase::Writing { first, after } => self.continue_checkpoint(first, after, out),
            Phase::Idle | Phase::Syncing { .. } => self.finish_checkpoint(out),
        }
    }

    /// A checkpoint writes no more than half of what was written since the last one, by this group
    /// or by others. The journal asks for room once for each file.
    fn is_checkpoint_due(&self) -> bool {
        let by_others = self.checkpoint.requests.saturating_mul(self.config.segment_bytes);
        let written = self.journal.new_bytes.max(by_others);
        let minimum = if self.checkpoint.requests > 0 { 0 } else { self.config.checkpoint_bytes };
        written > minimum.max(3 * self.store.bytes)
    }

    fn begin_checkpoint(&mut self, out: &mut Vec<Effect>) {
        let first = self.persist_progress(out);
        self.journal.new_bytes = 0;
        self.checkpoint.requests = 0;
        let waiting = self.hints.iter().map(|(peer, keys)| (*peer, keys));
        let mut facts = Vec::new();
        for (peer, keys) in waiting.chain(self.hints_in_flight()) {
            let keys: Vec<Bytes> = keys.iter().cloned().collect();
            facts.extend(keys.chunks(KEYS_PER_RECORD).map(|keys| Fact::Hints(peer, keys.to_vec())));
        }
        for fact in facts {
            self.journal.persist(fact, out);
        }
        self.checkpoint.phase = Phase::Writing { first, after: None };
    }

    fn continue_checkpoint(
        &mut self,
        first: Token,
        after: Option<Position>,
        out: &mut Vec<Effect>,
    ) {
        let mut bytes = 0;
        for (position, stored) in self.store.after(after.as_ref()) {
            bytes += position.1.len() + stored.bytes.len();
            if stored.token < first {
                self.journal.stage(&position.1, stored.bytes.clone(), out);
            }
            if bytes >= BYTES_PER_TICK {
                self.checkpoint.phase = Phase::Writing { first, after: Some(position.clone()) };
                return;
            }
        }
        self.checkpoint.phase = Phase::Syncing { first, last: self.journal.latest() };
    }

    pub(super) fn finish_checkpoint(&mut self, out: &mut Vec<Effect>) {
        if let Phase::Syncing { first, last } = self.checkpoint.phase
            && last <= self.journal.durable
        {
            self.checkpoint.phase = Phase::Idle;
            out.push(Effect::Compact(first));
        }
    }
}
