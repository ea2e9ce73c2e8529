//! The decisions that a replica has not carried out yet. Their number is limited, because a replica
//! may apply entries more slowly than its group commits them.

use std::collections::VecDeque;

use consensus_core::{Decided, replica::Batch};

use crate::group::role::Decision;

/// The maximum number of waiting entries. With more, the protocol must accept no new commands. A
/// batch counts as much as its commands.
const ENTRIES_MAX: usize = 1 << 18;

/// The maximum number of bytes of waiting commands.
const BYTES_MAX: usize = 256 << 20;

/// The waiting decisions in order, and the number and size of the entries in them.
#[derive(Default)]
pub(crate) struct Backlog {
    decisions: VecDeque<Decision>,
    entries: usize,
    bytes: usize,
    is_behind: bool,
}

impl Backlog {
    /// Returns whether no decision waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.decisions.is_empty()
    }

    /// Adds decisions of the protocol.
    pub(crate) fn extend(&mut self, decisions: Vec<Decision>) {
        for decision in &decisions {
            if let Decision::Apply(decided) = decision {
                for entry in decided.as_slice() {
                    self.entries += batched_commands(entry).unwrap_or(1);
                    self.bytes += size(entry);
                }
            }
        }
        self.decisions.extend(decisions);
    }

    /// Removes and returns the oldest decision.
    pub(crate) fn pop(&mut self) -> Option<Decision> {
        self.decisions.pop_front()
    }

    /// Puts back the part of the oldest decision that was not carried out.
    pub(crate) fn put_back(&mut self, rest: Decision) {
        self.decisions.push_front(rest);
    }

    /// Subtracts an entry that was applied. Returns the number of commands, if it is a batch.
    pub(crate) fn on_apply(&mut self, entry: &Decided) -> Option<usize> {
        let batched = batched_commands(entry);
        self.entries -= batched.unwrap_or(1);
        self.bytes -= size(entry);
        batched
    }

    /// Returns whether too much waits, if that has changed. Once a limit was exceeded, this remains
    /// so until half of it is left. It is never so for an `exempt` replica.
    pub(crate) fn behind_change(&mut self, exempt: bool) -> Option<bool> {
        let share = if self.is_behind { 2 } else { 1 };
        let is_much = self.entries > ENTRIES_MAX / share || self.bytes > BYTES_MAX / share;
        let is_behind = is_much && !exempt;
        let was_behind = std::mem::replace(&mut self.is_behind, is_behind);
        (was_behind != is_behind).then_some(is_behind)
    }
}

/// Returns the number of commands in a batch, at least one; `None` for any other entry.
fn batched_commands(entry: &Decided) -> Option<usize> {
    let batch = entry.command.as_deref().and_then(Batch::in_entry);
    batch.map(|batch| batch.commands_left().max(1))
}

fn size(entry: &Decided) -> usize {
    entry.command.as_ref().map_or(0, bytes::Bytes::len)
}
