//! The work that a replica does at once, before other actors on its thread get a turn.
//!
//! Between two slices, callers with an answer can call again, and newer entries can be
//! acknowledged. A leader applies about half of its commands in progress in one slice. The next
//! commands of these callers are then replicated while it applies the other half. Otherwise the
//! leader and its followers would take turns to wait for each other.

use std::time::Duration;

use consensus_core::Time;

/// The maximum time of a slice, because roles on the same thread must send heartbeats.
const DURATION_MAX: Duration = Duration::from_millis(2);

/// The number of commands in a slice of a replica that has proposed none.
const FOLLOWER_COMMANDS: usize = 256;

/// The lowest limit for a leader. Each slice leads to a sync on every node, which costs more than
/// a smaller slice would save.
pub(super) const LEADER_COMMANDS_MIN: usize = 256;

/// The highest limit for a leader. The data of more calls would leave the processor's cache.
const LEADER_COMMANDS_MAX: usize = 512;

/// The limits of a slice. A batch counts as much as its commands.
pub(super) struct Slice {
    /// The last reading of the clock.
    pub(super) now: Time,
    until: Time,
    commands_left: usize,
}

impl Slice {
    /// Starts a slice of a replica that has proposed this many commands and not applied them yet.
    pub(super) fn begin(now: Time, proposed: usize) -> Self {
        let commands_left = match proposed {
            0 => FOLLOWER_COMMANDS,
            _ => (proposed / 2).clamp(LEADER_COMMANDS_MIN, LEADER_COMMANDS_MAX),
        };
        Self { now, until: now + DURATION_MAX, commands_left }
    }

    /// Subtracts commands that were applied.
    pub(super) fn on_applied(&mut self, commands: usize) {
        self.commands_left = self.commands_left.saturating_sub(commands);
    }

    pub(super) fn is_over(&self) -> bool {
        self.commands_left == 0 || self.now >= self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a leader applies half of its commands, within the limits. Every slice applies some.
    #[test]
    fn leader_applies_half_of_its_commands() {
        for (proposed, expected) in [(0, 256), (1, 256), (300, 256), (600, 300), (4_096, 512)] {
            let mut slice = Slice::begin(Time::ZERO, proposed);
            slice.on_applied(expected - 1);
            assert!(!slice.is_over(), "{proposed}");
            slice.on_applied(64);
            assert!(slice.is_over(), "{proposed}");
        }
    }

    // Goal: slow commands end a slice early.
    #[test]
    fn slice_ends_in_time() {
        let mut slice = Slice::begin(Time::ZERO, 0);
        slice.now = Time::ZERO + DURATION_MAX;
        assert!(slice.is_over());
    }
}
