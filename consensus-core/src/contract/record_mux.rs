//! Merges the records of several sequences into one common order. Each sequence numbers its own
//! records.

use std::collections::VecDeque;

use crate::contract::process::Token;

/// The number of the first record.
pub const FIRST: Token = Token(1);

/// Maps the records that each sequence still needs to their numbers in the common order.
#[derive(Clone, Debug)]
pub struct RecordMux<K> {
    /// There are only a few.
    sequences: Vec<(K, Sequence)>,
    /// The latest record in the common order.
    last: Token,
    /// Records that are not durable yet: the common number, the sequence, and the number within it.
    pending: VecDeque<(Token, K, Token)>,
    /// The oldest needed record that was last reported to the host.
    needed: Token,
}

/// The common numbers of the records that a sequence still needs. The first one belongs to its
/// record `first`.
#[derive(Clone, Debug)]
struct Sequence {
    first: Token,
    numbers: VecDeque<Token>,
}

impl<K: Copy + Ord> RecordMux<K> {
    fn sequence(&mut self, key: K) -> Option<&mut Sequence> {
        self.sequences.iter_mut().find(|(of, _)| *of == key).map(|(_, sequence)| sequence)
    }

    /// Restores the numbers after a restart. Each sequence comes with the number of its first
    /// record, and the common numbers of all its records. `oldest` and `last` are the oldest and
    /// the latest common number.
    pub fn recover(
        sequences: impl IntoIterator<Item = (K, Token, VecDeque<Token>)>,
        (oldest, last): (Option<Token>, Token),
    ) -> Self {
        let sequences = sequences.into_iter();
        let sequences =
            sequences.map(|(key, first, numbers)| (key, Sequence { first, numbers })).collect();
        Self { sequences, last, pending: VecDeque::new(), needed: oldest.unwrap_or(FIRST) }
    }

    /// Returns the latest record in the common order.
    pub fn last(&self) -> Token {
        self.last
    }

    /// Assigns the next common number to a record of a sequence.
    ///
    /// # Panics
    /// Panics if the sequence has skipped a number.
    pub fn assign(&mut self, key: K, token: Token) -> Token {
        self.last = self.last.next();
        let last = self.last;
        let sequence = self.sequence(key).expect("the sequence exists");
        let next = sequence.first.0 + sequence.numbers.len() as u64;
        assert!(token.0 == next, "records are numbered without gaps");
        sequence.numbers.push_back(last);
        self.pending.push_back((self.last, key, token));
        self.last
    }

    /// Returns the common number of a record that its sequence still needs.
    pub fn number(&self, key: K, token: Token) -> Option<Token> {
        let (_, sequence) = self.sequences.iter().find(|(of, _)| *of == key)?;
        let at = usize::try_from(token.0.checked_sub(sequence.first.0)?).ok()?;
        sequence.numbers.get(at).copied()
    }

    /// Releases a sequence's records before `before`. Returns the oldest record that any sequence
    /// still needs, if it has changed.
    pub fn give_up(&mut self, key: K, before: Token) -> Option<Token> {
        let sequence = self.sequence(key)?;
        while sequence.first < before && sequence.numbers.pop_front().is_some() {
            sequence.first = sequence.first.next();
        }
        let oldest =
            self.sequences.iter().filter_map(|(_, sequence)| sequence.numbers.front()).min();
        let oldest = oldest.copied().unwrap_or_else(|| self.last.next());
        if oldest <= self.needed {
            return None;
        }
        self.needed = oldest;
        Some(oldest)
    }

    /// Notes that all records up to `upto` are durable. Writes the new latest durable record of
    /// each affected sequence to `durable`, ordered by sequence.
    pub fn on_durable(&mut self, upto: Token, durable: &mut Vec<(K, Token)>) {
        durable.clear();
        while let Some((_, key, token)) = self.pending.pop_front_if(|(at, ..)| *at <= upto) {
            match durable.iter_mut().find(|(other, _)| *other == key) {
                Some((_, last)) => *last = token,
                None => durable.push((key, token)),
            }
        }
        durable.sort_unstable_by_key(|(key, _)| *key);
    }

    /// Removes the latest `count` records from those that are not durable yet. They are durable,
    /// and their sequence was already notified.
    pub fn settle_last(&mut self, count: usize) {
        self.pending.truncate(self.pending.len().saturating_sub(count));
    }
}
