//! The outputs of a role on their way to the replica.
//!
//! No caller waits for the entries that a follower applies. So a follower collects those that come
//! one by one in quick succession. Any other output, such as a read, is passed on at once with
//! the entries before it.

use std::{mem, time::Duration};

use consensus_core::{Decided, Index, Time, server::ProtocolOutput};

/// Entries are collected up to this number.
const ENTRIES_MAX: usize = 256;

/// This many entries at once are worth a message of their own.
const BATCH_MIN: usize = 16;

/// Collected entries are passed on when no more come for this time. That is checked at the role's
/// next input, which is a tick at the latest.
const GAP_MAX: Duration = Duration::from_micros(100);

/// Waking a runner costs more than applying an entry. So a replica that needs one, and whose state
/// no stream follows, gets the entries that no caller waits for only once in this time.
const LAZY_PERIOD: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct OutputQueue {
    outputs: Vec<ProtocolOutput>,
    /// The entries that follow `outputs`.
    entries: Vec<Decided>,
    /// Whether `entries` must be passed on now.
    is_urgent: bool,
    /// The highest index that a read has waited for.
    read_at: Index,
    due: Time,
}

impl OutputQueue {
    pub(super) fn push_entries(&mut self, now: Time, mut entries: Vec<Decided>, is_lazy: bool) {
        let is_awaited = |entry: &Decided| entry.ticket.is_some() || entry.index <= self.read_at;
        self.is_urgent |= now >= self.due || entries.iter().any(is_awaited);
        if !is_lazy {
            self.is_urgent |= entries.len() >= BATCH_MIN;
            self.due = now + GAP_MAX;
        } else if self.is_urgent {
            self.due = now + LAZY_PERIOD;
        }
        if self.entries.is_empty() {
            self.entries = entries
        } else {
            self.entries.append(&mut entries)
        }
    }

    pub(super) fn push(&mut self, output: ProtocolOutput) {
        if let ProtocolOutput::ReadReady { at, .. } = output {
            self.read_at = self.read_at.max(at);
        }
        self.close_entries();
        self.outputs.push(output);
    }

    fn close_entries(&mut self) {
        if !self.entries.is_empty() {
            self.outputs.push(ProtocolOutput::Apply(mem::take(&mut self.entries).into_iter()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outputs.is_empty() && self.entries.is_empty()
    }

    /// Returns whether the queue may keep what it has.
    pub(super) fn can_wait(&self, now: Time) -> bool {
        self.outputs.is_empty()
            && !self.is_urgent
            && self.entries.len() < ENTRIES_MAX
            && now < self.due
    }

    pub(super) fn take(&mut self) -> Vec<ProtocolOutput> {
        self.close_entries();
        self.is_urgent = false;
        mem::take(&mut self.outputs)
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::Ticket;

    use super::*;

    const NOW: Time = Time::ZERO;

    fn push(queue: &mut OutputQueue, index: u64, ticket: Option<Ticket>) {
        queue.push_entries(
            NOW,
            vec![Decided { index: Index(index), command: None, ticket }],
            false,
        );
    }

    /// Returns a queue that keeps entry 2.
    fn collecting() -> OutputQueue {
        let mut queue = OutputQueue::default();
        push(&mut queue, 1, None);
        assert!(!queue.can_wait(NOW), "an idle follower applies at once");
        queue.take();
        push(&mut queue, 2, None);
        assert!(queue.can_wait(NOW));
        queue
    }

    #[test]
    fn entries_wait_within_limits() {
        let mut queue = collecting();
        assert!(!queue.can_wait(NOW + GAP_MAX));
        for more in 1..ENTRIES_MAX {
            push(&mut queue, 2 + more as u64, None);
        }
        assert!(!queue.can_wait(NOW));
    }

    #[test]
    fn later_entries_do_not_extend_a_lazy_wait() {
        let entry = |index| vec![Decided { index: Index(index), command: None, ticket: None }];
        let mut queue = OutputQueue::default();
        queue.push_entries(NOW, entry(1), true);
        queue.take();
        let later = NOW + LAZY_PERIOD / 2;
        queue.push_entries(later, entry(2), true);
        assert!(queue.can_wait(later));
        assert!(!queue.can_wait(NOW + LAZY_PERIOD));
    }

    #[test]
    fn no_caller_waits_for_collected_entries() {
        let mut queue = collecting();
        push(&mut queue, 3, Some(Ticket(1)));
        assert!(!queue.can_wait(NOW));

        let mut queue = collecting();
        queue.push(ProtocolOutput::ReadReady { ticket: Ticket(1), at: Index(3) });
        assert!(!queue.can_wait(NOW));
        assert!(matches!(
            queue.take()[..],
            [ProtocolOutput::Apply(_), ProtocolOutput::ReadReady { .. }]
        ));
        push(&mut queue, 3, None);
        assert!(!queue.can_wait(NOW));
    }
}
