//! Tests of how often snapshots of a large state are taken.

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, GroupId, Input, Members, Process, Submission, Ticket, Time, Token,
    raft::{Config, Raft},
    snapshot::{Cut, Order, Report, Saved, SnapshotId},
};

use crate::runner::id;

const MEBIBYTE: usize = 1 << 20;

/// A group with one replica, whose disk writes at once.
struct SingleReplica {
    raft: Raft,
    submitted: u64,
}

impl SingleReplica {
    fn new() -> Self {
        let members = Members::new([id(1)]).expect("one is some");
        let config = Config::builder(id(1), GroupId(1), members);
        let config = config.snapshot_entries(4).snapshot_bytes(3 * MEBIBYTE).build();
        let raft = Raft::recover(config.expect("valid"), Time::ZERO, []).expect("nothing is wrong");
        let mut replica = Self { raft, submitted: 0 };
        let later = Time::ZERO + replica.raft.state().config().election_timeout() * 2;
        replica.step(later, Input::Tick);
        replica
    }

    /// Runs a step, and makes all its records durable. Returns the snapshot that is due, if there
    /// is one.
    fn step(&mut self, now: Time, input: Input<Raft>) -> Option<Cut> {
        let mut next = Some(input);
        let mut taken = None;
        while let Some(input) = next.take() {
            let mut out = Effects::default();
            self.raft.step(now, input, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Persist { token, .. } => next = Some(persisted(token)),
                    Effect::Snapshot(Order::Take(cut)) => taken = Some(cut),
                    _ => {}
                }
            }
        }
        taken
    }

    /// Commits commands of this size until a snapshot is due. Returns how many commands that took,
    /// and the snapshot.
    fn until_taken(&mut self, bytes: usize) -> (u64, Cut) {
        for count in 1..=1_000 {
            self.submitted += 1;
            let ticket = Ticket(self.submitted);
            let command = Bytes::from(vec![7; bytes]);
            let submission = Submission { ticket, command };
            if let Some(cut) = self.step(Time::ZERO, Input::Submit(vec![submission])) {
                return (count, cut);
            }
        }
        panic!("no snapshot is taken");
    }

    /// Reports that the snapshot is durable, and its length.
    fn saved(&mut self, cut: Cut, length: usize) {
        let id = SnapshotId { index: cut.index, term: cut.term, digest: 7 };
        let saved = Saved { id, cut, parts: 2, length: length as u64 };
        self.step(Time::ZERO, Input::Snapshot(Report::Saved(saved)));
    }
}

fn persisted(upto: Token) -> Input<Raft> {
    Input::Persisted { upto }
}

// Goal: if the state is large, snapshots write no more bytes than commands do. The exception is a
// very large state, whose log would become too long.
// Method: a snapshot is due after four entries or 3 MiB. The last snapshot was short, large, or
// very large.
#[test]
fn snapshots_write_no_more_than_commands() {
    let mut replica = SingleReplica::new();
    let mut last = replica.until_taken(1_000).1;
    for (length, bytes, expected) in [
        (1_000, 1_000, 4),
        (MEBIBYTE, 1_000, 4),
        // Four entries are smaller than the last snapshot.
        (2 * MEBIBYTE, MEBIBYTE / 4, 8),
        (5 * MEBIBYTE, MEBIBYTE, 5),
        // Three entries have 3 MiB.
        (1_000, MEBIBYTE, 3),
        (100 * MEBIBYTE, MEBIBYTE, 12),
    ] {
        replica.saved(last, length);
        let (count, cut) = replica.until_taken(bytes);
        assert_eq!(count, expected, "after one of {length} bytes, by entries of {bytes}");
        last = cut;
    }
}
