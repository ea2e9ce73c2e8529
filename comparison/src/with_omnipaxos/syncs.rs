//! Delays messages that depend on log entries which are not durable yet. Syncs run in the
//! background: only these messages wait for them.
//!
//! A leader counts itself as having accepted an entry as soon as the entry is appended. Therefore
//! `Accepted` messages from followers are passed to the leader only up to the entry that is durable
//! here. Every decided entry is then durable on a quorum, and the leader can send entries to
//! followers while it still writes them.

use std::collections::VecDeque;

use omnipaxos::messages::{
    Message,
    sequence_paxos::{PaxosMessage, PaxosMsg},
};
use tokio::sync::mpsc;

use super::replica::Event;
use crate::{durable::LogFile, put::Put};

/// The state of the syncs of a replica's log.
#[derive(Debug)]
pub(super) struct Syncs {
    file: LogFile,
    inbox: mpsc::UnboundedSender<Event>,
    /// The number of records submitted to the file, and the number of durable ones.
    submitted: u64,
    synced: u64,
    /// The number of durable entries.
    entries: usize,
    /// Messages, each with the number of records that must be durable before it goes out.
    held: VecDeque<(u64, Message<Put>)>,
    /// `Accepted` messages for entries that are not durable here yet.
    early: Vec<Message<Put>>,
}

impl Syncs {
    /// Creates the syncs of a file. The inbox receives an event for each sync.
    pub(super) fn new(file: LogFile, inbox: mpsc::UnboundedSender<Event>) -> Self {
        let (held, early) = (VecDeque::new(), Vec::new());
        Self { file, inbox, submitted: 0, synced: 0, entries: 0, held, early }
    }

    /// Submits a record, which brings the log to this number of entries.
    pub(super) fn submit(&mut self, record: Vec<u8>, entries: usize) {
        self.submitted += 1;
        let inbox = self.inbox.clone();
        self.file.append(record, move |done| {
            done.expect("the disk works while it is measured");
            // The replica may have ended.
            let _ = inbox.send(Event::Synced(entries));
        });
    }

    /// Records that one more record is durable, which brings the log to this number of entries.
    pub(super) fn synced(&mut self, entries: usize) {
        self.synced += 1;
        self.entries = entries;
    }

    /// Takes the `Accepted` messages that came early. Pass them to `limit_to_durable` again: it
    /// keeps those that are still early.
    pub(super) fn take_early(&mut self) -> Vec<Message<Put>> {
        std::mem::take(&mut self.early)
    }

    /// Returns a received message as the replica may handle it now. An `Accepted` message is
    /// limited to the entries that are durable here.
    pub(super) fn limit_to_durable(&mut self, message: Message<Put>) -> Message<Put> {
        let Message::SequencePaxos(PaxosMessage { from, to, msg: PaxosMsg::Accepted(accepted) }) =
            message
        else {
            return message;
        };
        let make = |accepted| {
            Message::SequencePaxos(PaxosMessage { from, to, msg: PaxosMsg::Accepted(accepted) })
        };
        let mut now = accepted;
        if accepted.accepted_idx > self.entries {
            self.early.push(make(accepted));
            now.accepted_idx = self.entries;
        }
        make(now)
    }

    /// Keeps a message that must wait for a sync, or for an earlier message that waits. Returns any
    /// other message.
    pub(super) fn hold(&mut self, message: Message<Put>) -> Option<Message<Put>> {
        let free = self.synced == self.submitted || needs_no_sync(&message);
        if self.held.is_empty() && free {
            return Some(message);
        }
        let after = if needs_no_sync(&message) { 0 } else { self.submitted };
        self.held.push_back((after, message));
        None
    }

    /// Returns the next delayed message that may be sent now.
    pub(super) fn next_ready(&mut self) -> Option<Message<Put>> {
        let (after, _) = self.held.front()?;
        if *after > self.synced {
            return None;
        }
        self.held.pop_front().map(|(_, message)| message)
    }
}

/// Returns whether a message is valid even if this replica loses entries that are not durable. This
/// holds for proposed entries, decided indices and heartbeats.
fn needs_no_sync(message: &Message<Put>) -> bool {
    match message {
        Message::BLE(_) => true,
        Message::SequencePaxos(message) => {
            matches!(message.msg, PaxosMsg::AcceptDecide(_) | PaxosMsg::Decide(_))
        }
    }
}

#[cfg(test)]
mod tests {
    use omnipaxos::{
        ballot_leader_election::Ballot,
        messages::sequence_paxos::{Accepted, Decide},
        util::SequenceNumber,
    };

    use super::*;

    fn message(msg: PaxosMsg<Put>) -> Message<Put> {
        Message::SequencePaxos(PaxosMessage { from: 2, to: 1, msg })
    }

    fn accepted(accepted_idx: usize) -> Message<Put> {
        message(PaxosMsg::Accepted(Accepted { n: Ballot::default(), accepted_idx }))
    }

    fn decide(decided_idx: usize) -> Message<Put> {
        let (n, seq_num) = (Ballot::default(), SequenceNumber::default());
        message(PaxosMsg::Decide(Decide { n, seq_num, decided_idx }))
    }

    fn indices(messages: impl IntoIterator<Item = Message<Put>>) -> Vec<usize> {
        let index = |message| match message {
            Message::SequencePaxos(PaxosMessage { msg: PaxosMsg::Accepted(accepted), .. }) => {
                accepted.accepted_idx
            }
            Message::SequencePaxos(PaxosMessage { msg: PaxosMsg::Decide(decide), .. }) => {
                decide.decided_idx
            }
            other => panic!("unexpected message {other:?}"),
        };
        messages.into_iter().map(index).collect()
    }

    /// Goal: messages wait until the entries that they depend on are durable, and are sent in
    /// order.
    /// Method: submit two records, with a message after each, and then report one sync after the
    /// other.
    #[test]
    fn messages_wait_for_the_entries_they_depend_on() {
        let directory = tempfile::tempdir().unwrap();
        let file = LogFile::create(&directory.path().join("log")).unwrap();
        let (sender, mut inbox) = mpsc::unbounded_channel();
        let mut syncs = Syncs::new(file, sender);

        // If nothing is waiting, messages are sent at once.
        assert!(syncs.hold(accepted(0)).is_some());
        syncs.submit(vec![1], 10);
        // A decided index does not depend on entries that are not durable here.
        assert!(syncs.hold(decide(5)).is_some());
        assert!(syncs.hold(accepted(10)).is_none());
        syncs.submit(vec![2], 20);
        assert!(syncs.hold(accepted(20)).is_none());
        // It still must not overtake earlier messages.
        assert!(syncs.hold(decide(6)).is_none());

        for (entries, due) in [(10, vec![10]), (20, vec![20, 6])] {
            let Some(Event::Synced(durable)) = inbox.blocking_recv() else {
                panic!("the file reports each sync")
            };
            assert_eq!(durable, entries);
            syncs.synced(durable);
            assert_eq!(indices(std::iter::from_fn(|| syncs.next_ready())), due);
        }
        assert!(syncs.hold(accepted(20)).is_some());
    }

    /// Goal: a leader does not count its own entries as accepted before they are durable.
    /// Method: followers report more accepted entries than are durable here, and these then become
    /// durable in two steps.
    #[test]
    fn accepted_entries_count_once_they_are_durable_here() {
        let directory = tempfile::tempdir().unwrap();
        let file = LogFile::create(&directory.path().join("log")).unwrap();
        let (sender, _inbox) = mpsc::unbounded_channel();
        let mut syncs = Syncs::new(file, sender);

        syncs.submit(vec![1], 10);
        assert_eq!(indices([syncs.limit_to_durable(accepted(30))]), [0]);
        syncs.synced(10);
        for message in syncs.take_early() {
            assert_eq!(indices([syncs.limit_to_durable(message)]), [10]);
        }
        syncs.submit(vec![2], 30);
        syncs.synced(30);
        for message in syncs.take_early() {
            assert_eq!(indices([syncs.limit_to_durable(message)]), [30]);
        }
        assert!(syncs.take_early().is_empty());
    }
}
