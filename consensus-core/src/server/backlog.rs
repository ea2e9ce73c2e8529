//! The protocol's outputs that the server has not carried out yet. Their number is limited, because
//! a replica may apply entries more slowly than its group commits them.

use std::collections::VecDeque;

use super::{Effect, Effects, ProtocolInput, ProtocolOutput, Server};
use crate::{contract::log::Decided, state::replica::Batch};

/// The maximum number of waiting entries. With more, the protocol must accept no new commands. A
/// batch counts as much as its commands.
const ENTRIES_MAX: usize = 1 << 18;

/// The maximum number of bytes of waiting commands.
const BYTES_MAX: usize = 256 << 20;

/// The limits of a replica on disk are so many times lower, since its node has little memory.
const ON_DISK_DIVISOR: usize = 16;

#[derive(Default)]
pub(super) struct Backlog {
    outputs: VecDeque<ProtocolOutput>,
    /// Earlier outputs that need the state, while the replica is stopped or has lent it.
    held: VecDeque<ProtocolOutput>,
    entries: usize,
    bytes: usize,
    is_behind: bool,
}

impl Backlog {
    pub(super) fn push(&mut self, output: ProtocolOutput) {
        for entry in entries(&output) {
            self.entries += usize::from(batched_commands(entry).unwrap_or(1));
            self.bytes += size(entry);
        }
        self.outputs.push_back(output);
    }

    #[inline]
    pub(super) fn first(&self) -> Option<&ProtocolOutput> {
        self.outputs.front()
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<ProtocolOutput> {
        self.outputs.pop_front()
    }

    /// Puts back the part of the oldest output that was not carried out.
    pub(super) fn put_back(&mut self, rest: ProtocolOutput) {
        self.outputs.push_front(rest);
    }

    pub(super) fn hold(&mut self, output: ProtocolOutput) {
        self.held.push_back(output);
    }

    /// Puts the held outputs back, before all others.
    pub(super) fn release_held(&mut self) {
        while let Some(output) = self.held.pop_back() {
            self.outputs.push_front(output);
        }
    }

    /// Drops the held outputs, because a snapshot covers them.
    pub(super) fn drop_held(&mut self) {
        for entry in std::mem::take(&mut self.held).iter().flat_map(entries) {
            self.subtract(entry);
        }
    }

    /// Returns the entries that wait and are not held.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Decided> {
        self.outputs.iter().flat_map(entries)
    }

    /// Subtracts an entry that no longer waits. Returns the number of commands, if it is a batch.
    pub(super) fn subtract(&mut self, entry: &Decided) -> Option<u8> {
        let batched = batched_commands(entry);
        self.entries -= usize::from(batched.unwrap_or(1));
        self.bytes -= size(entry);
        batched
    }

    /// Returns whether too much waits, if that has changed. Once a limit was exceeded, this remains
    /// so until half of it is left. It is never so for an `exempt` replica.
    #[inline]
    pub(super) fn behind_change(&mut self, exempt: bool, is_on_disk: bool) -> Option<bool> {
        let mut divisor = if self.is_behind { 2 } else { 1 };
        if is_on_disk {
            divisor *= ON_DISK_DIVISOR;
        }
        let is_over_limit =
            self.entries > ENTRIES_MAX / divisor || self.bytes > BYTES_MAX / divisor;
        let is_behind = is_over_limit && !exempt;
        let was_behind = std::mem::replace(&mut self.is_behind, is_behind);
        (was_behind != is_behind).then_some(is_behind)
    }
}

impl<C, R> Server<C, R> {
    /// Tells the protocol when too many entries wait to be applied, and when that has ended.
    #[inline]
    pub(super) fn report_behind(&mut self, out: &mut Effects<C, R>) {
        // A leader that has stopped needs another entry to continue. So the entries that it holds
        // must not prevent it from accepting new ones.
        let is_exempt = self.is_stopped() && self.leads() && self.trusts_peers();
        if let Some(is_behind) = self.backlog.behind_change(is_exempt, self.replica.is_on_disk()) {
            out.push(Effect::Protocol(ProtocolInput::Behind(is_behind)));
        }
    }
}

#[inline]
pub(super) fn entries(output: &ProtocolOutput) -> &[Decided] {
    if let ProtocolOutput::Apply(entries) = output { entries.as_slice() } else { &[] }
}

/// Returns the number of commands in a batch, at least one; `None` for any other entry.
fn batched_commands(entry: &Decided) -> Option<u8> {
    let batch = entry.command.as_deref().and_then(Batch::in_entry);
    batch.map(|batch| batch.commands_left().max(1) as u8)
}

fn size(entry: &Decided) -> usize {
    entry.command.as_ref().map_or(0, bytes::Bytes::len)
}
