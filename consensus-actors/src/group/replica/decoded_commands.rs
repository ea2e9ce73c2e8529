//! Commands that a leader decoded before it added them to the log. It applies them without decoding
//! them again.

use std::collections::VecDeque;

use consensus_core::Ticket;

use super::requester::own_attempt;

/// The maximum length and number of decoded commands that are kept. A decoded command can take
/// twenty times as much memory as its encoding.
const COMMAND_BYTES_MAX: usize = 1_024;
const COMMANDS_MAX: usize = 4_096;

/// The decoded commands, in the order of their tickets.
pub(super) struct DecodedCommands<C> {
    /// Commands of this node's callers, whose tickets have a range of their own.
    own: VecDeque<(Ticket, C)>,
    others: VecDeque<(Ticket, C)>,
}

impl<C> Default for DecodedCommands<C> {
    fn default() -> Self {
        Self { own: VecDeque::new(), others: VecDeque::new() }
    }
}

impl<C> DecodedCommands<C> {
    /// Keeps a decoded command if there is room. `bytes` is the length of its entry.
    pub(super) fn keep(&mut self, ticket: Ticket, command: C, bytes: usize) {
        let queue = self.queue(ticket);
        if bytes <= COMMAND_BYTES_MAX && queue.len() < COMMANDS_MAX {
            queue.push_back((ticket, command));
        }
    }

    /// Returns the command of an entry that is being applied, if it was kept. Earlier ones are
    /// removed, because they will not be applied, or are decoded again.
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<C> {
        let queue = self.queue(ticket);
        while queue.pop_front_if(|(first, _)| *first < ticket).is_some() {}
        queue.pop_front_if(|(first, _)| *first == ticket).map(|(_, command)| command)
    }

    /// Removes all commands, because another node leads.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn queue(&mut self, ticket: Ticket) -> &mut VecDeque<(Ticket, C)> {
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
        commands.keep(Ticket(5), 5, COMMAND_BYTES_MAX + 1);
        commands.keep(Ticket(6), 6, 10);
        let order = [other + 2, 2, 1, 3, 4, 5, 6, other + 1];
        let taken = order.map(|number| commands.take(Ticket(number)));
        assert_eq!(taken, [Some(other + 2), Some(2), None, None, Some(4), None, Some(6), None]);
        for number in 7..=7 + COMMANDS_MAX as u64 {
            commands.keep(Ticket(number), number, 10);
        }
        assert_eq!(commands.own.len(), COMMANDS_MAX);
        commands.clear();
        assert_eq!(commands.take(Ticket(7)), None);
    }
}
