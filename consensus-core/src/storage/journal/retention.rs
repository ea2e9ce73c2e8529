//! Tracks which records are still needed, and so which segments can be removed.
//!
//! Segments are removed in order, oldest first. So the remaining records of each group are always
//! consecutive.

use std::collections::VecDeque;

use crate::{
    base::sorted::SortedMap,
    contract::process::{GroupId, Token},
};

/// The progress of a group. Each token is that of the first record that has not reached the state.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Records before this one were appended; they may be only staged.
    appended: Token,
    durable: Token,
    /// Records before this one were released, and their segments may be removed.
    released: Token,
    /// Records before this one were released by the caller, but the record that replaces them may
    /// not be durable yet.
    release_requested: Token,
}

impl Progress {
    /// Lets a release take effect, unless the record that it names is only staged: that record
    /// replaces the older ones, and may still be lost. Returns whether it took effect.
    fn apply_release(&mut self) -> bool {
        let named_is_staged =
            self.durable <= self.release_requested && self.release_requested < self.appended;
        let applies = !named_is_staged && self.released < self.release_requested;
        if applies {
            self.released = self.release_requested;
        }
        applies
    }
}

/// A segment to which no batch is written any more.
#[derive(Debug)]
struct Closed {
    number: u64,
    /// For each group, the first record after this segment.
    ends: Vec<(GroupId, Token)>,
}

/// The progress of all groups, and the segments before the current one.
#[derive(Debug, Default)]
pub(super) struct Retention {
    groups: SortedMap<GroupId, Progress>,
    closed: VecDeque<Closed>,
    /// Whether a release took effect since the last search for segments to remove.
    changed: bool,
}

impl Retention {
    /// Returns the token that the next record of `group` must have; `None` if any token is allowed.
    pub(super) fn expected(&self, group: GroupId) -> Option<Token> {
        self.groups.get(&group).map(|progress| progress.appended)
    }

    /// Records that a record is staged.
    pub(super) fn append(&mut self, group: GroupId, token: Token) {
        let next = after(token);
        let fresh =
            Progress { appended: next, durable: token, released: token, release_requested: token };
        self.groups.entry(group).or_insert(fresh).appended = next;
    }

    /// Records that a record is durable.
    pub(super) fn persist(&mut self, group: GroupId, token: Token) {
        if let Some(progress) = self.groups.get_mut(&group) {
            progress.durable = after(token);
            self.changed |= progress.apply_release();
        }
    }

    /// Records that the records of `group` before `before` are not needed any more.
    pub(super) fn release(&mut self, group: GroupId, before: Token) {
        if let Some(progress) = self.groups.get_mut(&group) {
            progress.release_requested =
                progress.release_requested.max(before.min(progress.appended));
            self.changed |= progress.apply_release();
        }
    }

    /// Records that segment `number` is complete: it holds no records after those that are durable
    /// at this time.
    pub(super) fn close(&mut self, number: u64) {
        let ends = self.groups.iter().map(|(group, progress)| (*group, progress.durable)).collect();
        self.closed.push_back(Closed { number, ends });
        self.changed = true;
    }

    /// Removes and returns the oldest closed segment if none of its records is needed.
    pub(super) fn pop_released(&mut self) -> Option<u64> {
        if !self.changed {
            return None;
        }
        let is_released = |(group, end): &(GroupId, Token)| {
            self.groups.get(group).is_none_or(|progress| *end <= progress.released)
        };
        let oldest = self.closed.pop_front_if(|oldest| oldest.ends.iter().all(is_released));
        self.changed = oldest.is_some();
        oldest.map(|oldest| oldest.number)
    }

    /// Returns the oldest closed segment, and the groups that need it.
    pub(super) fn holders(&self) -> Option<(u64, Vec<GroupId>)> {
        let oldest = self.closed.front()?;
        let needs = |(group, end): &(GroupId, Token)| {
            self.groups.get(group).is_some_and(|progress| *end > progress.released)
        };
        let holders = oldest.ends.iter().copied().filter(needs).map(|(group, _)| group);
        Some((oldest.number, holders.collect()))
    }

    /// Returns the number of segments besides the current one.
    pub(super) fn closed(&self) -> usize {
        self.closed.len()
    }
}

/// Returns the token after `token`. It saturates, because damaged bytes may contain any token.
fn after(token: Token) -> Token {
    Token(token.0.saturating_add(1))
}
