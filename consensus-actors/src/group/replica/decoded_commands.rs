//! Commands that a leader decoded before it added them to the log. It applies them without decoding
//! them again.

use std::collections::VecDeque;

use consensus_core::Ticket;

use super::requester::own_attempt;

/// The maximum length of all entries whose commands are kept. A decoded command can take twenty
/// times as much memory as its encoding.
const BYTES_MAX: usize = 4 << 20;

/// The decoded commands, in the order of their tickets.
pub(super) struct DecodedCommands<C> {
    /// Commands of this node's callers, whose tickets have a range of their own.
    own: VecDeque<Kept<C>>,
    others: VecDeque<Kept<C>>,
    bytes: usize,
}

struct Kept<C> {
    ticket: Ticket,
    command: C,
    bytes: usize,
}

impl<C> Default for DecodedCommands<C> {
    fn default() -> Self {
        Self { own: VecDeque::new(), others: VecDeque::new(), bytes: 0 }
    }
}

impl<C> DecodedCommands<C> {
    /// Keeps a decoded command if there is room. `bytes` is the length of its entry.
    pub(super) fn keep(&mut self, ticket: Ticket, command: C, bytes: usize) {
        if self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            self.queue(ticket).push_back(Kept { ticket, command, bytes });
        }
    }

    /// Returns the command of an entry that is being applied, if it was kept. Earlier ones are
    /// removed, because they will not be applied, or are decoded again.
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<C> {
        loop {
            let kept = self.queue(ticket).pop_front_if(|first| first.ticket <= ticket)?;
            self.bytes -= kept.bytes;
            if kept.ticket == ticket {
                return Some(kept.command);
            }
        }
    }

    /// Removes all commands, because another node leads.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn queue(&mut self, ticket: Ticket) -> &mut VecDeque<Kept<C>> {
        match own_attempt(ticket) {
            Some(_) => &mut self.own,
            None => &mut self.others,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: each entry gets the command with its own ticket or none, whichever others are missing.
    #[test]
    fn an_entry_gets_its_own_command() {
        let (mut commands, other) = (DecodedCommands::default(), super::super::FIRST_OTHER_TICKET);
        for number in [1, 2, 4, other + 1, other + 2] {
            commands.keep(Ticket(number), number, 10);
        }
        commands.keep(Ticket(5), 5, BYTES_MAX + 1);
        commands.keep(Ticket(6), 6, 10);
        let order = [other + 2, 2, 1, 3, 4, 5, 6, other + 1];
        let taken = order.map(|number| commands.take(Ticket(number)));
        assert_eq!(taken, [Some(other + 2), Some(2), None, None, Some(4), None, Some(6), None]);
        for number in 7..=11 {
            commands.keep(Ticket(number), number, BYTES_MAX / 4);
        }
        assert_eq!(commands.own.len(), 4);
        commands.clear();
        assert_eq!(commands.take(Ticket(7)), None);
    }
}
