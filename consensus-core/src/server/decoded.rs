//! Commands that a leader decoded before it added them to the log. It applies them without decoding
//! them again.

use std::collections::VecDeque;

use super::tickets::own_attempt;
use crate::{contract::process::Ticket, state::replica::Commands};

/// The maximum length of all entries whose commands are kept. A decoded command can take twenty
/// times as much memory as its encoding.
const BYTES_MAX: usize = 4 << 20;

/// The decoded commands, in the order of their tickets.
#[derive(Default)]
pub(super) struct DecodedCommands {
    /// Commands of this node's callers, whose tickets have a range of their own.
    own: VecDeque<Kept>,
    others: VecDeque<Kept>,
    bytes: usize,
    count: usize,
}

struct Kept {
    ticket: Ticket,
    decoded: Box<dyn Commands>,
    bytes: usize,
}

impl DecodedCommands {
    /// Keeps the commands of an entry if there is room. `bytes` is the length of the entry.
    pub(super) fn keep(&mut self, ticket: Ticket, decoded: Box<dyn Commands>, bytes: usize) {
        let count = decoded.batched().unwrap_or(1);
        if self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            self.count += count;
            self.queue(ticket).push_back(Kept { ticket, decoded, bytes });
        }
    }

    /// Returns the number of commands that are kept.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns the commands of an entry that is being applied, if they were kept. Earlier ones are
    /// removed, because they will not be applied, or are decoded again.
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<Box<dyn Commands>> {
        loop {
            let kept = self.queue(ticket).pop_front_if(|first| first.ticket <= ticket)?;
            self.bytes -= kept.bytes;
            self.count -= kept.decoded.batched().unwrap_or(1);
            if kept.ticket == ticket {
                return Some(kept.decoded);
            }
        }
    }

    /// Removes all commands, because another node leads.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn queue(&mut self, ticket: Ticket) -> &mut VecDeque<Kept> {
        match own_attempt(ticket) {
            Some(_) => &mut self.own,
            None => &mut self.others,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{sim::Store, state::any_state::Typed};

    fn batch(count: u64) -> Box<dyn Commands> {
        Box::new(Typed::<Store>::Batch((0..count).map(|_| None).collect()))
    }

    // Goal: each entry gets the commands with its own ticket or none, whichever others are missing.
    // Method: the size of a batch tells which one it is.
    #[test]
    fn an_entry_gets_its_own_command() {
        let mut commands = DecodedCommands::default();
        let remote = 1 << 63;
        for number in [1, 2, 4, remote + 11, remote + 12] {
            commands.keep(Ticket(number), batch(number % remote), 10);
        }
        commands.keep(Ticket(5), batch(5), BYTES_MAX + 1);
        commands.keep(Ticket(6), batch(6), 10);
        let order = [remote + 12, 2, 1, 3, 4, 5, 6, remote + 11];
        let taken = order.map(|number| commands.take(Ticket(number))?.batched());
        assert_eq!(taken, [Some(12), Some(2), None, None, Some(4), None, Some(6), None]);
        for number in 7..=11 {
            commands.keep(Ticket(number), batch(number), BYTES_MAX / 4);
        }
        assert_eq!(commands.own.len(), 4);
        commands.clear();
        assert!(commands.take(Ticket(7)).is_none());
    }

    // Goal: each command of a batch counts until its entry is applied or passed over.
    #[test]
    fn commands_are_counted() {
        let mut commands = DecodedCommands::default();
        commands.keep(Ticket(1), batch(64), 10);
        commands.keep(Ticket(3), Box::new(Typed::<Store>::Single(None)), 10);
        commands.keep(Ticket(4), batch(5), 10);
        assert_eq!(commands.count(), 70);
        commands.take(Ticket(3));
        assert_eq!(commands.count(), 5);
    }
}
