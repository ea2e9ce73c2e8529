//! Checks a Raft replica against its disk: no message leaves before the state that it promises is
//! durable, no node votes twice in a term, and a restart finds what was written.

use std::collections::BTreeMap;

use consensus_core::{
    Index, NodeId, Token,
    raft::{AppendResult, Message, Raft, Record, Term},
};

use crate::runner::{Event, disk::Disk};

#[derive(Default)]
pub(crate) struct Durability {
    views: BTreeMap<NodeId, View>,
    /// The votes that nodes have reported to their peers.
    votes: BTreeMap<(NodeId, Term), NodeId>,
}

/// The state that the durable records describe, computed without the code under test.
#[derive(Default)]
struct View {
    upto: Token,
    term: Term,
    voted_for: Option<NodeId>,
    /// The terms of the log's entries. Entries that a snapshot replaced have the term of its last
    /// entry.
    log: Vec<Term>,
}

impl Durability {
    pub(super) fn check(
        &mut self,
        node: NodeId,
        raft: &Raft,
        disk: &Disk,
        event: &Event<'_, Raft>,
    ) {
        // An event follows each write, so the view sees each record before it is compacted.
        let view = self.views.entry(node).or_default();
        for (token, record) in disk.records_after(view.upto) {
            view.add(&record);
            view.upto = token;
        }

        let state = raft.state();
        let base = state.log().base();
        let terms = state.log().from(base.next()).iter().map(|entry| entry.term);
        let written_terms = view.log.iter().copied().skip(base.0 as usize);
        match *event {
            Event::Recovered => {
                assert_eq!((state.term(), state.voted_for()), (view.term, view.voted_for));
                assert!(terms.eq(written_terms), "the log is what was written");
            }
            Event::Stepped { .. } => {
                let stable_count = state.stable().0.saturating_sub(base.0) as usize;
                let are_written = terms.take(stable_count).eq(written_terms.take(stable_count));
                assert!(are_written, "{node} takes entries for durable that are not");
            }
            Event::Sent { to, message } => self.check_promises(node, to, message),
            Event::Durable { .. } => {}
        }
    }

    pub(super) fn forget_disk(&mut self, node: NodeId) {
        self.views.remove(&node);
    }

    fn check_promises(&mut self, from: NodeId, to: NodeId, message: &Message) {
        let view = &self.views[&from];
        let term = message.term();
        if matches!(message, Message::PreVote { .. } | Message::PreVoteReply { .. }) {
            // Pre-votes promise nothing.
            return;
        }
        assert!(view.term >= term, "{from} sends a message of a term that is not durable");
        let vote = match message {
            Message::Vote { last_index, last_term, .. } => {
                let last = view.log.get((last_index.0 as usize).wrapping_sub(1));
                assert!(
                    *last_index == Index::ZERO || last == Some(last_term),
                    "{from} requests votes for entries that are not durable"
                );
                Some(from)
            }
            Message::VoteReply { granted: true, .. } => Some(to),
            Message::AppendReply { result: AppendResult::Matched(index), .. } => {
                assert!(
                    view.log.len() as u64 >= index.0,
                    "{from} acknowledges entries that are not durable"
                );
                None
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { granted: false, .. }
            | Message::Append { .. }
            | Message::AppendReply { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => None,
        };
        let Some(candidate) = vote else { return };
        assert!(
            view.term > term || view.voted_for == Some(candidate),
            "{from} votes for {candidate}, but the vote is not durable"
        );
        let first = *self.votes.entry((from, term)).or_insert(candidate);
        assert_eq!(first, candidate, "{from} votes once in term {}", term.0);
    }
}

impl View {
    fn add(&mut self, record: &Record) {
        match record {
            Record::Vote { term, voted_for } => {
                self.term = *term;
                self.voted_for = *voted_for;
            }
            Record::Append { after, entries } => {
                self.log.truncate(after.0 as usize);
                self.log.extend(entries.iter().map(|entry| entry.term));
            }
            Record::Snapshot { cut, replaces } => {
                let end = if *replaces { 0 } else { self.log.len() };
                self.log.truncate(end);
                if end < cut.index.0 as usize {
                    self.log.resize(cut.index.0 as usize, Term(cut.term));
                }
            }
        }
    }
}
