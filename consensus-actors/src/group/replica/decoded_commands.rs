//! Commands that a leader decoded before it added them to the log. It applies them without decoding
//! them again.

use std::collections::VecDeque;

use consensus_core::{Ticket, replica::Decoded};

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
    count: usize,
}

struct Kept<C> {
    ticket: Ticket,
    decoded: Decoded<C>,
    bytes: usize,
}

impl<C> Default for DecodedCommands<C> {
    fn default() -> Self {
        Self { own: VecDeque::new(), others: VecDeque::new(), bytes: 0, count: 0 }
    }
}

impl<C> DecodedCommands<C> {
    /// Keeps the commands of an entry if there is room. `bytes` is the length of the entry.
    pub(super) fn keep(&mut self, ticket: Ticket, decoded: Decoded<C>, bytes: usize) {
        let count = count(&decoded);
        if count > 0 && self.bytes + bytes <= BYTES_MAX {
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
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<Decoded<C>> {
        loop {
            let kept = self.queue(ticket).pop_front_if(|first| first.ticket <= ticket)?;
            self.bytes -= kept.bytes;
            self.count -= count(&kept.decoded);
            if kept.ticket == ticket {
                return Some(kept.decoded);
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

fn count<C>(decoded: &Decoded<C>) -> usize {
    match decoded {
        Decoded::Command(_) => 1,
        Decoded::Batch(commands) => commands.len(),
        _ => 0,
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
            commands.keep(Ticket(number), Decoded::Command(number), 10);
        }
        commands.keep(Ticket(5), Decoded::Command(5), BYTES_MAX + 1);
        commands.keep(Ticket(6), Decoded::Command(6), 10);
        let order = [other + 2, 2, 1, 3, 4, 5, 6, other + 1];
        let taken = order.map(|number| commands.take(Ticket(number))?.into_command());
        assert_eq!(taken, [Some(other + 2), Some(2), None, None, Some(4), None, Some(6), None]);
        for number in 7..=11 {
            commands.keep(Ticket(number), Decoded::Command(number), BYTES_MAX / 4);
        }
        assert_eq!(commands.own.len(), 4);
        commands.clear();
        assert!(commands.take(Ticket(7)).is_none());
    }

    // Goal: each command of a batch counts until its entry is applied or passed over.
    #[test]
    fn commands_are_counted() {
        let mut commands = DecodedCommands::default();
        let entries = [Decoded::Batch(vec![(); 64]), Decoded::Nothing, Decoded::Command(())];
        for (number, decoded) in (1..).zip(entries) {
            commands.keep(Ticket(number), decoded, 10);
        }
        commands.keep(Ticket(4), Decoded::Batch(vec![(); 5]), 10);
        assert_eq!(commands.count(), 70);
        commands.take(Ticket(3));
        assert_eq!(commands.count(), 5);
    }
}
